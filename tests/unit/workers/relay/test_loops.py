"""The relay's periodic tasks survive outages and report an unavailable database."""

import threading
from unittest.mock import Mock

import pytest
from prometheus_client import REGISTRY
from sqlalchemy.exc import OperationalError

from infra.rabbitmq.availability import Availability
from workers.relay import loops
from workers.runtime.errors import RoundFailed


@pytest.fixture(autouse=True)
def _no_pause(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(loops, "_AFTER_ERROR_SECONDS", 0.0)


def availability_in_each_round(outcomes: list[Exception | None]) -> list[bool]:
    """Run a loop with these outcomes. Return the availability in each round and at the end."""
    availability = Availability()
    stopping = threading.Event()
    seen: list[bool] = []

    def act() -> bool:
        outcome = outcomes[len(seen)]
        seen.append(availability.open)
        if len(seen) == len(outcomes):
            stopping.set()
        if outcome is not None:
            raise outcome
        return False

    loops.repeat("test", act, 0.0, stopping, availability)
    return [*seen, availability.open]


def database_error() -> Exception:
    return OperationalError("SELECT 1", {}, Exception("connection refused"))


def test_database_outage_marks_the_process_unready_until_it_answers() -> None:
    """A relay queries all the time, whereas a worker notices an outage only when a message arrives."""
    assert availability_in_each_round([None, database_error(), database_error(), None, None]) == [
        True,
        True,
        False,
        False,
        True,
        True,
    ]


def test_non_database_failure_leaves_the_process_ready() -> None:
    assert availability_in_each_round([ValueError("a mistake of ours"), None]) == [True, True, True]


def test_stopping_during_an_outage_clears_the_unavailable_state() -> None:
    assert availability_in_each_round([database_error()]) == [True, True]


@pytest.mark.parametrize(("head_seconds", "is_stopping"), [(0, False), (3600, True)])
def test_hash_chain_backlog_delays_neither_head_signing_nor_shutdown(
    monkeypatch: pytest.MonkeyPatch, head_seconds: int, *, is_stopping: bool
) -> None:
    process = Mock()
    process.settings.chain_head_seconds = head_seconds
    process.broker.stopping.is_set.return_value = is_stopping
    extend = Mock(side_effect=[True, True, False])
    sign = Mock()
    monkeypatch.setattr(loops, "extend_chain", extend)
    monkeypatch.setattr(loops, "sign_and_export_head", sign)
    assert loops.chain(process), "there is more"
    assert (extend.call_count, sign.call_count) == (1, 1)


def stalled_in_each_round(name: str, outcomes: list[Exception | None]) -> list[float | None]:
    stopping = threading.Event()
    seen = []

    def act() -> bool:
        seen.append(REGISTRY.get_sample_value("holdfast_relay_loop_stalled", {"loop": name}))
        if len(seen) > len(outcomes):
            stopping.set()
        elif outcome := outcomes[len(seen) - 1]:
            raise outcome
        return False

    loops.repeat(name, act, 0.0, stopping, None)
    return seen


def test_a_loop_is_stalled_from_a_failure_until_its_next_success() -> None:
    assert stalled_in_each_round("test", [ValueError(), None, RoundFailed(), None]) == [0, 1, 0, 1, 0]


def test_slow_iteration_marks_a_loop_as_stalled_except_for_the_replay_loop(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(loops, "_STALLED_SECONDS", 0.0)
    assert stalled_in_each_round("test", [None]) == [1, 1]
    assert stalled_in_each_round("replay", [None, ValueError()]) == [0, 0, 1]
