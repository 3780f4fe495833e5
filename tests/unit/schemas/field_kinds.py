"""The kind of each field of each inbound event, and the values that each kind accepts and refuses."""

from dataclasses import dataclass
from typing import Any

from tests.unit.schemas.schema_examples import SEALED

MAX = 10**15
INF = float("inf")  # written as 1e400, which is valid JSON
NOT_TEXT = (None, 7, 1.5, True, [], {}, ["x"])
CONTROLS = ("a\nb", "a\r\nb", "\x00", "a\x00b", "\x1b[2J", "\x7f", "a\ud800b")


@dataclass(frozen=True)
class Kind:
    accepted: tuple[object, ...]
    refused: tuple[object, ...]


def _parts(count: int) -> list[dict[str, Any]]:
    return [{"seller_id": f"s-{number}", "amount": 1} for number in range(count)]


ID = Kind(
    accepted=("x", "x" * 64, "a b~!", "../../etc", "'; DROP TABLE holds; --", " "),
    refused=(*NOT_TEXT, *CONTROLS, "", "x" * 65, "ü", "x" * 40_000, "\u202e"),
)
AMOUNT = Kind(
    accepted=(1, 2, MAX - 1, MAX),
    refused=(
        None,
        "1",
        "",
        1.0,
        0.1,
        1e15,
        INF,
        True,
        False,
        [],
        {},
        0,
        -1,
        -MAX,
        MAX + 1,
        2**63,
        2**64,
        10**400,
    ),
)
CURRENCY = Kind(
    accepted=("EUR", "JPY", "KWD", "CLF"),
    refused=(
        *NOT_TEXT,
        *CONTROLS,
        "",
        "EU",
        "EURO",
        "eur",
        "EUR ",
        "EUR\n",
        "ZZZ",
        "XAU",
        "XXX",
        "XTS",
        "978",
    ),
)
TIME = Kind(
    accepted=(
        "2026-11-23T08:00:00Z",
        "2026-11-23t08:00:00z",
        "2026-11-23T08:00:00.123456789+14:00",
        "2024-02-29T00:00:00-00:00",
        "0001-01-01T00:00:00Z",
        "9999-12-31T23:59:59Z",
    ),
    refused=(
        *NOT_TEXT,
        *CONTROLS,
        1_795_420_800,
        INF,
        "1795420800",
        "",
        "now",
        "2026-11-23",
        "08:00:00Z",
        "2026-11-23T08:00:00",  # naive
        "2026-11-23T08:00Z",
        "2026-11-23T08Z",
        "2026-W48-1T08:00:00Z",
        "20261123T080000Z",
        "2026-11-23 08:00:00Z",
        "2026-11-23T08:00:00+0100",
        "2026-11-23T08:00:00+24:00",
        "2026-11-23T08:00:00+01:60",
        "2026-02-29T08:00:00Z",
        "2026-13-01T08:00:00Z",
        "2026-11-23T24:00:00Z",
        "2026-11-23T23:59:60Z",
        "2026-11-23T08:00:00.Z",
        "2026-11-23T08:00:00Z\n",
        " 2026-11-23T08:00:00Z",
        "0000-01-01T00:00:00Z",
        "0001-01-01T00:00:00+01:00",  # before year 1 in UTC
        "9999-12-31T23:59:59-01:00",  # after year 9999 in UTC
        "２０２６-11-23T08:00:00Z",  # noqa: RUF001 - digits that are not ASCII are the point
        "2026-11-23T08:00:00" + "." + "0" * 50_000 + "Z",
    ),
)
REFERENCE = Kind(
    accepted=("x", "x" * 35, "RF18 5390-0754/7034?:().,'+"),
    refused=(*NOT_TEXT, *CONTROLS, "", "x" * 36, "a_b", "a*b", "ü", "a\tb", "RF18\n"),
)
# What a bank quotes is a fact; what can't be stored is replaced, not refused.
QUOTED = Kind(
    accepted=(*CONTROLS, "", "x" * 140, "a_b", "ü", "包裹 📦", "two\nlines"),
    refused=(*NOT_TEXT, "x" * 141, "x" * 40_000),
)
QUOTED_TEXT = Kind(accepted=(*QUOTED.accepted, "x" * 500), refused=(*NOT_TEXT, "x" * 501))
DAY = Kind(
    accepted=("2026-11-23", "2024-02-29"),
    refused=(*NOT_TEXT, *CONTROLS, "", "2026-02-29", "20261123", "2026-11-23T00:00:00Z", "2026-W48-1"),
)
# A balance has any sign; a sum or a number of lines is never below 0.
_NO_WHOLE_NUMBERS = (None, "1", "", 1.0, INF, True, False, [], {}, 10**18 + 1, 2**64, 10**400)
BALANCE = Kind(accepted=(0, 1, -1, 10**18, -(10**18)), refused=(*_NO_WHOLE_NUMBERS, -(10**18) - 1))
SUM = Kind(accepted=(0, 1, 10**18), refused=(*_NO_WHOLE_NUMBERS, -1))
CREDIT_KIND = Kind(
    accepted=("payment", "transfer_return", "own_transfer", "interest", "other"),
    refused=(*NOT_TEXT, "", "reversal", "Payment"),
)
DEBIT_KIND = Kind(
    accepted=("reversal", "transfer", "own_transfer", "charge", "interest", "other"),
    refused=(*NOT_TEXT, "", "payment"),
)
DAYS = Kind(
    accepted=(3, 4, 5, 6, 7),
    refused=(None, 0, 1, 2, 8, -3, 3.0, INF, 5.5, "5", True, [], {}, 2**64, 10**400),
)
EXPLANATION = Kind(
    accepted=("x", "x" * 200, "kam nie an: 包裹 📦", "\U0001f4e6" * 200),
    refused=(*NOT_TEXT, *CONTROLS, "", "x" * 201, "a\u2028b", "a\u2029b", "a\u0085b"),
)
SEALED_TEXT = Kind(
    accepted=(SEALED, "x"),
    refused=(*NOT_TEXT, *CONTROLS, "", "a b", "a=b", "a\n", "x" * 16_385, "{}"),
)
GUARDED = {
    "sealed": SEALED_TEXT,
    "passkey_signature": Kind(
        accepted=("aa.b-b.c_c", "x" * 4_096), refused=(*SEALED_TEXT.refused, "x" * 4_097)
    ),
}
NO_PARTS = (None, 7, 1.5, True, "s-1", "", {}, {"0": {}}, [None], ["s-1"], [[]], [7], [{}])
PARTS = Kind(
    accepted=(_parts(1), _parts(64)),
    refused=(*NO_PARTS, [], _parts(65), _parts(1) * 2),
)
PARTS_OR_NONE = Kind(accepted=([], _parts(1), _parts(64)), refused=(*NO_PARTS, _parts(65), _parts(1) * 2))
SELLERS = Kind(
    accepted=(["s-1"], [f"s-{number}" for number in range(64)]),
    refused=(
        None,
        7,
        True,
        "s-1",
        {},
        [],
        [None],
        [7],
        [True],
        [""],
        ["s-1", "s-1"],
        [f"s-{number}" for number in range(65)],
    ),
)

