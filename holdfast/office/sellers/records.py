"""The sellers and clawbacks that proposals name."""

from collections.abc import Iterator

from accounting.actions.result import utc
from accounting.actions.review import Proposed, Record, make_record, nonzero, shown_for
from accounting.actions.store import find_actions
from accounting.amounts import money
from holdfast.office.payouts.facts import read_seller_facts
from holdfast.office.sellers.actions import SELLER_FROZEN
from holdfast.office.sellers.figures import read_seller_figures
from infra.postgres import tables
from ledger.ids import SellerId
from workers.escrow.clawbacks.store import find_named_clawback
from workers.payout.pauses.freeze_store import find_freeze


@shown_for("seller")
def read_seller(about: Proposed, seller_id: str) -> Iterator[Record]:
    connection = about.connection
    seller = SellerId(seller_id)
    facts: list[tuple[str, object]] = []
    for figures in read_seller_figures(connection, about.shop, seller):
        facts += [
            ("Withdrawable", money(figures.withdrawable, figures.currency)),
            ("Held back", nonzero(figures.held_back, figures.currency)),
            ("Held", nonzero(figures.held, figures.currency)),
            ("Unpaid orders", nonzero(figures.unpaid, figures.currency)),
            ("Debt", nonzero(figures.owed, figures.currency)),
        ]
    if freeze := find_freeze(connection, about.shop, seller):
        silently = ", silently" if freeze.is_silent else ""
        facts += [("Frozen", f"{utc(freeze.frozen_at)}, {freeze.reason}{silently}")]
        subject = f"{about.shop}/{seller}"
        for action in find_actions(connection, action=SELLER_FROZEN.name, subject=subject, limit=1):
            facts += [("Frozen by", f"{action.operator}: {action.reason or 'no reason given'}")]
    if facts:
        yield make_record(f"Seller {seller} of {about.shop}", *facts)


@shown_for("claim")
def read_clawback(about: Proposed, name: str) -> Iterator[Record]:
    found = find_named_clawback(about.connection, about.shop, name)
    for clawback in about.rows(tables.claims, claim_id=found.claim_id) if found else ():
        yield make_record(
            f"Clawback {name}",
            ("Amount", money(clawback.amount_minor, clawback.currency)),
            ("Seller", clawback.seller_id),
            ("Order", clawback.order_id),
            ("Booked", clawback.made_at),
            ("By", " and ".join(filter(None, (clawback.operator, clawback.second_operator)))),
            ("Reason", clawback.reason),
        )


def read_enrolment(about: Proposed) -> Iterator[Record]:
    """Read the seller's password and accounts, for a command that lets money leave to them."""
    for seller in map(SellerId, about.values("seller")):
        if facts := read_seller_facts(about.connection, about.shop, seller, about.options.get("destination")):
            yield make_record(f"Password and accounts of {seller}", *facts)
