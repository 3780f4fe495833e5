"""Each shared SQL predicate equals the audit's copy, and is served by its partial index."""

import pytest
from sqlalchemy import text

from accounting.audit.invariants import conditions as audit
from accounting.reconciliation.open_transfers import (
    is_open_refund_sql,
    is_open_transfer_sql,
    is_sent_transfer_sql,
)
from accounting.reconciliation.suspense import (
    is_booked_credit_sql,
    is_unmatched_credit_sql,
    is_unmatched_debit_sql,
)
from ledger.states import RefundState, TransferState

pytestmark = pytest.mark.custom_plans

_STATES = ", ".join(f"('{state}')" for state in sorted({*TransferState, *RefundState}))


def every_combination(*columns):
    return "SELECT * FROM " + ", ".join(f"(VALUES (1), (NULL)) AS {column}({column})" for column in columns)


@pytest.mark.parametrize(
    ("predicate", "copy", "rows", "matching"),
    [
        (
            is_unmatched_credit_sql,
            audit.IS_UNMATCHED_CREDIT,
            every_combination("payment_id", "taken_back_at", "booked_as"),
            1,
        ),
        (is_unmatched_debit_sql, audit.IS_UNMATCHED_DEBIT, every_combination("credit_id", "booked_as"), 1),
        (
            is_open_transfer_sql,
            audit.IS_OPEN_TRANSFER,
            f"SELECT * FROM (VALUES {_STATES}) AS given(state)",
            4,
        ),
    ],
    ids=["credit", "debit", "transfer"],
)
def test_shared_sql_predicate_and_the_audits_copy_select_the_same_rows(
    engine, predicate, copy, rows, matching
):
    with engine.connect() as connection:
        found = connection.execute(text(f"SELECT {predicate('one')}, {copy} FROM ({rows}) AS one")).all()
    assert [ours for ours, _ in found] == [audited for _, audited in found]
    assert sum(ours for ours, _ in found) == matching


@pytest.mark.parametrize(
    ("table", "predicate", "index"),
    [
        ("bank_credits", is_unmatched_credit_sql, "bank_credits_lying_idx"),
        ("bank_credits", is_booked_credit_sql, "bank_credits_booked_idx"),
        ("bank_debits", is_unmatched_debit_sql, "bank_debits_lying_idx"),
        ("transfers", is_open_transfer_sql, "transfers_open_idx"),
        ("transfers", is_sent_transfer_sql, "transfers_open_idx"),
        ("credit_returns", is_open_transfer_sql, "credit_returns_open_idx"),
        ("refunds", is_open_refund_sql, "refunds_open_idx"),
    ],
)
def test_each_shared_sql_predicate_can_use_its_partial_index(engine, table, predicate, index):
    with engine.begin() as connection:
        connection.execute(text("SET LOCAL enable_seqscan = off"))
        plan = connection.scalars(
            text(f"EXPLAIN SELECT * FROM {table} AS one WHERE {predicate('one')}")
        ).all()
    assert index in "\n".join(plan)
