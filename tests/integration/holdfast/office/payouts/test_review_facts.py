"""A fact that the query lacks is an error, because a reviewer would otherwise see no warning."""

import re
from dataclasses import fields
from typing import Any

from sqlalchemy import event

from tests.integration.workers.payout.withdrawals.withdrawal_support import a_cooling_withdrawal, payout_of
from tests.workflow_support.events import SellersPlatform
from tests.workflow_support.harness import Harness
from workers.payout.withdrawals.reviews.decisions import ReviewFacts
from workers.payout.withdrawals.reviews.store import read_review_facts


def is_mistake_noticed(harness: Harness, payout_id: Any, column: str) -> bool | None:
    """Read the facts with a column's name mistyped in the SQL; None if no statement names it."""
    mistakes = []

    def mistype(_connection, _cursor, statement, parameters, _context, _executemany):
        mistyped = re.sub(rf"\bAS {column}\b", f"AS {column}_typo", statement)
        mistakes.append(mistyped != statement)
        return mistyped, parameters

    with harness.engine.connect() as connection:
        # The cache would keep the columns' names from one mistake to the next.
        connection.execution_options(compiled_cache=None)
        event.listen(connection, "before_cursor_execute", mistype, retval=True)
        try:
            read_review_facts(connection, [payout_id])
        except (AttributeError, TypeError) as error:
            return column in str(error)
    return False if any(mistakes) else None


def test_reading_review_facts_fails_if_the_query_misspells_a_column(
    harness: Harness, platform: SellersPlatform
) -> None:
    seller, _ = a_cooling_withdrawal(harness, platform)
    payout_id = payout_of(harness, seller)

    noticed = {fact.name: is_mistake_noticed(harness, payout_id, fact.name) for fact in fields(ReviewFacts)}

    assert [column for column, is_noticed in noticed.items() if is_noticed is False] == []
    assert noticed["is_frozen"]
    assert noticed["reset_requested_at"]
