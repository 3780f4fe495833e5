r"""
A shop and its sellers' platform, built on `holdfast-client` (clients/python).

What the messages mean is in docs/contract.md. After `make up`:

    . .local/env
    holdfast keys public --json > holdfast-keys.json
    holdfast shop create acme
    holdfast shop key add acme --scope orders --scope sellers \
        --ed25519 "$(python examples/shop.py keygen acme.key)"
    python examples/shop.py pay acme o-1
    python examples/shop.py enrol acme s-1
    python examples/shop.py withdraw acme s-1 w-1 1000
    python examples/shop.py balance acme s-1
    python examples/shop.py status acme o-1
    python examples/shop.py listen acme
"""
# ruff: noqa: INP001 - a script on its own, no package

import argparse
import json
import os
import sys
import uuid
from datetime import UTC, datetime
from pathlib import Path

from holdfast_client import Client, Event, HoldfastError, Rejected, generate_key

ACCOUNT = {"type": "iban", "iban": "DE89370400440532013000", "holder_name": "Seller One"}


def order_paid(shop: str, order_id: str) -> dict[str, object]:
    """A buyer has paid 12.50 EUR, of which two sellers get their part; amounts are cents."""
    return {
        "order_id": order_id,
        "buyer_id": "b-7",
        "amount": 1250,
        "currency": "EUR",
        "paid_at": datetime.now(UTC),
        "bank_reference": f"{shop.upper()} {order_id}",  # what the buyer's transfer will carry
        "splits": [{"seller_id": "s-1", "amount": 1000}, {"seller_id": "s-2", "amount": 250}],
    }


def ask(holdfast: Client, given: argparse.Namespace) -> Event:
    """Send the event that the command line asks for, and return the answer."""
    query = {"request_id": str(uuid.uuid4())}
    match given.command:
        case "pay":
            return holdfast.request("order.paid", order_paid(given.shop, given.order))
        case "enrol":
            seller = {"seller_id": given.seller, "destination_id": "d-1"}
            secrets = {"password": given.password, "destination": ACCOUNT}
            return holdfast.request("seller.enrolled", seller, secrets=secrets)
        case "balance":
            return holdfast.request("balance.requested", query | {"seller_id": given.seller})
        case "status":
            return holdfast.request("order.status_requested", query | {"order_id": given.order})
        case _:
            withdrawal = {
                "withdrawal_id": given.withdrawal,
                "seller_id": given.seller,
                "amount": given.amount,  # cents
                "currency": "EUR",
                "destination_id": "d-1",
            }
            return holdfast.request("withdrawal.requested", withdrawal, secrets={"password": given.password})


def handle(shop: str, event: Event) -> None:
    """Log an event. A real shop would update its orders and its sellers' pages here."""
    with Path(f"{shop}.events.jsonl").open("a") as file:
        file.write(json.dumps(event.envelope) + "\n")


def broker_url() -> str:
    """Return the broker's URL with the shop's own user, or that of `. .local/env` for any shop."""
    url = os.environ.get("SHOP_BROKER_URL") or os.environ.get("HOLDFAST_BROKER_URL")
    if not url:
        raise SystemExit("no broker: set SHOP_BROKER_URL, or run `make up` and then `. .local/env`")
    return url


def arguments() -> argparse.Namespace:
    """Read the command line."""
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    commands = parser.add_subparsers(dest="command", required=True)
    made = commands.add_parser(
        "keygen", help="print the public key of a private key file, creating the file if it is missing"
    )
    made.add_argument("key_file", type=Path)
    for command, names in {
        "pay": ("order",),
        "enrol": ("seller",),
        "withdraw": ("seller", "withdrawal", "amount"),
        "balance": ("seller",),
        "status": ("order",),
        "listen": (),
    }.items():
        added = commands.add_parser(command)
        for name in ("shop", *names):
            added.add_argument(name, type=int if name == "amount" else str)
        added.add_argument("--key", type=Path, help="default: SHOP.key")
        added.add_argument("--holdfast-keys", type=Path, default=Path("holdfast-keys.json"))
        added.add_argument(
            "--password", default="correct horse battery", help="the example seller's password"
        )
    return parser.parse_args()


def run(holdfast: Client, given: argparse.Namespace) -> int:
    """Return 0 if the request was accepted."""
    if given.command == "listen":
        for event in holdfast.events():
            handle(given.shop, event)
            sys.stdout.write(json.dumps(event.envelope) + "\n")
            sys.stdout.flush()
    try:
        answer, exit_code = ask(holdfast, given), 0
    except Rejected as rejection:
        answer, exit_code = rejection.event, 1
    sys.stdout.write(json.dumps(answer.envelope, indent=2) + "\n")
    for event in holdfast.events(idle_seconds=0):
        handle(given.shop, event)
    return exit_code


def main() -> int:
    """Run one command."""
    given = arguments()
    try:
        if given.command == "keygen":
            sys.stdout.write(generate_key(given.key_file) + "\n")
            return 0
        with Client(
            broker_url(),
            shop=given.shop,
            key=given.key or f"{given.shop}.key",
            holdfast_keys=given.holdfast_keys,
            store=f"{given.shop}.sqlite3",
        ) as holdfast:
            return run(holdfast, given)
    except (HoldfastError, ValueError) as error:
        raise SystemExit(str(error)) from None
    except KeyboardInterrupt:
        return 130


if __name__ == "__main__":
    sys.exit(main())
