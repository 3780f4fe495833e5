"""
Kill and restart the process at every failpoint: nothing is lost or done twice.

The failpoints are read from the source, so a test fails until a scenario visits each new step. A scenario
runs once for each failpoint that all steps share, and the process crashes there in every step on the way. CI
has the runs that crash after a commit or outside steps; `make test-long` has the others. Several sites run in
parallel, because much of the time is spent waiting for protection periods.
"""

import threading
from collections import Counter, defaultdict
from collections.abc import Callable, Iterator, Mapping
from concurrent.futures import Future, ThreadPoolExecutor, wait
from contextlib import ExitStack
from pathlib import Path
from queue import Empty, SimpleQueue
from typing import Any

import pytest

from tests.crash.bank_at_edge import ExternalBank
from tests.crash.crash_scenarios import (
    SCENARIOS,
    VARIANTS,
    CrashCase,
    Scenario,
    crash_cases_of,
    paired_cases_of,
)
from tests.crash.crash_sites import Site, open_site
from tests.crash.named_points import read_named_points

SITES = 4
# The scenario is played again if a failpoint is not reached within this time.
BY_ITSELF_SECONDS = 10
POINTS = read_named_points()
PAIRED = [case for scenario in SCENARIOS for case in paired_cases_of(scenario, POINTS.places_of_a_step)]
SEPARATE = [case for scenario in SCENARIOS for case in crash_cases_of(scenario, POINTS.places_of_a_step)]
CRASH_CASES = {case.name: case for case in (*PAIRED, *SEPARATE)}
CRASH_CASES |= {
    f"{variant.play.__name__}: {case.name}": case
    for variant in VARIANTS
    for case in crash_cases_of(variant, POINTS.places_of_a_step)
}
# After a commit the work is done, but its message comes again and its follow-up is lost. A death before it is
# rolled back by code that all steps share.
COMMITTED = {f"{step}: committed" for step in POINTS.steps}
IN_CI = [case for case in PAIRED if not case.points.isdisjoint(POINTS.others)]
IN_CI += [case for case in SEPARATE if case.points & COMMITTED.difference(*(run.points for run in IN_CI))]


def test_every_step_and_failpoint_has_a_unique_literal_name() -> None:
    assert POINTS.nameless == [], "begin() and failpoint() need a literal name, or no test can find the place"
    assert sorted(POINTS.steps) == sorted(set(POINTS.steps))
    assert sorted(POINTS.others) == sorted(set(POINTS.others))
    assert set(POINTS.places_of_a_step) == {"before begin", "before commit", "committed", "followed up"}


@pytest.mark.parametrize("cases", [PAIRED, SEPARATE], ids=["paired", "separate"])
def test_crash_cases_cover_each_failpoint_in_the_source_exactly_once(cases) -> None:
    assert Counter(point for case in cases for point in case.points) == Counter(POINTS.all)


def test_ci_crashes_after_every_commit_and_at_every_failpoint_outside_steps() -> None:
    points = {point for case in IN_CI for point in case.points}
    assert points >= COMMITTED | set(POINTS.others)
    for step in ("release_hold", "send_transfer"):
        assert points >= {f"{step}: {place}" for place in POINTS.places_of_a_step}


class Sites:
    """Hands out sites, opening one where none is free; one on which a test failed is not used again."""

    def __init__(self, open_one: Callable[[int], Site]) -> None:
        self._open_one = open_one
        # By the length of their days, which nobody can change.
        self._free: defaultdict[int, SimpleQueue[Site]] = defaultdict(SimpleQueue)

    def crash(self, crash_case: CrashCase) -> None:
        """Play the case's scenario until the process has crashed at each of its failpoints."""
        free = self._free[crash_case.scenario.day_seconds]
        try:
            site = free.get_nowait()
        except Empty:
            site = self._open_one(crash_case.scenario.day_seconds)
        left = set(crash_case.points)
        while left:
            _play_once(site, crash_case.scenario, left)
        free.put(site)


def _play_once(site: Site, scenario: Scenario, left: set[str]) -> None:
    """
    Play a scenario and remove the failpoints that it reached from `left`; fail if it reached none.

    A crash in one thread can interrupt another between two failpoints, and the recovery may then bypass the
    second: a transfer that is settled when it is resent is never queried. Such a failpoint stays in `left`.
    """
    before = len(left)
    dying: list[Future[None]] = []
    unchecked: set[str] = set()
    try:
        scenario.play(site, lambda *run: dying.append(site.start_to_die(left, *run)))
        [died] = dying
        if not died.done():
            # Even an idle process reaches some failpoints.
            wait(dying, timeout=BY_ITSELF_SECONDS if len(left) < before else None)
            # A crash during the final check does not count, because nothing would verify its outcome.
            unchecked = set(left)
            site.wait_until_idle()
    finally:
        site.kill()
        # It may have been started again at this moment.
        while wait(dying, timeout=0.1).not_done:
            site.kill()
    died.result()
    left |= unchecked
    assert len(left) < before, f"it never came to {sorted(left)}"


@pytest.fixture(scope="module")
def runs(
    request: pytest.FixtureRequest,
    make_vhost: Callable[[], str],
    databases: Any,
    migrated_template: str,
    tmp_path_factory: pytest.TempPathFactory,
) -> Iterator[Mapping[str, Future[None]]]:
    """Run all selected crash cases in parallel; each test then reports the result of its own."""
    folder = tmp_path_factory.mktemp("crash")
    asked = [
        item.callspec.params["name"]
        for item in request.session.items
        if isinstance(item, pytest.Function) and item.path == request.path and "runs" in item.fixturenames
    ]
    with ExitStack() as leaving:
        bank = ExternalBank(folder, make_vhost())
        leaving.callback(bank.stop)
        bank.start()

        one_at_a_time = threading.Lock()

        def open_one(day_seconds: int) -> Site:
            # Neither copying a template database nor the broker's CLI works concurrently.
            with one_at_a_time:
                broker_url = make_vhost()
                database = databases.create(template=migrated_template)
                leaving.callback(databases.drop, database)
            return leaving.enter_context(
                open_site(
                    broker_url=broker_url,
                    database_url=databases.url(database),
                    bank=bank,
                    folder=Path(folder, database),
                    day_seconds=day_seconds,
                )
            )

        pool = ThreadPoolExecutor(SITES, "site")
        leaving.callback(pool.shutdown, cancel_futures=True)
        sites = Sites(open_one)
        emitted = {name: pool.submit(sites.crash, CRASH_CASES[name]) for name in asked}
        # Between two tests pytest takes a variable out of the environment, which these threads read.
        wait(emitted.values(), timeout=1500)
        yield emitted


@pytest.mark.parametrize(
    "name",
    [
        pytest.param(name, marks=() if case in IN_CI else pytest.mark.release)
        for name, case in CRASH_CASES.items()
    ],
    ids=str,
)
@pytest.mark.timeout(1800)
def test_a_crash_loses_nothing_and_repeats_nothing(runs: Mapping[str, Future[None]], name: str) -> None:
    runs[name].result()
