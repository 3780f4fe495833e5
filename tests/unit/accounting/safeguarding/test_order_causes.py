"""Safeguarding must link each posting that changes an order's money to that order."""

from accounting.safeguarding.order_store import CAUSES_OF_ORDERS
from ledger.posting_causes import PURPOSE_OF
from ledger.postings import ACCOUNTS_OF, PostingKind


def test_every_escrow_posting_kind_except_carry_overs_is_linked_to_its_order():
    not_followed = {
        kind
        for kind, accounts in ACCOUNTS_OF.items()
        if {*accounts} & {"incoming", "received", "held", "refundable"}
        and not CAUSES_OF_ORDERS.keys() >= {*PURPOSE_OF[kind].causes}
    }
    # It passes through `received`, but belongs to no order.
    assert not_followed == {PostingKind.CARRIED_OVER}
