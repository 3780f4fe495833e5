"""Takes one order to its payout through the queues. Run it once, after the README's `shop create`."""
# ruff: noqa: INP001, S607, T201 - a script on its own

import subprocess

from holdfast_client import AnyEvent, Consumer, Publisher

shop = Publisher.from_file("acme.holdfast.json")
consumer = Consumer.from_file("acme.holdfast.json")
seller = {"seller_id": "s-1", "destination_id": "d-1"}
password = {"password": "correct horse"}
account = {"type": "iban", "iban": "DE89370400440532013000", "holder_name": "Seller One"}
price = {"amount": 1250, "currency": "EUR"}  # in cents
order = {"order_id": "o-1", "buyer_id": "b-7", "paid_at": "2026-11-23T08:00:00Z"}


def handle(event: AnyEvent) -> None:
    print(event.type, flush=True)
    if event.type == "seller.accepted":
        shop.publish("order.paid", order | price | {"splits": [{"seller_id": "s-1", "amount": 1250}]})
    elif event.type == "order.held":
        print("the buyer's page:", shop.buyer_link("o-1", problem_url="https://acme.example.com/help"))
        subprocess.run(["holdfast", "sandbox", "pay", "acme", "o-1"], check=True)  # the buyer's transfer
    elif event.type == "hold.released":
        shop.publish("withdrawal.requested", seller | price | {"withdrawal_id": "w-1"}, secrets=password)
    elif event.type == "payout.settled":
        consumer.stop()


shop.publish("seller.enrolled", seller, secrets=password | {"destination": account})
consumer.run(handle)