TYPES = Kind(
    accepted=(["order.held"], [f"t.{number}" for number in range(64)]),
    refused=(None, 7, True, "order.held", {}, [], [None], [7], [""], ["x"] * 65),
)
CURSOR = Kind(
    accepted=("W10", "x" * 1_024, "a-b_c"),
    refused=(*NOT_TEXT, *CONTROLS, "", "x" * 1_025, "a=", "a+b", "ü"),
)
# Of a period of at most 400 days.
MOMENT = Kind(accepted=("2026-11-15T00:00:00Z",), refused=TIME.refused)

NAME = Kind(accepted=("a", "a-1" * 21), refused=(*NOT_TEXT, *CONTROLS, "", "A", "a_b", "a" * 65))
PROVIDERS_ID = Kind(accepted=("x", "~ " * 64), refused=(*NOT_TEXT, *CONTROLS, "", "x" * 129, "ü"))
SIGNED = Kind(accepted=(0, -1, MAX, -MAX), refused=(*_NO_WHOLE_NUMBERS, MAX + 1, -MAX - 1))


def _lines(count: int) -> list[dict[str, Any]]:
    return [{"line_id": str(n), "kind": "fee", "gross": 0, "fee": 1, "net": -1} for n in range(count)]


FEE = Kind(accepted=(0, 1), refused=(None, "1", 1.0, True, False, -1, MAX + 1, []))

