"""
Kill and restart the process at every failpoint: nothing is lost or done twice.

The places are read from the code: a new step has its deaths at once, and a test fails until a scenario visits
it. Each scenario is told for each of the places that every step has, and the process dies there in every
step on the way. CI has the runs with a death after a commit or outside of steps; `make test-long` has the
others. Several sites work side by side, because much of the time is waiting for protection periods.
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

from tests.crash.bank_at_edge import BankAtEdge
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
# After so long a place that is left gets another telling.
BY_ITSELF_SECONDS = 10
POINTS = read_named_points()
PAIRED = [case for scenario in SCENARIOS for case in paired_cases_of(scenario, POINTS.places_of_a_step)]
SEPARATE = [case for scenario in SCENARIOS for case in crash_cases_of(scenario, POINTS.places_of_a_step)]
CRASH_CASES = {case.name: case for case in (*PAIRED, *SEPARATE)}
CRASH_CASES |= {
    f"{variant.tell.__name__}: {case.name}": case
    for variant in VARIANTS
    for case in crash_cases_of(variant, POINTS.places_of_a_step)
}
# After a commit the work is done, but its message comes again and its follow-up is lost. A death before it is
# rolled back by code that all steps share.
COMMITTED = {f"{step}: committed" for step in POINTS.steps}
IN_CI = [case for case in PAIRED if not case.points.isdisjoint(POINTS.others)]
IN_CI += [case for case in SEPARATE if case.points & COMMITTED.difference(*(run.points for run in IN_CI))]


def test_every_step_and_every_point_has_a_name_of_its_own() -> None:
    assert POINTS.nameless == [], "begin() and failpoint() need a literal name, or no test can find the place"
    assert sorted(POINTS.steps) == sorted(set(POINTS.steps))
    assert sorted(POINTS.others) == sorted(set(POINTS.others))
    assert set(POINTS.places_of_a_step) == {"before begin", "before commit", "committed", "followed up"}


@pytest.mark.parametrize("cases", [PAIRED, SEPARATE], ids=["paired", "separate"])
def test_every_point_of_the_code_is_visited_once_and_no_point_is_imagined(cases) -> None:
    assert Counter(point for case in cases for point in case.points) == Counter(POINTS.all)


def test_ci_has_a_death_after_every_commit_outside_of_steps_and_at_every_place_of_some_steps() -> None:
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
        """Let the process die at each of the tale's places while its scenario is told."""
        free = self._free[crash_case.scenario.day_seconds]
        try:
            site = free.get_nowait()
        except Empty:
            site = self._open_one(crash_case.scenario.day_seconds)
        left = set(crash_case.points)
        while left:
            _tell_once(site, crash_case.scenario, left)
        free.put(site)


def _tell_once(site: Site, scenario: Scenario, left: set[str]) -> None:
    """
    Tell a scenario and take the places of its deaths out of `left`; one at least, or it fails.

    A death in one thread can end another between two places, and the work then goes a way that leads past
    the second: a transfer that is settled when it is sent again is never asked for. Such a place is left.
    """
    before = len(left)
    dying: list[Future[None]] = []
    unchecked: set[str] = set()
    try:
        scenario.tell(site, lambda *run: dying.append(site.start_to_die(left, *run)))
        [died] = dying
        if not died.done():
            # To some places it comes by itself, however little there is to do.
            wait(dying, timeout=BY_ITSELF_SECONDS if len(left) < before else None)
            # A death during the last look does not count: nobody would see what comes of it.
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
    """Tell all that were asked for; each test says how its own has ended."""
    folder = tmp_path_factory.mktemp("crash")
    asked = [
        item.callspec.params["name"]
        for item in request.session.items
        if isinstance(item, pytest.Function) and item.path == request.path and "runs" in item.fixturenames
    ]
    with ExitStack() as leaving:
        bank = BankAtEdge(folder, make_vhost())
        leaving.callback(bank.stop)
        bank.start()

        one_at_a_time = threading.Lock()

        def open_one(day_seconds: int) -> Site:
            # Neither a template database nor the broker's own console takes two at once.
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
