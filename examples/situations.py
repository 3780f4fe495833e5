r"""
Run common shop scenarios in the sandbox and print the resulting events.

`make up` is the sandbox: a whole Holdfast with a simulated bank, on this machine. Short days save waiting:

    HOLDFAST_PROTECTION_DAY_SECONDS=3 make up
    . .local/env
    holdfast shop create acme --period-starts funding --protection-days 3
    python examples/situations.py acme                # all of them, or name some: `acme paid refund`

Nobody else may read the shop's queue meanwhile. Each scenario has an order of 100.00, and its function below
lists the events to expect, in any order. With a period from funding, a credit also causes `hold.scheduled`.
docs/reference/events.md says what each event means.
"""
# ruff: noqa: INP001 - a script on its own, no package

import json
import os
import queue
import subprocess
import sys
import threading
import time
import urllib.request
import uuid
from collections.abc import Callable
from datetime import UTC, datetime

from holdfast_client import Consumer, Event, HoldfastError, Publisher

PASSWORD = "correct horse battery"  # noqa: S105 - of an imaginary seller
ACCOUNT = {"type": "iban", "iban": "DE89370400440532013000", "holder_name": "Seller One"}
AMOUNT = 10_000
# Above a protection period of short days.
PATIENCE_SECONDS = 120


class Sandbox:
    """A shop that publishes and receives events, and its buyers' bank."""

    def __init__(self, shop: str) -> None:
        self.shop = shop
        self.publisher = Publisher.from_file(f"{shop}.holdfast.json")
        self.consumer = Consumer.from_file(f"{shop}.holdfast.json")
        # A real shop's handler commits its work before it returns; these events are only printed.
        self.events: queue.SimpleQueue[Event] = queue.SimpleQueue()
        self.started_at = datetime.now(UTC)
        # Events arrive in no guaranteed order; these arrived before they were expected.
        self.received: dict[str, dict] = {}

    def expect(self, *types: str) -> dict:
        """Wait until events of these types have come; print all that come. Return the last one."""
        while missing := [type_ for type_ in types if type_ not in self.received]:
            try:
                event = self.events.get(timeout=PATIENCE_SECONDS)
            except queue.Empty:
                raise SystemExit(f"did not come: {', '.join(missing)}") from None
            if datetime.fromisoformat(event.envelope["time"]) < self.started_at:
                continue  # from an earlier run
            sys.stdout.write(f"  {event.type:22} {json.dumps(event.data)}\n")
            sys.stdout.flush()
            self.received[event.type] = event.data
        return [self.received.pop(type_) for type_ in types][-1]

    def bank(self, path: str, body: object, method: str = "POST") -> None:
        """Have something happen at the simulated bank."""
        url = f"{os.environ['HOLDFAST_BANK_URL'].rstrip('/')}/{path}"
        headers = {"content-type": "application/json"}
        request = urllib.request.Request(url, json.dumps(body).encode(), headers, method=method)  # noqa: S310
        # It is on this machine, whatever proxy the environment names.
        urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request, timeout=30).close()

    def order(self, seller: str = "") -> dict:
        """Report that a buyer paid one seller 100.00 EUR."""
        order_id = f"o-{uuid.uuid4().hex[:8]}"
        order = {
            "order_id": order_id,
            "buyer_id": "b-7",
            "amount": AMOUNT,
            "currency": "EUR",
            "paid_at": datetime.now(UTC),
            "bank_reference": self.publisher.payment_reference(order_id),
            "splits": [{"seller_id": seller or f"s-{order_id}", "amount": AMOUNT}],
        }
        self.publisher.publish("order.paid", order)
        return order

    def credit(self, order: dict, amount: int = AMOUNT) -> dict:
        """The buyer's transfer comes to the bank."""
        line = {"bank_reference": order["bank_reference"], "amount": amount, "currency": "EUR"}
        self.bank("credits", [line])
        return line

    def status(self, order: dict) -> None:
        """Ask why an order waits."""
        self.publisher.publish("order.status_requested", {"order_id": order["order_id"]})
        self.expect("order.status_reported")

    def enrol(self, seller: str) -> None:
        secrets = {"password": PASSWORD, "destination": ACCOUNT}
        self.publisher.publish(
            "seller.enrolled", {"seller_id": seller, "destination_id": "d-1"}, secrets=secrets
        )
        self.expect("seller.accepted")

    def withdraw(self, seller: str, password: str = PASSWORD) -> None:
        wanted = {"withdrawal_id": f"w-{uuid.uuid4().hex[:8]}", "seller_id": seller, "destination_id": "d-1"}
        amount = {"amount": 5_000, "currency": "EUR"}
        self.publisher.publish("withdrawal.requested", wanted | amount, secrets={"password": password})

    def released(self, seller: str = "") -> dict:
        """Bring an order all the way to its release."""
        order = self.order(seller)
        self.credit(order)
        self.expect("order.held", "order.funded", "hold.released")
        return order


def paid(sandbox: Sandbox) -> None:
    """A buyer pays, the bank confirms, and after the protection period the seller can withdraw."""
    sandbox.released()


def credit_late(sandbox: Sandbox) -> None:
    """The credit arrives after the protection period: the release waits for it, and a full period more."""
    order = sandbox.order()
    held = sandbox.expect("order.held")
    while str(held["release_at"]) > datetime.now(UTC).isoformat():
        time.sleep(0.5)
    sandbox.status(order)
    sandbox.credit(order)
    sandbox.expect("order.funded", "hold.released")


def credit_short(sandbox: Sandbox) -> None:
    """The buyer underpays: the order waits for the full amount or for manual review."""
    order = sandbox.order()
    sandbox.expect("order.held")
    sandbox.credit(order, AMOUNT - 1)
    sandbox.expect("order.payment_differs")
    sandbox.status(order)


