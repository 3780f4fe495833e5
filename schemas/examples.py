"""One example of the `data` of every event, as the documentation and the AsyncAPI document show it."""

from typing import Any, Final
from uuid import NAMESPACE_URL, uuid5

from schemas.envelope import OUR_SOURCE
from schemas.inbound import INBOUND
from schemas.outgoing import OUTGOING

# The examples' `time` in microseconds, as the database's clock gives it.
_FIRST_SEQUENCE: Final = 1_795_420_801_000_000
_LINK_ID = "9f86d081884c7d659a2feaa0c55ad015a3bf4f1b2b0b822cd15d6c15b0f00a08"
_VERDICT: Final = {
    "seller_id": "s-1",
    "status": "verified",
    "decided_at": "2026-11-23T08:00:00Z",
    "reference": "case-4711",
    "valid_until": "2028-11-23T00:00:00Z",
}
# Not a real token: a truncated JWE.
_SEALED: Final = "eyJhbGciOiJFQ0RILUVTIiwiZW5jIjoiQTI1NkdDTSJ9..aXY.Y2lwaGVydGV4dA.dGFn"
_HOLD_ID: Final = "019d3f6a-1d2e-8a54-9a3b-5be0c0c9f2aa"
_MONEY: Final = {"amount": 1250, "currency": "EUR"}
_OF_HOLD: Final = {"hold_id": _HOLD_ID, "order_id": "o-1", "seller_id": "s-1"}
_OF_SCHEDULE: Final = {"schedule_id": "sch-1", "seller_id": "s-1"}
_SCHEDULE: Final = {
    **_OF_SCHEDULE,
    "destination_id": "d-1",
    "currency": "EUR",
    "interval": "weekly",
    "day": 1,
}
_PAYOUT: Final = {
    "withdrawal_id": "w-1",
    "seller_id": "s-1",
    "amount": 1000,
    "currency": "EUR",
    "end_to_end_id": "019d3f6b52c1788e9d2f31a4c5d6e7f8",
}

_ANSWERED: Final = {
    "event_id": "e-1",
    "as_of": "2026-11-28T10:00:00.118Z",
    "position": {"link": 417, "hash": "b1946ac92492d2347c6235b4d2611184" * 2},
}

