"""The chaos accounting fails when given a lost, duplicated or early event."""

from collections.abc import Callable
from dataclasses import replace
from datetime import UTC, datetime, timedelta

import pytest

from tests.chaos.accounting import Account, Fate, Findings, Release, SentMessage, account_for, summary

NOON = datetime(2026, 1, 1, 12, tzinfo=UTC)
APPLIED_OR_REJECTED = frozenset({Fate.APPLIED, Fate.REJECTED})

SENT = [
    SentMessage("order", APPLIED_OR_REJECTED, attempts=2, confirmed=2),
    SentMessage("refused", APPLIED_OR_REJECTED, attempts=1, confirmed=1),
    SentMessage("forged", frozenset({Fate.QUARANTINED}), attempts=1, confirmed=1),
    SentMessage("waiting", APPLIED_OR_REJECTED, attempts=1, confirmed=1),
    SentMessage("unheard", APPLIED_OR_REJECTED, attempts=3, confirmed=0),
]
FOUND = Findings(
    fates={
        Fate.APPLIED: {"order"},
        Fate.REJECTED: {"refused"},
        Fate.QUARANTINED: {"forged"},
        Fate.QUEUED: {"waiting"},
    },
    effects={"order.held of o-1": 1, "payout of w-1": 1},
    releases=[Release("h-1", not_before=NOON, released_at=NOON)],
    events_written={"a-1", "a-2"},
    events_received={"a-1": NOON, "a-2": NOON},
)
SECOND = timedelta(seconds=1)


def test_run_passes_when_every_confirmed_event_has_one_outcome() -> None:
    account = account_for(SENT, FOUND)
    assert account.ok
    assert (account.attempted, account.sent, account.confirmed) == (5, 8, 4)
    assert account.by_fate == dict.fromkeys(Fate, 1)
    assert account.confirmed == sum(account.by_fate.values())


def test_run_passes_when_an_unconfirmed_event_was_applied() -> None:
    account = account_for(SENT, replace(FOUND, fates={**FOUND.fates, Fate.APPLIED: {"order", "unheard"}}))
    assert account.ok
    assert account.confirmed == 4


def test_run_tolerates_an_answered_event_lost_within_a_failovers_loss_window() -> None:
    found = replace(
        FOUND,
        events_received={**FOUND.events_received, "a-3": NOON},
        loss_windows=[(NOON - 2 * SECOND, NOON - SECOND), (NOON, NOON + SECOND)],
    )
    account = account_for(SENT, found)
    assert account.ok
    assert account.lost_in_failover == 1


def _lost(account: Account) -> list[str]:
    return account.lost


def _duplicated(account: Account) -> list[str]:
    return account.duplicated


def _early(account: Account) -> list[str]:
    return account.early


def _wrong_outcomes(account: Account) -> list[str]:
    return account.wrong_outcomes


def _contradictions(account: Account) -> list[str]:
    return account.contradictions


@pytest.mark.parametrize(
    ("spoiled", "count"),
    [
        pytest.param(replace(FOUND, fates={**FOUND.fates, Fate.APPLIED: set()}), _lost, id="lost"),
        pytest.param(replace(FOUND, events_received={"a-1": NOON}), _lost, id="an answer lost"),
        pytest.param(
            replace(FOUND, fates={**FOUND.fates, Fate.QUEUED: {"waiting", "order"}}),
            _duplicated,
            id="in two places",
        ),
        pytest.param(replace(FOUND, effects={"order.held of o-1": 2}), _duplicated, id="done twice"),
        pytest.param(
            replace(FOUND, events_received={**FOUND.events_received, "a-3": NOON}),
            _duplicated,
            id="never committed",
        ),
        pytest.param(
            replace(
                FOUND,
                events_received={**FOUND.events_received, "a-3": NOON + SECOND},
                loss_windows=[(NOON - SECOND, NOON)],
            ),
            _duplicated,
            id="never committed, after what is forgotten",
        ),
        pytest.param(
            replace(FOUND, releases=[Release("h-1", NOON, NOON - timedelta(microseconds=1))]),
            _early,
            id="early",
        ),
        pytest.param(
            replace(FOUND, fates={**FOUND.fates, Fate.APPLIED: {"order", "forged"}, Fate.QUARANTINED: set()}),
            _wrong_outcomes,
            id="a forgery applied",
        ),
        pytest.param(
            replace(FOUND, contradictions=["the bank has a cent more"]), _contradictions, id="money"
        ),
    ],
)
def test_single_defect_fails_the_run_and_is_counted_in_its_category(
    spoiled: Findings, count: Callable[[Account], list[str]]
) -> None:
    account = account_for(SENT, spoiled)
    assert not account.ok
    [item] = count(account)
    assert item in summary(account)
    others = {_lost, _duplicated, _early, _wrong_outcomes, _contradictions} - {count}
    assert all(other(account) == [] for other in others)
