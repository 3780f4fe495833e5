"""Which account the seller page preselects after each history of accounts and payouts."""

from datetime import UTC, datetime, timedelta

import pytest

from holdfast.sellers.account_choice import PayoutOutcome, suggest_account

START = datetime(2026, 1, 1, tzinfo=UTC)


@pytest.mark.parametrize(
    ("history", "suggested"),
    [
        ("add a", "a"),
        ("add a, add b", None),
        ("add a, paid a, add b", "a"),
        ("add a, failed a", None),
        ("add a, failed a, paid a", "a"),
        ("add a, failed a, add b", "b"),
        ("add a, paid a, failed a, add b", "b"),
        ("add a, paid a, failed a, add b, add c", None),
        ("add a, paid a, failed a, add b, failed b", None),
        ("add a, paid a, failed a, add b, failed b, add c", "c"),
        ("add a, paid a, add b, failed b", "a"),
        ("add a, paid a, add b, failed b, add c", "c"),
        ("add a, failed a, add b, paid b, add c", "b"),
        ("add a, paid a, remove a, add b", "b"),
        ("add a, add dollars, paid dollars USD, paid a, failed a", None),
        ("add a, paid a, failed a USD, add dollars", None),
    ],
)
def test_suggested_account_for_euros(history, suggested):
    added_at = {}
    outcomes = []
    for day, step in enumerate(history.split(", ")):
        verb, account_id, *currency = step.split()
        at = START + timedelta(days=day)
        if verb == "add":
            added_at[account_id] = at
        elif verb == "remove":
            del added_at[account_id]
        else:
            outcomes.append(PayoutOutcome(account_id, "".join(currency) or "EUR", verb == "paid", at))
    assert suggest_account(added_at, outcomes, "EUR") == suggested
    assert suggest_account(added_at, outcomes[::-1], "EUR") == suggested