def credit_twice(sandbox: Sandbox) -> None:
    """The buyer pays twice: the second credit stays in suspense until operators return it."""
    order = sandbox.order()
    sandbox.credit(order)
    sandbox.expect("order.held", "order.funded")
    sandbox.credit(order)
    sandbox.expect("hold.released")


def dispute(sandbox: Sandbox) -> None:
    """A buyer complains, and gets a part back; the rest is the seller's."""
    order = sandbox.order()
    sandbox.credit(order)
    sandbox.expect("order.held", "order.funded")
    seller = order["splits"][0]["seller_id"]
    dispute_id = f"x-{order['order_id']}"
    complaint = {"dispute_id": dispute_id, "order_id": order["order_id"], "reason": "it came broken"}
    sandbox.publisher.publish("dispute.opened", complaint)
    sandbox.expect("dispute.accepted", "hold.frozen")
    refunds = [{"seller_id": seller, "amount": 4_000}]
    sandbox.publisher.publish("dispute.resolved", {"dispute_id": dispute_id, "refunds": refunds})
    sandbox.expect("dispute.accepted", "hold.refunded", "hold.unfrozen", "refund.settled", "hold.released")


def refund(sandbox: Sandbox) -> None:
    """The shop refunds an order while its money is held."""
    order = sandbox.order()
    sandbox.credit(order)
    sandbox.expect("order.held", "order.funded")
    parts = [{"seller_id": order["splits"][0]["seller_id"], "amount": AMOUNT}]
    asked = {"refund_id": f"r-{order['order_id']}", "order_id": order["order_id"], "refunds": parts}
    sandbox.publisher.publish("refund.requested", asked)
    sandbox.expect("refund.accepted", "hold.refunded", "refund.settled")


def withdrawal(sandbox: Sandbox) -> None:
    """A seller mistypes the password, then is paid."""
    seller = f"s-{uuid.uuid4().hex[:8]}"
    sandbox.enrol(seller)
    sandbox.released(seller)
    sandbox.withdraw(seller, "a wrong password")
    sandbox.expect("withdrawal.rejected")
    sandbox.withdraw(seller)
    sandbox.expect("withdrawal.accepted", "payout.submitted", "payout.settled")


def withdrawal_pending(sandbox: Sandbox) -> None:
    """A seller adds a first account and withdraws at once: the cooling-off period delays the payout."""
    seller = sandbox.released()["splits"][0]["seller_id"]
    sandbox.enrol(seller)
    sandbox.withdraw(seller)
    sandbox.expect("withdrawal.pending", "withdrawal.accepted", "payout.submitted", "payout.settled")


def withdrawal_returned(sandbox: Sandbox) -> None:
    """The seller's bank sends the money back after it was paid."""
    seller = sandbox.released()["splits"][0]["seller_id"]
    sandbox.enrol(seller)
    sandbox.bank("behaviour", {"behaviour": "return_after_settling", "delay_seconds": 0}, "PUT")
    try:
        sandbox.withdraw(seller)
        sandbox.expect("withdrawal.accepted", "payout.submitted", "payout.settled", "payout.returned")
    finally:
        sandbox.bank("behaviour", {"behaviour": "settle"}, "PUT")


def chargeback(sandbox: Sandbox) -> None:
    """The buyer's bank charges the payment back after its release, and later credits it again."""
    order = sandbox.released()
    line = {"bank_reference": order["bank_reference"], "amount": AMOUNT, "currency": "EUR"}
    sandbox.bank("debits", [{**line, "reason": "MD06"}])
    sandbox.expect("order.unfunded", "seller.debited")
    sandbox.credit(order)
    sandbox.expect("order.funded", "seller.debit_reversed")


def claim(sandbox: Sandbox) -> None:
    """An operator claws back money that was released to a seller."""
    order = sandbox.released()
    whose = [
        "--shop",
        sandbox.shop,
        "--seller",
        order["splits"][0]["seller_id"],
        "--order",
        order["order_id"],
    ]
    command = ["holdfast", "clawback", "add", *whose, "--amount", "30.00 EUR", "--why", "a fake"]
    subprocess.run(command, check=True, stdout=subprocess.DEVNULL)  # noqa: S603 - as `. .local/env` has it
    sandbox.expect("seller.debited")


SITUATIONS: dict[str, Callable[[Sandbox], None]] = {
    situation.__name__: situation
    for situation in (
        paid,
        credit_late,
        credit_short,
        credit_twice,
        dispute,
        refund,
        withdrawal,
        withdrawal_pending,
        withdrawal_returned,
        chargeback,
        claim,
    )
}


def main() -> int:
    """Run the situations that are named, or all."""
    if len(sys.argv) < 2 or set(sys.argv[2:]) - SITUATIONS.keys():  # noqa: PLR2004
        sys.stderr.write(f"situations.py SHOP [{'|'.join(SITUATIONS)} …]\n")
        return 2
    if not os.environ.get("HOLDFAST_BANK_URL"):
        sys.stderr.write("no simulated bank: `make up`, then `. .local/env`\n")
        return 1
    sandbox = Sandbox(sys.argv[1])
    consuming = threading.Thread(target=sandbox.consumer.run, args=[sandbox.events.put])
    consuming.start()
    try:
        for name in sys.argv[2:] or SITUATIONS:
            sys.stdout.write(f"{name}: {' '.join((SITUATIONS[name].__doc__ or '').split())}\n")
            sandbox.received.clear()
            SITUATIONS[name](sandbox)
    finally:
        sandbox.consumer.stop()
        consuming.join()
    return 0


if __name__ == "__main__":
    try:
        sys.exit(main())
    except HoldfastError as error:
        sys.exit(str(error))
