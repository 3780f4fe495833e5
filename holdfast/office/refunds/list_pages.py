"""The console's lists of refunds and of disputes."""

from typing import Final

from holdfast.office.payouts.whereabouts import find_whereabouts
from holdfast.office.record_lists import RecordList
from workers.query.records.disputes import DISPUTE_STATES, DISPUTES, Dispute
from workers.query.records.refunds import REFUND_STATES, REFUNDS, Refund

REFUND_LIST: Final[RecordList[Refund]] = RecordList(
    what="refund",
    dated="Requested",
    states=REFUND_STATES,
    page=REFUNDS.latest,
    read=REFUNDS.read,
    columns={
        "requested_at": lambda refund: refund.requested_at,
        "shop": lambda refund: refund.shop_id,
        "refund_id": lambda refund: refund.refund_id,
        "origin": lambda refund: refund.origin,
        "order_id": lambda refund: refund.order_id,
        "sellers": lambda refund: refund.seller_ids,
        "state": lambda refund: refund.state,
        "reason": lambda refund: refund.reason,
        "end_to_end_id": lambda refund: refund.end_to_end_id,
        "ended_at": lambda refund: refund.ended_at,
        "amount": lambda refund: refund.standing_minor,
        "outstanding": lambda refund: refund.outstanding_minor,
        "currency": lambda refund: refund.currency,
    },
    amounts={"amount", "outstanding"},
    locate=find_whereabouts,
)
DISPUTE_LIST: Final[RecordList[Dispute]] = RecordList(
    what="dispute",
    dated="Opened",
    states=DISPUTE_STATES,
    page=DISPUTES.latest,
    read=DISPUTES.read,
    columns={
        "opened_at": lambda dispute: dispute.opened_at,
        "shop": lambda dispute: dispute.shop_id,
        "dispute_id": lambda dispute: dispute.dispute_id,
        "order_id": lambda dispute: dispute.order_id,
        "sellers": lambda dispute: dispute.seller_ids,
        "state": lambda dispute: dispute.shown,
        "reason": lambda dispute: dispute.reason,
        "complaint": lambda dispute: dispute.complaint,
        "resolved_at": lambda dispute: dispute.resolved_at,
        "frozen": lambda dispute: dispute.frozen_minor,
        "currency": lambda dispute: dispute.currency,
        "case_id": lambda dispute: dispute.case_id,
    },
    amounts={"frozen"},
)
ROUTES: Final = (*REFUND_LIST.routes(), *DISPUTE_LIST.routes())
