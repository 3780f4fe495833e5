"""Takes one order to its payout at mock-bank, with you as the operators. See docs/operate/connector.md."""
# ruff: noqa: INP001, T201 - a script on its own

import json
import urllib.request

from holdfast_client import AnyEvent, Consumer, Publisher

BANK = "http://127.0.0.1:8090"
EXPORT = f"""\
  - end some days at the bank:  curl --noproxy '*' -X POST '{BANK}/_mock/advance?days=5'
  - export their statements:    python -m zipfile -c .local/export.zip .local/exports/camt.053*-ACME-*
  - add that file on the console's page Bank, and approve it as the second operator"""

shop = Publisher.from_file("acme.holdfast.json")
consumer = Consumer.from_file("acme.holdfast.json")
seller = {"seller_id": "s-1", "destination_id": "d-1"}
password = {"password": "correct horse"}
account = {"type": "iban", "iban": "DE89370400440532013000", "holder_name": "Seller One"}
price = {"amount": 1250, "currency": "EUR"}  # in cents
order = {"order_id": "o-1", "buyer_id": "b-7", "paid_at": "2026-11-23T08:00:00Z", "bank_reference": "ACME-1"}


def pay_as_buyer() -> None:
    buyer = {"name": "A Buyer", "iban": "NL14MOCK0000000002"}
    credit = {"account": "ACME", "amount": price["amount"], "note": order["bank_reference"], "debtor": buyer}
    without_proxy = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    headers = {"Content-Type": "application/json"}
    request = urllib.request.Request(f"{BANK}/_mock/credits", json.dumps(credit).encode(), headers)  # noqa: S310
    without_proxy.open(request).close()


def handle(event: AnyEvent) -> None:
    print(event.type, flush=True)
    if event.type == "seller.accepted":
        shop.publish("order.paid", order | price | {"splits": [{"seller_id": "s-1", "amount": 1250}]})
    elif event.type == "order.held":
        pay_as_buyer()
        print(f"The buyer has paid. Now:\n{EXPORT}", flush=True)
    elif event.type == "hold.released":
        shop.publish("withdrawal.requested", seller | price | {"withdrawal_id": "w-1"}, secrets=password)
    elif event.type == "payout.submitted":
        print("The payment waits. Now:\n  - take it from the console's to-do list, and download its file")
        print(f"  - upload it to the bank:      curl --noproxy '*' --data-binary @FILE {BANK}/payments")
        print(EXPORT, flush=True)
    elif event.type == "payout.settled":
        consumer.stop()


shop.publish("seller.enrolled", seller, secrets=password | {"destination": account})
consumer.run(handle)