EXAMPLES: Final[dict[str, dict[str, Any]]] = {
    "order.paid": {
        "order_id": "o-1",
        "buyer_id": "b-7",
        **_MONEY,
        "paid_at": "2026-11-23T08:00:00Z",
        "bank_reference": "ACME o-1",
        "splits": [{"seller_id": "s-1", "amount": 1000}, {"seller_id": "s-2", "amount": 250}],
        "protection_days": 5,
    },
    "dispute.opened": {
        "dispute_id": "x-1",
        "order_id": "o-1",
        "reason": "the parcel never arrived",
        "seller_ids": ["s-1"],
    },
    "dispute.resolved": {"dispute_id": "x-1", "refunds": [{"seller_id": "s-1", "amount": 400}]},
    "refund.requested": {
        "refund_id": "r-1",
        "order_id": "o-1",
        "refunds": [{"seller_id": "s-2", "amount": 250}],
    },
    "order.delivered": {"order_id": "o-1", "seller_ids": ["s-1"]},
    "order.postponed": {"order_id": "o-1", "deliver_by": "2027-02-15T00:00:00Z", "seller_ids": ["s-1"]},
    "order.cancelled": {"order_id": "o-1"},
    "credit.requested": {
        "credit_id": "c-1",
        "seller_id": "s-1",
        "amount": 500,
        "currency": "EUR",
        "reason": "voucher of order o-1",
    },
    "loss.assigned": {"loss_id": "dp_1", "order_id": "o-1", "shares": [{"seller_id": "s-1", "amount": 400}]},
    "loss.withdrawn": {"loss_id": "dp_1", "order_id": "o-1"},
    "notice.reported": {
        "provider": "acme-stripe",
        "provider_reference": "pi_3NkE2a",
        "case_id": "dp_1",
        "kind": "dispute",
        "outcome": "open",
        "amount": 400,
        "currency": "EUR",
        "occurred_at": "2026-11-24T09:30:00Z",
        "shares": [{"seller_id": "s-1", "amount": 400}],
    },
    "seller.enrolled": {"seller_id": "s-1", "destination_id": "d-1", "sealed": _SEALED},
    "seller.password_changed": {"seller_id": "s-1", "sealed": _SEALED},
    "seller.destination_removed": {"seller_id": "s-1", "destination_id": "d-2", "sealed": _SEALED},
    "seller.link_requested": {
        "link_id": _LINK_ID,
        "seller_id": "s-1",
        "return_url": "https://acme.example.com/account",
        "locale": "de",
    },
    "seller.verification_changed": {**_VERDICT, "sealed": _SEALED},
    "seller.schedule_set": {**_SCHEDULE, "sealed": _SEALED},
    "seller.schedule_cancelled": _OF_SCHEDULE,
    "seller.reset_requested": {"seller_id": "s-1"},
    "seller.passkey_set": {"seller_id": "s-1", "sealed": _SEALED},
    "withdrawal.requested": {
        "withdrawal_id": "w-1",
        "seller_id": "s-1",
        "amount": 1000,
        "currency": "EUR",
        "destination_id": "d-1",
        "sealed": _SEALED,
    },
    "balance.requested": {"request_id": "q-1", "seller_id": "s-1"},
    "statement.requested": {
        "request_id": "q-2",
        "seller_id": "s-1",
        "from": "2026-11-01T00:00:00Z",
        "to": "2026-12-01T00:00:00Z",
    },
    "order.status_requested": {"request_id": "q-3", "order_id": "o-1"},
    "withdrawal.status_requested": {"request_id": "q-4", "withdrawal_id": "w-1"},
    "events.requested": {
        "request_id": "q-5",
        "since": "2026-11-23T00:00:00Z",
        "types": ["order.held", "hold.released"],
    },
    "bank.credited": {
        "bank_reference": "ACME o-1",
        **_MONEY,
        "booked_at": "2026-11-23T09:30:00Z",
        "statement_line": "2026-11-23/17",
    },
    "bank.debited": {
        "bank_reference": "ACME o-1",
        **_MONEY,
        "booked_at": "2026-11-24T09:30:00Z",
        "statement_line": "2026-11-24/3",
        "reason": "recalled by the buyer's bank",
    },
    "bank.statement_closed": {
        "account": "DE02120300000000202051",
        "statement_id": "2026-11-23",
        "sequence": 227,
        "from": "2026-11-23",
        "to": "2026-11-23",
        "currency": "EUR",
        "opening": 480000,
        "closing": 481250,
        "credits": 1250,
        "debits": 0,
        "entries": 1,
    },
    "provider.settled": {
        "provider": "acme-stripe",
        "format": "stripe",
        "settlement_id": "po_1",
        "currency": "EUR",
        "net": 1207,
        "line_count": 1,
        "digest": "5f70bf18a086007016e948b04aed3b82103a36bea41755b6cddfaf10ace3c6ef",
        "lines": [
            {
                "line_id": "txn_1",
                "kind": "payment",
                "reference": "pi_1",
                "gross": 1250,
                "fee": 43,
                "net": 1207,
            }
        ],
    },
    "order.held": {
        "order_id": "o-1",
        "event_id": "e-1",
        "protection_days": 5,
        "release_at": "2026-11-28T08:00:01.204Z",
        "funded": False,
        "holds": [{"hold_id": _HOLD_ID, "seller_id": "s-1", "amount": 1000, "currency": "EUR"}],
    },
    "order.funded": {"order_id": "o-1", **_MONEY, "booked_at": "2026-11-23T09:30:00Z"},
    "order.rejected": {
        "order_id": "o-1",
        "event_id": "e-1",
        "reason": "invalid_data",
        "detail": "splits: they add up to 1249, not to the amount 1250",
        "reply_only": True,
    },
    "hold.released": {
        **_OF_HOLD,
        "amount": 975,
        "fee": 25,
        "currency": "EUR",
        "released_at": "2026-11-28T08:00:01.311Z",
    },
    "order.payment_differs": {"order_id": "o-1", "amount": 9900, "expected": 10000, "currency": "EUR"},
    "order.unfunded": {
        "order_id": "o-1",
        "amount": 1250,
        "remaining": 0,
        "currency": "EUR",
        "booked_at": "2026-12-02T08:00:00Z",
        "reason": "MD06",
    },
    "seller.debited": {
        "seller_id": "s-1",
        "amount": 975,
        "taken": 700,
        "owed": 275,
        "currency": "EUR",
        "cause": "chargeback",
        "order_id": "o-1",
    },
    "seller.debit_reversed": {
        "seller_id": "s-1",
        "amount": 975,
        "owed": 0,
        "currency": "EUR",
        "order_id": "o-1",
        "debt_paid": 275,
    },
    "seller.debt_incurred": {"seller_id": "s-1", "amount": 300, "owed": 300, "currency": "EUR"},
    "seller.credited": {"seller_id": "s-1", "amount": 250, "currency": "EUR", "withdrawal_id": "w-1"},
    "seller.debt_paid": {
        "seller_id": "s-1",
        "amount": 275,
        "owed": 0,
        "currency": "EUR",
        "order_id": "o-7",
    },
    "loss.accepted": {"loss_id": "dp_1", "order_id": "o-1", "event_id": "e-12", "change": "assigned"},
    "loss.unassigned": {"order_id": "o-1", "amount": 4000, "currency": "EUR"},
    "loss.rejected": {
        "loss_id": "dp_1",
        "order_id": "o-1",
        "event_id": "e-12",
        "reason": "unknown_seller",
        "detail": "shares: s-9 is not a seller of this order",
    },
    "notice.accepted": {"case_id": "dp_1", "order_id": "o-1", "event_id": "e-13"},
    "notice.rejected": {
        "case_id": "dp_1",
        "event_id": "e-13",
        "reason": "invalid_data",
        "detail": "occurred_at: more than 5 minutes in the future",
    },
    "hold.scheduled": {**_OF_HOLD, "release_at": "2026-12-01T14:20:05.118Z", "event_id": "e-10"},
    "delivery.rejected": {
        "order_id": "o-9",
        "event_id": "e-10",
        "reason": "unknown_order",
        "detail": "order_id: no such order",
    },
    "postponement.accepted": {
        "order_id": "o-1",
        "event_id": "e-14",
        "holds": [{"hold_id": _HOLD_ID, "seller_id": "s-1", "release_at": "2027-02-20T00:00:00Z"}],
    },
    "postponement.rejected": {
        "order_id": "o-1",
        "event_id": "e-14",
        "reason": "already_resolved",
        "detail": "this part is delivered, released, refunded or cancelled",
    },
    "delivery.overdue": {
        **_OF_HOLD,
        "amount": 10000,
        "currency": "CNY",
        "deliver_by": "2026-12-21T08:00:01.204Z",
    },
    "postponement.ended": {
        "order_id": "o-1",
        "holds": [{"hold_id": _HOLD_ID, "seller_id": "s-1", "release_at": "2027-01-12T09:30:02.517Z"}],
    },
    "order.closed": {
        "order_id": "o-1",
        "event_id": "e-11",
        "holds": [{"hold_id": _HOLD_ID, "seller_id": "s-1", "amount": 1000, "currency": "EUR"}],
    },
    "cancellation.rejected": {
        "order_id": "o-1",
        "event_id": "e-11",
        "reason": "already_resolved",
        "detail": "the order has a credit",
    },
    "hold.frozen": {**_OF_HOLD, "amount": 1000, "currency": "EUR", "dispute_id": "x-1"},
    "hold.unfrozen": {**_OF_HOLD, "amount": 600, "currency": "EUR", "dispute_id": "x-1"},
    "hold.refunded": {**_OF_HOLD, "amount": 400, "currency": "EUR", "dispute_id": "x-1"},
    "hold.reduced": {**_OF_HOLD, "amount": 250, "currency": "EUR"},
    "hold.restored": {**_OF_HOLD, "amount": 250, "currency": "EUR"},
    "dispute.accepted": {"dispute_id": "x-1", "order_id": "o-1", "event_id": "e-2", "change": "opened"},
    "dispute.rejected": {
        "dispute_id": "x-2",
        "order_id": "o-9",
        "event_id": "e-3",
        "reason": "unknown_order",
        "detail": "order_id: no such order",
    },
    "refund.accepted": {"refund_id": "r-1", "order_id": "o-1", "event_id": "e-4"},
    "refund.rejected": {
        "refund_id": "r-2",
        "order_id": "o-1",
        "event_id": "e-5",
        "reason": "not_refundable",
        "detail": "refunds: the amount exceeds what is still held for seller s-1",
    },
    "refund.settled": {"refund_id": "r-1", "order_id": "o-1", "event_id": "e-4"},
    "refund.failed": {"refund_id": "r-1", "order_id": "o-1", "event_id": "e-4", "reason": "AC04"},
    "credit.accepted": {
        "credit_id": "c-1",
        "seller_id": "s-1",
        "amount": 500,
        "currency": "EUR",
        "event_id": "e-30",
    },
    "credit.rejected": {
        "credit_id": "c-2",
        "event_id": "e-31",
        "reason": "over_limit",
        "detail": "amount: it exceeds what is left of the daily credit limit",
    },
    "seller.accepted": {"seller_id": "s-1", "event_id": "e-6", "change": "enrolled", "destination_id": "d-1"},
    "seller.link_created": {
        "link_id": _LINK_ID,
        "seller_id": "s-1",
        "event_id": "e-10",
        "expires_at": "2026-11-23T08:30:00Z",
    },
    "seller.rejected": {
        "seller_id": "s-1",
        "event_id": "e-7",
        "reason": "wrong_password",
        "detail": "the withdrawal password is wrong",
    },
    "withdrawal.accepted": {
        "withdrawal_id": "w-1",
        "event_id": "e-8",
        "seller_id": "s-1",
        "amount": 1000,
        "currency": "EUR",
    },
    "withdrawal.pending": {
        "withdrawal_id": "w-3",
        "event_id": "e-10",
        "seller_id": "s-1",
        "amount": 1000,
        "currency": "EUR",
        "reason": "cooling_off",
        "detail": (
            "the password or the destination was changed; the withdrawal resumes automatically after the"
            " cooling-off period"
        ),
        "until": "2026-11-24T08:00:00Z",
    },
    "withdrawal.rejected": {
        "withdrawal_id": "w-2",
        "event_id": "e-9",
        "seller_id": "s-1",
        "amount": 1000,
        "currency": "EUR",
        "reason": "insufficient_funds",
        "detail": "the amount exceeds the withdrawable balance",
    },
    "seller.frozen": {"seller_id": "s-1", "reason": "review"},
    "seller.unfrozen": {"seller_id": "s-1", "reason": "review"},
    "seller.reset_pending": {"seller_id": "s-1", "event_id": "e-11", "expires_at": "2026-11-30T08:00:00Z"},
    "seller.erased": {"seller_id": "s-1"},
    "seller.payout_proposed": {
        "seller_id": "s-1",
        "amount": 1000,
        "currency": "EUR",
        "not_before": "2026-12-07T08:00:00Z",
    },
    "seller.schedule_ended": {**_OF_SCHEDULE, "reason": "password_changed"},
    "shop.closing": {"shop_id": "acme"},
    "shop.deposit_needed": {"shop_id": "acme", "amount": 450, "currency": "EUR"},
    "payout.submitted": _PAYOUT,
    "payout.settled": _PAYOUT,
    "payout.failed": {**_PAYOUT, "reason": "AC04"},
    "payout.returned": {**_PAYOUT, "reason": "AC06"},
    "balance.reported": {
        "request_id": "q-1",
        **_ANSWERED,
        "balances": [
            {
                "seller_id": "s-1",
                "currency": "EUR",
                "held": 1000,
                "available": 975,
                "in_payout": 0,
                "paid_out": 0,
                "owed": 0,
                "held_back": 100,
                "next_release_at": "2026-11-30T08:00:00Z",
                "next_release_amount": 975,
            }
        ],
    },
    "statement.reported": {
        "request_id": "q-2",
        **_ANSWERED,
        "seller_id": "s-1",
        "currency": "EUR",
        "from": "2026-11-01T00:00:00Z",
        "to": "2026-12-01T00:00:00Z",
        "final": False,
        "opening": 100,
        "closing": 75,
        "movements": [
            {
                "at": "2026-11-28T08:00:01.311Z",
                "kind": "released",
                "amount": 975,
                "balance": 1075,
                "order_id": "o-1",
            },
            {
                "at": "2026-11-28T09:00:00.204Z",
                "kind": "withdrawn",
                "amount": -1000,
                "balance": 75,
                "withdrawal_id": "w-1",
            },
        ],
    },
    "order.status_reported": {
        "request_id": "q-3",
        **_ANSWERED,
        "order_id": "o-1",
        "state": "held",
        "funded": False,
        **_MONEY,
        "holds": [
            {
                "hold_id": _HOLD_ID,
                "seller_id": "s-1",
                "state": "held",
                "amount": 1000,
                "refunded": 0,
                "kept": 0,
                "release_at": "2026-11-28T08:00:01.204Z",
                "why": "no_credit",
            }
        ],
        "why": "no_credit",
    },
    "withdrawal.status_reported": {
        "request_id": "q-4",
        **_ANSWERED,
        "withdrawal_id": "w-1",
        "seller_id": "s-1",
        "amount": 1000,
        "currency": "EUR",
        "state": "pending",
        "why": "cooling_off",
        "until": "2026-11-24T08:00:00Z",
    },
    "events.repeated": {"request_id": "q-5", **_ANSWERED, "count": 2},
    "question.rejected": {
        "request_id": "q-6",
        **_ANSWERED,
        "reason": "unknown_seller",
        "detail": "the seller is not enrolled and appears in no order",
    },
    "order.surplus_changed": {"order_id": "o-1", "surplus": 350, "currency": "EUR"},
}

