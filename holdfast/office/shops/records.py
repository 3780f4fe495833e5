"""What the approver of a new key, or of a shop's closing, is shown."""

from collections.abc import Iterator
from typing import Final

from accounting.actions.review import (
    Proposed,
    Record,
    make_record,
    nonzero,
    shown_for,
)
from holdfast.office.shops.balances import find_open_disputes, read_shop_balances
from infra.crypto.signatures import parse_ed25519_public
from infra.keys.senders import SenderKind, key_fingerprint, list_sender_keys

_SHOP_BALANCES: Final = {
    "held": "Held plus unpaid",
    "available": "Available",
    "in_payout": "In payout",
    "refundable": "Owed to buyers",
    "fees": "Fees",
}


@shown_for("ed25519", "hmac_file")
def read_new_key(about: Proposed, _value: str) -> Iterator[Record]:
    kind: SenderKind = "shop" if about.shop else "bank"
    active = [key for key in list_sender_keys(about.connection, kind, about.options[kind]) if key["active"]]
    public = about.options.get("ed25519")
    yield make_record(
        "New key",
        ("Public key", public or "none: it is a shared secret, which only its proposer has seen"),
        ("Fingerprint", public and key_fingerprint(parse_ed25519_public(public))),
        ("Active keys now", str(len(active))),
    )


def read_what_remains(about: Proposed) -> Iterator[Record]:
    facts: list[tuple[str, object]] = []
    for currency, balances in read_shop_balances(about.connection, about.shop).items():
        facts += [(label, nonzero(balances[name], currency)) for name, label in _SHOP_BALANCES.items()]
    facts += [("Open disputes", len(find_open_disputes(about.connection, about.shop)))]
    if (record := make_record("What remains", *facts)).facts:
        yield record
