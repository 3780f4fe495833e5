"""The audit's SQL and `ledger.card_cases` attribute a loss to the same sellers, to the cent."""

import json
import random
from collections import Counter

from msgspec import to_builtins
from sqlalchemy import text

from accounting.audit.invariants.case_losses import borne_through_cases_sql
from ledger.card_cases import Case, CaseKind, CaseOutcome, attribute_loss
from schemas.notices import OUTCOMES_OF_KIND

# Their order differs between collations.
SELLERS, CASE_IDS = ("B", "a", "c"), ("B", "Z", "a", "c", "d")
BORNE = borne_through_cases_sql(
    "SELECT jsonb_array_elements(given.cases) AS card_case",
    "SELECT key AS seller_id, CAST(value AS bigint) AS room FROM jsonb_each(given.rooms)",
    refunds="given.refunds_minor",
    chargebacks="given.chargebacks_minor",
    declared="given.declared_minor",
)
OF_EACH = f"""
    SELECT (SELECT json_object_agg(seller_id, minor) FROM ({BORNE}) AS borne)
    FROM jsonb_to_recordset(CAST(:given AS jsonb)) AS given(
        place int, cases jsonb, rooms jsonb, refunds_minor bigint, chargebacks_minor bigint,
        declared_minor bigint)
    ORDER BY place
"""


def draw_case(chance, case_id, most):
    kind = chance.choice(["refund", "refund", "dispute", "dispute", "inquiry"])
    shares = tuple((id_, chance.randrange(most)) for id_ in SELLERS if chance.random() < 0.4)
    amount = max(1, sum(minor for _, minor in shares) + chance.choice((0, chance.randrange(most))))
    outcome = CaseOutcome(chance.choice(OUTCOMES_OF_KIND[kind]))
    return Case(case_id, CaseKind(kind), outcome, amount, chance.randrange(3), shares)


def draw_order(chance):
    most = chance.choice((5, 100, 10**14))
    cases = [draw_case(chance, id_, most) for id_ in CASE_IDS if chance.random() < 0.6]
    rooms = {id_: chance.randrange(-most, 3 * most) for id_ in SELLERS}
    names = ("refunds_minor", "chargebacks_minor", "declared_minor")
    return cases, rooms, {name: chance.choice((0, 1, 4)) * chance.randrange(most) for name in names}


def test_the_audit_attributes_a_loss_as_the_ledger_does(engine):
    chance = random.Random(1)  # noqa: S311
    orders = [draw_order(chance) for _ in range(2_000)]
    given = [
        {"place": place, "cases": to_builtins(cases), "rooms": rooms} | sums
        for place, (cases, rooms, sums) in enumerate(orders)
    ]
    with engine.connect() as connection:
        found = connection.scalars(text(OF_EACH), {"given": json.dumps(given)}).all()
    for (cases, rooms, sums), borne in zip(orders, found, strict=True):
        assert Counter(borne) == attribute_loss(cases, rooms, **sums), (cases, rooms, sums)
