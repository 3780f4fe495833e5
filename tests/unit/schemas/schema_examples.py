"""One valid message of each inbound type, and how to write it as bytes."""

import copy
import json
from typing import Any

from schemas.envelope import BATCH_CONTENT_TYPE, SINGLE_CONTENT_TYPE, Envelope, parse_message
from schemas.event_data import EventData
from schemas.inbound import INBOUND, InvalidData, validate_data

SEALED = "eyJhbGciOiJFQ0RILUVTIn0..aXY.Y2lwaGVydGV4dA.dGFn"
TRACEPARENT = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01"

VALID_DATA: dict[str, dict[str, Any]] = {
    "order.paid": {
        "order_id": "o-1",
        "buyer_id": "b-1",
        "amount": 12_000,
        "currency": "EUR",
        "paid_at": "2026-11-23T09:00:00+01:00",
        "bank_reference": "RF18 5390",
        "splits": [{"seller_id": "s-1", "amount": 7_000}, {"seller_id": "s-2", "amount": 5_000}],
        "protection_days": 3,
    },
    "bank.credited": {
        "bank_reference": "RF18 5390",
        "amount": 12_000,
        "currency": "EUR",
        "booked_at": "2026-11-23T08:00:00Z",
        "statement_line": "2026-11-23/1",
        "account": "DE89370400440532013000",
        "text": "SVWZ+RF18 5390",
        "end_to_end_id": "NOTPROVIDED",
        "entry_reference": "2026-11-23/0007",
        "value_date": "2026-11-23",
        "statement_id": "327",
        "counter_account": "DE02120300000000202051",
        "collection_account": "DE75512108001245126199",
        "kind": "payment",
    },
    "bank.debited": {
        "bank_reference": "RF18 5390",
        "amount": 12_000,
        "currency": "EUR",
        "booked_at": "2026-11-23T08:00:00Z",
        "statement_line": "2026-11-23/2",
        "reason": "taken back by the buyer's bank",
        "account": "DE89370400440532013000",
        "text": "SVWZ+RF18 5390",
        "end_to_end_id": "NOTPROVIDED",
        "entry_reference": "2026-11-23/0007",
        "value_date": "2026-11-23",
        "statement_id": "327",
        "counter_account": "DE02120300000000202051",
        "kind": "reversal",
        "takes_back": "2026-11-23/1",
    },
    "bank.statement_closed": {
        "account": "DE89370400440532013000",
        "statement_id": "327",
        "sequence": 327,
        "from": "2026-11-21",
        "to": "2026-11-23",
        "currency": "EUR",
        "opening": -100,
        "closing": 11_900,
        "credits": 24_000,
        "debits": 12_000,
        "entries": 3,
    },
    "provider.settled": {
        "provider": "acme-stripe",
        "format": "stripe",
        "settlement_id": "po_1",
        "currency": "EUR",
        "net": 29_400,
        "line_count": 100,
        "digest": "0" * 64,
        "lines": [
            {"line_id": "txn_1", "kind": "other", "reference": "pi_1", "gross": 100, "fee": 2, "net": 98}
        ],
    },
    "seller.enrolled": {"seller_id": "s-1", "destination_id": "d-1", "sealed": SEALED},
    "seller.destination_removed": {"seller_id": "s-1", "destination_id": "d-1", "sealed": SEALED},
    "seller.link_requested": {
        "link_id": "a" * 64,
        "seller_id": "s-1",
        "return_url": "https://acme.example.com/account",
        "locale": "de",
    },
    "seller.password_changed": {"seller_id": "s-1", "sealed": SEALED},
    "seller.passkey_set": {"seller_id": "s-1", "sealed": SEALED},
    "seller.verification_changed": {
        "seller_id": "s-1",
        "status": "verified",
        "decided_at": "2026-11-23T08:00:00Z",
        "reference": "case-1",
        "valid_until": "2028-11-23T08:00:00Z",
        "sealed": SEALED,
    },
    "seller.schedule_set": {
        "schedule_id": "sch-1",
        "seller_id": "s-1",
        "destination_id": "d-1",
        "currency": "EUR",
        "interval": "monthly",
        "day": 1,
        "sealed": SEALED,
    },
    "seller.schedule_cancelled": {"schedule_id": "sch-1", "seller_id": "s-1"},
    "seller.reset_requested": {"seller_id": "s-1"},
    "withdrawal.requested": {
        "withdrawal_id": "w-1",
        "seller_id": "s-1",
        "amount": 500,
        "currency": "EUR",
        "destination_id": "d-1",
        "sealed": SEALED,
    },
    "dispute.opened": {
        "dispute_id": "x-1",
        "order_id": "o-1",
        "reason": "never arrived",
        "seller_ids": ["s-1", "s-2"],
    },
    "dispute.resolved": {"dispute_id": "x-1", "refunds": [{"seller_id": "s-1", "amount": 1}]},
    "refund.requested": {
        "refund_id": "r-1",
        "order_id": "o-1",
        "refunds": [{"seller_id": "s-1", "amount": 1}],
    },
    "order.delivered": {"order_id": "o-1", "seller_ids": ["s-1", "s-2"]},
    "order.postponed": {
        "order_id": "o-1",
        "deliver_by": "2027-02-15T00:00:00Z",
        "seller_ids": ["s-1", "s-2"],
    },
    "order.cancelled": {"order_id": "o-1"},
    "credit.requested": {
        "credit_id": "c-1",
        "seller_id": "s-1",
        "amount": 1,
        "currency": "EUR",
        "reason": "x",
    },
    "loss.assigned": {"loss_id": "dp_1", "order_id": "o-1", "shares": [{"seller_id": "s-1", "amount": 1}]},
    "loss.withdrawn": {"loss_id": "dp_1", "order_id": "o-1"},
    "notice.reported": {
        "provider": "acme-stripe",
        "provider_reference": "pi_1",
        "case_id": "dp_1",
        "kind": "dispute",
        "outcome": "open",
        "amount": 1,
        "currency": "EUR",
        "occurred_at": "2026-11-24T09:30:00Z",
        "shares": [{"seller_id": "s-1", "amount": 1}],
    },
    "balance.requested": {
        "request_id": "q-1",
        "seller_id": "s-1",
        "currency": "EUR",
        "as_of": "2026-11-23T08:00:00Z",
        "cursor": "W10",
    },
    "statement.requested": {
        "request_id": "q-1",
        "seller_id": "s-1",
        "from": "2026-11-01T00:00:00Z",
        "to": "2026-12-01T00:00:00Z",
        "currency": "EUR",
        "cursor": "W10",
    },
    "order.status_requested": {"request_id": "q-1", "order_id": "o-1"},
    "withdrawal.status_requested": {"request_id": "q-1", "withdrawal_id": "w-1"},
    "events.requested": {
        "request_id": "q-1",
        "since": "2026-11-23T08:00:00Z",
        "until": "2026-11-24T08:00:00Z",
        "types": ["order.held"],
        "cursor": "W10",
    },
}


