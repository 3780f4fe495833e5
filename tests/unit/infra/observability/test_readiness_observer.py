"""A readiness request never blocks on the checks behind it."""

import threading
import time

import pytest

from infra.observability.health import PATIENCE_SECONDS, Observer, first_problem


class Clock:
    now = 100.0

    def __call__(self) -> float:
        return self.now


@pytest.mark.system
def test_hanging_check_is_reported_after_a_timeout_without_blocking_requests() -> None:
    clock = Clock()
    hanging = threading.Event()
    released = threading.Event()

    def check() -> str | None:
        hanging.set()
        released.wait(30)
        return None

    observer = Observer("the database", check, clock=clock)
    thread = threading.Thread(target=observer.check_once)
    thread.start()
    assert hanging.wait(10)
    began = time.monotonic()
    assert observer.problem == "the database has not been checked yet"
    clock.now += PATIENCE_SECONDS + 7
    assert observer.problem == "the database has not answered for 12 s"
    assert time.monotonic() - began < 1
    released.set()
    thread.join(10)
    assert observer.problem is None


def test_exception_of_a_check_is_reported_until_the_next_check() -> None:
    answers: list[str | None] = ["the database is read-only", None]

    def check() -> str | None:
        if not answers:
            raise OSError("gone")
        return answers.pop(0)

    observer = Observer("the database", check)
    observer.check_once()
    assert observer.problem == "the database is read-only"
    observer.check_once()
    assert observer.problem is None
    observer.check_once()
    assert observer.problem == "the database cannot be checked (OSError)"


def test_only_the_first_problem_is_reported() -> None:
    assert first_problem([lambda: None, lambda: "the cause", lambda: "what follows"]) == "the cause"
    assert first_problem([lambda: None]) is None
