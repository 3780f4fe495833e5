"""Deciding ten times as many statement entries executes about ten times as many lines of Python."""

import sys
from dataclasses import replace
from datetime import UTC, datetime
from uuid import uuid4

import pytest

from workers.payment.statement_entries import decisions
from workers.payment.statement_entries.decisions import (
    OpenCredit,
    OpenDebit,
    ReversibleCredit,
    UnfundedPayment,
)


def lines_executed(decide, size):
    references = [f"R{number}" for number in range(size)]
    credits_ = [
        OpenCredit(uuid4(), reference, 100, "EUR", freed_from=frozenset({uuid4()}))
        for reference in references
    ]
    payments = [
        UnfundedPayment(
            payment_id=uuid4(),
            shop_id="shop",
            order_id=reference,
            reference=reference,
            amount_minor=100,
            currency="EUR",
            order_minor=100,
        )
        for reference in references
    ]
    lines = 0

    def count(_frame, event, _argument):
        nonlocal lines
        lines += event == "line"
        return count

    before = sys.gettrace()
    sys.settrace(count)
    try:
        decided = decide(credits_, payments)
    finally:
        sys.settrace(before)
    assert len(decided) == size
    return lines


def shortages(credits_, payments):
    short = [replace(credit, amount_minor=99) for credit in credits_]
    return decisions.decide_shortages(short, payments, {("shop", "EUR"): 1})


def chargebacks(credits_, _payments):
    reversible = [
        ReversibleCredit(
            bank_id="sim",
            statement_line=f"line-{credit.reference}",
            account=None,
            credit=credit,
            payment_id=uuid4(),
        )
        for credit in credits_
    ]
    debits = [
        OpenDebit(
            debit_id=uuid4(),
            bank_id="sim",
            reference=credit.reference,
            amount_minor=100,
            currency="EUR",
            reason="MD06",
            booked_at=datetime.now(UTC),
        )
        for credit in credits_
    ]
    debits[::2] = [replace(debit, takes_back=f"line-{debit.reference}") for debit in debits[::2]]
    return decisions.decide_reversals(debits, reversible)


@pytest.mark.parametrize(
    "decide", [decisions.leave_out_freed, decisions.decide_matches, shortages, chargebacks]
)
def test_work_is_proportional_to_the_batch(decide):
    # Sorting adds a little.
    assert lines_executed(decide, 300) <= 15 * lines_executed(decide, 30)