# What is inside `sealed`, before it is encrypted.
SEALED_EXAMPLES: Final[dict[str, dict[str, Any]]] = {
    "seller.enrolled": {
        "shop_id": "acme",
        "event_id": "e-6",
        "seller_id": "s-1",
        "destination_id": "d-1",
        "password": "correct horse battery",
        "destination": {"type": "iban", "iban": "DE89370400440532013000", "holder_name": "Seller One"},
    },
    "seller.password_changed": {
        "shop_id": "acme",
        "event_id": "e-7",
        "seller_id": "s-1",
        "old_password": "correct horse battery",
        "new_password": "staple pause lamp",
    },
    "seller.passkey_set": {
        "shop_id": "acme",
        "event_id": "e-7",
        "seller_id": "s-1",
        "password": "correct horse battery",
        # Not a real registration: both parts are truncated.
        "new_passkey": "eyJ0eXBlIjoid2ViYXV0aG4uY3JlYXRlIn0.o2NmbXRkbm9uZQ",
    },
    "seller.destination_removed": {
        "shop_id": "acme",
        "event_id": "e-9",
        "seller_id": "s-1",
        "destination_id": "d-2",
        "password": "correct horse battery",
    },
    "seller.verification_changed": {
        "shop_id": "acme",
        "event_id": "e-10",
        **_VERDICT,
        "holder_name": "Seller One",
    },
    "seller.schedule_set": {
        "shop_id": "acme",
        "event_id": "e-12",
        **_SCHEDULE,
        "password": "correct horse battery",
    },
    "withdrawal.requested": {
        "shop_id": "acme",
        "event_id": "e-8",
        "withdrawal_id": "w-1",
        "seller_id": "s-1",
        "amount": 1000,
        "currency": "EUR",
        "destination_id": "d-1",
        "password": "correct horse battery",
    },
}


def example_event(type_: str) -> dict[str, Any]:
    """Return an example of a whole event, envelope and data.

    Each outbound type has its own id, and `sequence` rises in the order of `EXAMPLES`.

    Raises:
        KeyError: the type is unknown or has no example.
    """
    data = EXAMPLES[type_]
    if type_ in INBOUND:
        event_id = "e-1"
        source = "/shops/acme" if INBOUND[type_].SCOPE is not None else "/banks/first"
    else:
        event_id = str(uuid5(NAMESPACE_URL, f"{OUR_SOURCE}/{type_}"))
        source = OUR_SOURCE
        if "sequence" in OUTGOING[type_].model_fields:
            data = data | {"sequence": _FIRST_SEQUENCE + list(EXAMPLES).index(type_)}
    return {
        "specversion": "1.0",
        "id": event_id,
        "source": source,
        "type": type_,
        "time": "2026-11-23T08:00:01Z",
        "datacontenttype": "application/json",
        "data": data,
    }
