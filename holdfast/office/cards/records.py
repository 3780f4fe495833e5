"""The card losses, settlements and provider's lines that proposals name."""

from collections.abc import Iterator, Sequence

from accounting.actions.review import Proposed, Record, in_words, make_record, nonzero, shown_for
from accounting.amounts import money
from holdfast.office.shared_records import read_entry, read_order
from infra.postgres import tables
from workers.query.receipts.settlements import ListedSettlement, find_open_lines, find_settlements


@shown_for("loss")
def read_loss(about: Proposed, loss_id: str) -> Iterator[Record]:
    of_order = {"shop_id": about.shop, "order_id": about.options.get("order")}
    for payment in about.rows(tables.payments, **of_order, state="received"):
        for loss in about.rows(tables.losses, **of_order, loss_id=loss_id):
            shares = (
                f"{share['seller_id']}: {money(share['amount'], payment.currency)}"
                for share in loss.shares or ()
            )
            yield make_record(
                f"Loss {loss_id}",
                ("Assigned", loss.assigned_at),
                *(("Borne by", share) for share in shares),
            )


def _find_settlements(about: Proposed) -> Sequence[ListedSettlement]:
    only = (about.options["name"], about.options["settlement"])
    return find_settlements(about.connection, None, limit=1, only=only)


@shown_for("settlement")
def read_settlement(about: Proposed, settlement_id: str) -> Iterator[Record]:
    for settlement in _find_settlements(about):
        yield make_record(
            f"Settlement {settlement_id} of {about.options['name']}",
            ("Net amount", money(settlement.net, settlement.currency)),
            ("Shop", settlement.shop),
            ("Lines", f"{settlement.lines}, of which {settlement.open_lines} are open"),
            ("Received", settlement.received_at),
        )


def read_settling_entry(about: Proposed) -> Iterator[Record]:
    """Read the entry that is to pay a settlement, at the settlement's bank."""
    for settlement in _find_settlements(about):
        for line in about.values("line"):
            yield from read_entry(about, settlement.bank, line)


def read_line_and_order(about: Proposed) -> Iterator[Record]:
    """Read a provider's line in review, and the order of the settlement's shop that is to get it."""
    only = (about.options["name"], about.options["settlement"])
    for line_id in about.values("line"):
        for line in find_open_lines(about.connection, None, limit=1, only=only, line_id=line_id):
            yield make_record(
                f"Provider's line {line_id}",
                ("Amount", money(line.gross, line.currency)),
                ("Reference", line.reference or "none"),
                ("Fee", nonzero(line.fee, line.currency)),
                ("Type", in_words(line.kind)),
                ("In review", in_words(line.cause)),
            )
    for settlement in _find_settlements(about):
        for order in about.values("order"):
            yield from read_order(about, settlement.shop, order)
