"""The audit's SQL and the engine derive the same cases, to the cent."""

import json
import random
from dataclasses import asdict
from datetime import UTC, datetime, timedelta

from msgspec import convert, structs, to_builtins
from sqlalchemy import text

from accounting.audit.invariants.notices import case_sql, unassigned_case_sql
from ledger.cards.cases import (
    Case,
    CaseKind,
    CaseOutcome,
    deduct_assignments,
)
from ledger.cards.notices import Notice, decide_cases
from schemas.notices import OUTCOMES_OF_KIND

# Their order differs between collations.
SELLERS = ("B", "a", "c")
CASE = case_sql(
    "SELECT * FROM json_populate_recordset(CAST(NULL AS card_notices), given.notices)",
    "SELECT key AS seller_id, CAST(value AS bigint) AS amount_minor FROM jsonb_each(given.splits)",
    "'EUR'",
)
CASE_OF_EACH = f"""
    SELECT ({CASE})
    FROM json_to_recordset(CAST(:given AS json)) AS given(place int, notices json, splits jsonb)
    ORDER BY place
"""
UNASSIGNED_OF_EACH = f"""
    SELECT coalesce({unassigned_case_sql("given")}, given.card_case)
    FROM json_to_recordset(CAST(:given AS json))
        AS given(place int, card_case jsonb, shares json, withdrawn_at timestamptz)
    ORDER BY place
"""
START = datetime(2026, 1, 5, tzinfo=UTC)


def draw_case(chance, case_id, most):
    kind = chance.choice(["refund", "refund", "dispute", "dispute", "inquiry"])
    shares = tuple((id_, chance.randrange(most)) for id_ in SELLERS if chance.random() < 0.4)
    amount = max(1, sum(minor for _, minor in shares) + chance.choice((0, chance.randrange(most))))
    outcome = CaseOutcome(chance.choice(OUTCOMES_OF_KIND[kind]))
    return Case(
        case_id=case_id,
        kind=CaseKind(kind),
        outcome=outcome,
        amount_minor=amount,
        occurred_at_us=chance.randrange(3),
        shares=shares,
    )


def test_audit_and_ledger_compute_the_same_unassigned_remainder_of_a_card_case(engine):
    chance = random.Random(1)  # noqa: S311
    given = []
    expected = []
    for place in range(500):
        case = structs.replace(draw_case(chance, "x", 100), is_estimate=chance.random() < 0.2)
        amounts = [chance.randrange(1, 100) for _ in range(chance.randrange(3))]
        is_withdrawn = chance.random() < 0.2
        given.append(
            {
                "place": place,
                "card_case": to_builtins(case),
                "shares": [{"amount": minor} for minor in amounts] or None,
                "withdrawn_at": START.isoformat() if is_withdrawn else None,
            }
        )
        expected += deduct_assignments([case], {} if is_withdrawn else {"x": sum(amounts)})
    with engine.connect() as connection:
        found = connection.scalars(text(UNASSIGNED_OF_EACH), {"given": json.dumps(given)}).all()
    assert [convert(case, Case) for case in found] == expected


def draw_notice(chance, second, most):
    kind = chance.choice(list(OUTCOMES_OF_KIND))
    named = chance.sample((*SELLERS, "stranger"), chance.randrange(4))
    return Notice(
        case_id="x",
        kind=CaseKind(kind),
        outcome=CaseOutcome(chance.choice(OUTCOMES_OF_KIND[kind])),
        amount_minor=chance.randrange(1, 2 * most),
        currency=chance.choice(("EUR", "EUR", "USD")),
        occurred_at=START + timedelta(microseconds=chance.randrange(2)),
        shares={id_: chance.randrange(1, most) for id_ in named},
        event_id="e",
        content_hash=b"",
        received_at=START + timedelta(seconds=second),
        is_applied=True,
    )


def as_row(notice):
    shares = [{"seller_id": id_, "amount": minor} for id_, minor in notice.shares.items()]
    return asdict(notice) | {"shares": shares or None, "sent_at": notice.received_at, "content_hash": None}


def test_audit_and_worker_derive_the_same_card_case_from_the_same_notices(engine):
    chance = random.Random(1)  # noqa: S311
    orders = []
    for most in chance.choices((3, 100, 10**14), k=2_000):
        notices = [draw_notice(chance, second, most) for second in range(chance.randint(1, 4))]
        orders.append((notices, {id_: chance.randrange(1, 2 * most) for id_ in SELLERS}))
    given = [
        {"place": place, "notices": list(map(as_row, notices)), "splits": splits}
        for place, (notices, splits) in enumerate(orders)
    ]
    with engine.connect() as connection:
        found = connection.scalars(text(CASE_OF_EACH), {"given": json.dumps(given, default=str)}).all()
    for (notices, splits), case in zip(orders, found, strict=True):
        assert [convert(case, Case)] == decide_cases(notices, splits, "EUR"), (notices, splits)
