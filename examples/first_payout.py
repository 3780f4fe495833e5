"""Takes one order to its payout through the queues. Run it once, after `holdfast shop create acme`."""
# ruff: noqa: INP001, S607, T201 - a script on its own

import subprocess

from holdfast_client import Client

shop = Client.from_file("acme.holdfast.json")
seller, password = {"seller_id": "s-1", "destination_id": "d-1"}, {"password": "correct horse"}
account = {"type": "iban", "iban": "DE89370400440532013000", "holder_name": "Seller One"}
shop.request("seller.enrolled", seller, secrets=password | {"destination": account})
price = {"amount": 1250, "currency": "EUR"}  # in cents
order = {"order_id": "o-1", "buyer_id": "b-7", "paid_at": "2026-11-23T08:00:00Z"}
shop.request("order.paid", order | price | {"splits": [{"seller_id": "s-1", "amount": 1250}]})
subprocess.run(["holdfast", "sandbox", "pay", "acme", "o-1"], check=True)  # the buyer's transfer
for event in shop.events():
    print(event.type)
    if event.type == "hold.released":
        shop.request("withdrawal.requested", seller | price | {"withdrawal_id": "w-1"}, secrets=password)
    if event.type == "payout.settled":
        break