def valid_data(type_: str) -> dict[str, Any]:
    return copy.deepcopy(VALID_DATA[type_])


def an_event(type_: str = "order.paid", /, **attributes: object) -> dict[str, Any]:
    """Return a valid event of that type with some attributes replaced or added."""
    sender = "/shops/acme" if INBOUND[type_].SCOPE is not None else "/banks/sim"
    return {
        "specversion": "1.0",
        "id": "e-1",
        "source": sender,
        "type": type_,
        "time": "2026-11-23T08:00:00Z",
        "datacontenttype": "application/json",
        "data": valid_data(type_),
    } | attributes


def as_json(value: object) -> bytes:
    """Write JSON; an infinite float becomes a number that only looks finite, as a hostile sender would."""
    return json.dumps(value).replace("Infinity", "1e400").encode()


def parse_one(event: object) -> Envelope:
    (envelope,) = parse_message(as_json(event), SINGLE_CONTENT_TYPE)
    return envelope


def parse_batch(events: object) -> list[Envelope]:
    return parse_message(as_json(events), BATCH_CONTENT_TYPE)


def parse_and_validate(type_: str, data: object) -> EventData | InvalidData:
    """Encode the data as JSON, parse it as a message, and validate it against its schema."""
    return validate_data(type_, parse_one(an_event(type_, data=data)).data)


def with_value(data: dict[str, Any], path: str, value: object) -> dict[str, Any]:
    """Return the data with the value at a path such as `splits.0.amount` replaced."""
    changed = copy.deepcopy(data)
    *parents, last = [int(part) if part.isdigit() else part for part in path.split(".")]
    target: Any = changed
    for part in parents:
        target = target[part]
    target[last] = value
    return changed
