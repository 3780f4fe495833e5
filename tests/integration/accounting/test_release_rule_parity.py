"""The release conditions in Python (worker), in SQL (other readers) and in the audit agree row by row."""

from datetime import UTC, datetime, timedelta
from itertools import product
from uuid import uuid4

import pytest
from sqlalchemy import Engine, text

from accounting.audit.invariants import conditions as audit
from ledger.commission import Commission
from ledger.release_conditions import is_backed
from ledger.states import HoldState
from workers.escrow.holds.decisions import Funding
from workers.escrow.holds.release_conditions import Hold, Release, decide_release
from workers.escrow.holds.release_conditions_store import is_backed_sql, is_releasable_sql

NOW = datetime(2026, 1, 1, tzinfo=UTC)
_BY_TRANSFER = "'' AS shop_id, '' AS order_id, CAST(NULL AS text) AS provider, '' AS provider_reference"
# Not the aliases that most callers use, so that one written into the SQL fails.
_IS_RELEASABLE = text(f"""
    SELECT {is_releasable_sql("hold", "payment", "shop")}, {is_backed_sql("hold", "payment", "shop")}
    FROM (SELECT CAST(:funding AS text) AS funding) AS shop,
         (SELECT CAST(NULL AS text) AS funding, CAST(:state AS text) AS state,
                 CAST(:over_limit AS boolean) AS awaits_room, '' AS shop_id, now() AS release_at,
                 '' AS order_id, '' AS seller_id, 1 AS day_seconds,
                 CAST(:requires AS boolean) AS requires_delivery,
                 CAST(:delivered AS timestamptz) AS delivered_at) AS hold,
         (SELECT CAST(:funded AS timestamptz) AS funded_at, CAST(:taken AS timestamptz) AS charged_back_at,
                 CAST(:missing AS bigint) AS missing_minor, 0 AS shared_minor,
                 gen_random_uuid() AS payment_id, 'R' AS reference_key, 'R' AS bank_reference,
                 CAST(NULL AS uuid) AS settled_by, {_BY_TRANSFER}) AS payment
""")


@pytest.mark.parametrize(
    ("funding", "funded_at", "taken_at", "missing"), [*product(Funding, (None, NOW), (None, NOW), (0, 40))]
)
def test_python_and_sql_release_the_same_holds(
    engine: Engine, funding: Funding, funded_at: datetime | None, taken_at: datetime | None, missing: int
) -> None:
    facts = {
        "funded": funded_at is not None,
        "charged_back": taken_at is not None,
        "awaits_debit": missing > 0,
    }
    row = {"funding": funding.value, "funded": funded_at, "taken": taken_at, "missing": missing}
    with engine.connect() as connection:
        flags = (None, False, True)
        for state, over_limit, requires, delivered in product(HoldState, flags, flags, (None, NOW)):
            of_hold = {"state": state.value, "over_limit": over_limit}
            of_hold |= {"requires": requires, "delivered": delivered}
            releasable, backed = connection.execute(_IS_RELEASABLE, row | of_hold).one()
            awaits_delivery = bool(requires) and delivered is None
            terms = (Commission(100, 0), NOW - timedelta(days=1), funding)
            hold = Hold(
                uuid4(), "shop", "o", "s", "CNY", state, 100, *terms, **facts, awaits_delivery=awaits_delivery
            )
            decided = decide_release(hold, now=NOW, confirmed_until=NOW, within_limit=not over_limit)
            # Never null: NOT of it would lose the row.
            assert releasable is isinstance(decided, Release), of_hold
            assert backed is is_backed(announced=funding is Funding.ANNOUNCED, **facts)


# The tables are replaced by one debit and at most one credit, with these columns in every combination.
_EVERY_CASE = """
    SELECT (SELECT {rule}) AS judged, (SELECT {audited}) AS audited
    FROM (VALUES ('announced'), ('bank')) AS s(funding),
         (SELECT *, '' AS shop_id, '' AS order_id, '' AS seller_id, 1 AS day_seconds,
                 now() AS release_at FROM (
              VALUES (NULL, 'held', NULL), ('announced', 'held', false), ('bank', 'held', NULL),
                     ('announced', 'held', true), (NULL, 'frozen', NULL), (NULL, 'released', NULL)
         ) AS h(funding, state, awaits_room), (
              VALUES (NULL, NULL), (false, NULL), (true, NULL), (true, now())
         ) AS delivery(requires_delivery, delivered_at)) AS h,
         (SELECT 1 AS payment_id, 'r 1' AS bank_reference, 0 AS shared_minor, {by_transfer}, *
          FROM (VALUES ('R1'), (NULL)) AS keyed(reference_key), (VALUES (0), (40)) AS part(missing_minor),
               (VALUES (2), (NULL)) AS settled(settled_by),
               (VALUES (now()), (NULL)) AS funded(funded_at),
               (VALUES (now()), (NULL)) AS reversed(charged_back_at)) AS p
"""
_DEBITS = [
    {"bank": bank, "account": account, "reference": reference, "line": line}
    | {"credit": None, "kind": None, "nothing": False, "booked_as": None}
    for bank, account, reference, line in product(
        ("b", "other"), (None, "a 1", "other"), ("", "R 1", "other"), (None, "L", "other")
    )
]
_CLOSED = [{"credit": 7}, {"kind": "transfer"}, {"nothing": True}, {"booked_as": "charge"}]


def test_audit_and_release_query_agree_on_which_holds_are_releasable(engine: Engine) -> None:
    rule = is_releasable_sql("h", "p", "s")
    query = text(f"""
        WITH bank_credits AS (
            SELECT 1 AS payment_id, 'b' AS bank_id, 'A1' AS account, 'r1' AS bank_reference,
                   'L' AS statement_line, 2 AS credit_id, CAST(NULL AS text) AS part_of WHERE :credited
        ), bank_debits AS (
            SELECT CAST(:bank AS text) AS bank_id, CAST(:account AS text) AS account,
                   CAST(:reference AS text) AS bank_reference, CAST(:line AS text) AS takes_back,
                   CAST(:credit AS int) AS credit_id, CAST(:kind AS text) AS kind,
                   CAST(:nothing AS boolean) AS takes_nothing, CAST(:booked_as AS text) AS booked_as
        )
        {_EVERY_CASE.format(rule=rule, audited=audit.IS_RELEASABLE, by_transfer=_BY_TRANSFER)}
    """)
    closed = [_DEBITS[0] | {"reference": "R1"} | change for change in _CLOSED]
    blocked = set()
    with engine.connect() as connection:
        for debit, credited in product(_DEBITS + closed, (True, False)):
            rows = connection.execute(query, debit | {"credited": credited}).all()
            assert [row.audited for row in rows] == [row.judged for row in rows], (debit, credited)
            blocked.add((credited, not any(row.judged for row in rows)))
    assert len(blocked) == 4, "with and without a credit, some debits block the order and some do not"
