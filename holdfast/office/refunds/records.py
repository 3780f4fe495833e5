"""The refunds and disputes that proposals name, each with its order."""

from collections.abc import Iterator

from accounting.actions.review import Proposed, Record, in_words, make_record, shown_for
from accounting.amounts import money
from holdfast.office.shared_records import describe_instruction, read_order
from infra.postgres import tables


@shown_for("refund")
def read_refund(about: Proposed, refund_id: str) -> Iterator[Record]:
    # `refund resolve` has a flag `dispute`, which says how to read its refund's id.
    if about.options.get("dispute") is True:
        return iter(read_dispute(about, refund_id))
    return _read_refunds(about, "refund", refund_id)


@shown_for("dispute")
def read_dispute(about: Proposed, dispute_id: str) -> Iterator[Record]:
    for dispute in about.rows(tables.disputes, shop_id=about.shop, dispute_id=dispute_id):
        yield make_record(
            f"Dispute {dispute_id}",
            ("Complaint", in_words(dispute.complaint)),
            ("Opened", dispute.opened_at),
            ("State", dispute.state),
        )
        yield from read_order(about, about.shop, dispute.order_id)
    yield from _read_refunds(about, "dispute", dispute_id)


def _read_refunds(about: Proposed, origin: str, refund_id: str) -> Iterator[Record]:
    for refund in about.rows(tables.refunds, shop_id=about.shop, origin=origin, refund_id=refund_id):
        yield make_record(
            f"Refund {refund_id}",
            ("Amount", money(refund.amount_minor, refund.currency)),
            ("Requested", refund.requested_at),
            *describe_instruction(refund),
        )
        yield from read_order(about, about.shop, refund.order_id)