# `test_inbound_fields.py` fails for a field that has no row here.
TABLE: dict[str, dict[str, Kind]] = {
    "order.paid": {
        "order_id": ID,
        "buyer_id": ID,
        "amount": AMOUNT,
        "currency": CURRENCY,
        "paid_at": TIME,
        "bank_reference": REFERENCE,
        "splits": PARTS,
        "splits.0.seller_id": ID,
        "splits.0.amount": AMOUNT,
        "splits.0.fee": Kind(accepted=(0, 1, 7_000), refused=FEE.refused),
        "protection_days": DAYS,
        "provider": NAME,
        "provider_reference": PROVIDERS_ID,
    },
    "bank.credited": {
        "bank_reference": QUOTED,
        "amount": AMOUNT,
        "currency": CURRENCY,
        "booked_at": TIME,
        "statement_line": ID,
        "account": ID,
        "text": QUOTED_TEXT,
        "end_to_end_id": QUOTED,
        "entry_reference": QUOTED,
        "value_date": DAY,
        "statement_id": ID,
        "counter_account": ID,
        "collection_account": ID,
        "other_references": Kind(
            accepted=(["RF3442"], ["A-1"] * 64), refused=(None, "A", [], ["a"], ["A B"], [""], ["A"] * 65)
        ),
        "kind": CREDIT_KIND,
    },
    "bank.debited": {
        "bank_reference": QUOTED,
        "amount": AMOUNT,
        "currency": CURRENCY,
        "booked_at": TIME,
        "statement_line": ID,
        "reason": EXPLANATION,
        "account": ID,
        "text": QUOTED_TEXT,
        "end_to_end_id": QUOTED,
        "entry_reference": QUOTED,
        "value_date": DAY,
        "statement_id": ID,
        "counter_account": ID,
        "kind": DEBIT_KIND,
        "takes_back": ID,
    },
    "bank.statement_closed": {
        "account": ID,
        "statement_id": ID,
        "sequence": BALANCE,
        "from": DAY,
        "to": DAY,
        "currency": CURRENCY,
        "opening": BALANCE,
        "closing": BALANCE,
        "credits": SUM,
        "debits": SUM,
        "entries": SUM,
    },
    "provider.settled": {
        "provider": NAME,
        "format": Kind(accepted=("stripe", "adyen", "generic"), refused=(*NOT_TEXT, "", "Stripe")),
        "settlement_id": ID,
        "currency": CURRENCY,
        "net": SIGNED,
        "line_count": Kind(accepted=(1, 10**6), refused=(*_NO_WHOLE_NUMBERS, 0, 10**6 + 1)),
        "digest": Kind(accepted=("f" * 64,), refused=(*NOT_TEXT, "", "f" * 63, "F" * 64)),
        "lines": Kind(accepted=(_lines(1), _lines(64)), refused=(None, 7, {}, [], _lines(65), _lines(1) * 2)),
        "lines.0.line_id": PROVIDERS_ID,
        "lines.0.kind": Kind(accepted=("payment", "reserve", "other"), refused=(*NOT_TEXT, "", "payout")),
        "lines.0.reference": PROVIDERS_ID,
        "lines.0.gross": SIGNED,
        "lines.0.fee": SIGNED,
        "lines.0.net": SIGNED,
    },
    "seller.enrolled": {"seller_id": ID, "destination_id": ID, **GUARDED},
    "seller.destination_removed": {"seller_id": ID, "destination_id": ID, **GUARDED},
    "seller.link_requested": {
        "link_id": Kind(accepted=("f" * 64,), refused=(*NOT_TEXT, "", "f" * 63, "F" * 64)),
        "seller_id": ID,
        "return_url": Kind(
            accepted=("https://a.example", "http://[::1]:8000/a?b=c#d", "https://a.example/" + "x" * 2030),
            refused=(
                *NOT_TEXT,
                *CONTROLS,
                "",
                "javascript:alert(1)",
                "//a.example",
                "https://",
                "https://a.example@b.example",
                "https://a.example/a b",
                "https://a.example/" + "x" * 2031,
            ),
        ),
        "locale": Kind(
            accepted=("en", "de-CH", "zh_CN", "zh-Hans-CN"), refused=(*NOT_TEXT, "", "e", "de-", "<b>")
        ),
    },
    "seller.password_changed": {"seller_id": ID, **GUARDED},
    "seller.verification_changed": {
        "seller_id": ID,
        "status": Kind(accepted=("verified", "unverified"), refused=(*NOT_TEXT, "", "Verified", "expired")),
        "decided_at": TIME,
        "reference": ID,
        "valid_until": TIME,
        "sealed": SEALED_TEXT,
    },
    "seller.schedule_set": {
        "schedule_id": ID,
        "seller_id": ID,
        "destination_id": ID,
        "currency": CURRENCY,
        "interval": Kind(accepted=("weekly", "monthly"), refused=(*NOT_TEXT, "", "Weekly", "yearly")),
        "day": Kind(accepted=(1, 31), refused=(*_NO_WHOLE_NUMBERS, 0, -1, 32)),
        **GUARDED,
    },
    "seller.passkey_set": {"seller_id": ID, **GUARDED},
    "seller.schedule_cancelled": {"schedule_id": ID, "seller_id": ID},
    "seller.reset_requested": {"seller_id": ID},
    "withdrawal.requested": {
        "withdrawal_id": ID,
        "seller_id": ID,
        "amount": AMOUNT,
        "currency": CURRENCY,
        "destination_id": ID,
        "sealed": SEALED_TEXT,
        "schedule_id": ID,
    },
    "dispute.opened": {"dispute_id": ID, "order_id": ID, "reason": EXPLANATION, "seller_ids": SELLERS},
    "dispute.resolved": {
        "dispute_id": ID,
        "refunds": PARTS_OR_NONE,
        "refunds.0.seller_id": ID,
        "refunds.0.amount": AMOUNT,
        "refunds.0.fee": FEE,
        "new_period": Kind(accepted=(True, False), refused=(None, "true", 1, 0, [])),
    },
    "refund.requested": {
        "refund_id": ID,
        "order_id": ID,
        "refunds": PARTS,
        "refunds.0.seller_id": ID,
        "refunds.0.amount": AMOUNT,
        "refunds.0.fee": FEE,
    },
    "order.delivered": {"order_id": ID, "seller_ids": SELLERS},
    "order.postponed": {"order_id": ID, "deliver_by": TIME, "seller_ids": SELLERS},
    "order.cancelled": {"order_id": ID},
    "credit.requested": {
        "credit_id": ID,
        "seller_id": ID,
        "amount": AMOUNT,
        "currency": CURRENCY,
        "reason": EXPLANATION,
    },
    "loss.assigned": {
        "loss_id": ID,
        "order_id": ID,
        "shares": PARTS,
        "shares.0.seller_id": ID,
        "shares.0.amount": AMOUNT,
    },
    "loss.withdrawn": {"loss_id": ID, "order_id": ID},
    "notice.reported": {
        "provider": NAME,
        "provider_reference": PROVIDERS_ID,
        "case_id": ID,
        "kind": Kind(accepted=("inquiry", "dispute"), refused=(*NOT_TEXT, "", "Dispute", "chargeback")),
        "outcome": Kind(accepted=("open", "ended", "lost", "won"), refused=(*NOT_TEXT, "", "Won", "closed")),
        "amount": AMOUNT,
        "currency": CURRENCY,
        "occurred_at": TIME,
        "shares": PARTS,
        "shares.0.seller_id": ID,
        "shares.0.amount": AMOUNT,
    },
    "balance.requested": {
        "request_id": ID,
        "seller_id": ID,
        "currency": CURRENCY,
        "as_of": TIME,
        "cursor": CURSOR,
    },
    "statement.requested": {
        "request_id": ID,
        "seller_id": ID,
        "from": MOMENT,
        "to": MOMENT,
        "currency": CURRENCY,
        "cursor": CURSOR,
    },
    "order.status_requested": {"request_id": ID, "order_id": ID},
    "withdrawal.status_requested": {"request_id": ID, "withdrawal_id": ID},
    "events.requested": {"request_id": ID, "since": TIME, "until": TIME, "types": TYPES, "cursor": CURSOR},
}
