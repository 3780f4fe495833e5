"""
The primary dies, hangs, turns read-only or loses a right while workers work and orders come in.

Two real servers, whose URL names both; a process with all workers. Every order is held once, no attempt is
counted against any, and nothing waits for people.
"""

import urllib.error
import urllib.request
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from holdfast.sandbox.ports import choose_ports
from infra.postgres.migrate import migrate
from infra.postgres.roles import grant_roles, role_name
from tests.crash.bank_at_edge import BankAtEdge
from tests.crash.crash_places import ORDERS, Place, begin, causes, diagnose, end
from tests.crash.crash_sites import open_site
from tests.workflow_support.child_processes import Child, wait_until
from tests.workflow_support.outsider import fresh
from tests.workflow_support.postgres_pair import PostgresPair

# A statement's deadline is ten seconds more, on our side.
SHORT_STATEMENTS = {"statement_timeout_ms": "2000", "lock_timeout_ms": "1000"}

# Starting servers is most of it.
pytestmark = pytest.mark.timeout(900)


@pytest.fixture(scope="module")
def started_pair(tmp_path_factory: pytest.TempPathFactory) -> Iterator[PostgresPair]:
    with PostgresPair(tmp_path_factory.mktemp("pair")).running() as pair:
        yield pair


@pytest.fixture
def pair(started_pair: PostgresPair) -> PostgresPair:
    """A primary, and a standby whose confirmation each commit waits for."""
    if not started_pair.standby.is_running or not started_pair.standby.is_standby:
        started_pair.rebuild_standby()
    started_pair.make_synchronous()
    return started_pair


@pytest.fixture
def place(pair: PostgresPair, make_vhost: Callable[[], str], tmp_path: Path) -> Iterator[Place]:
    name = fresh("holdfast").replace("-", "_")
    pair.primary.create_database(name)
    migrate(pair.primary.url(name))
    # Nothing is paid out here, and the bank is away.
    bank = BankAtEdge(tmp_path, "", url="http://127.0.0.1:9")
    with open_site(
        broker_url=make_vhost(),
        database_url=pair.url(name),
        bank=bank,
        folder=tmp_path / "site",
        sellers=False,
    ) as site:
        yield Place(site)


def doctor_finds_the_primary(place: Place) -> None:
    """`holdfast doctor` finds the server that takes writes, and nothing wrong with writing there."""
    # A frozen host takes half of the time that `doctor` gives itself, and a busy machine may take the rest.
    for _ in range(3):
        found = diagnose(place)
        if not any(found[name]["detail"].startswith("no answer within") for name in ("database", "writes")):
            break
    assert found["database"]["ok"], found["database"]
    assert found["writes"]["ok"], found["writes"]


def test_a_primary_that_is_killed_costs_no_order_when_its_standby_is_promoted(
    place: Place, pair: PostgresPair
) -> None:
    child, before = begin(place)
    pair.kill_primary()
    during = place.orders(ORDERS)
    found = diagnose(place)["database"]
    assert not found["ok"]
    assert all(str(member.port) in found["detail"] for member in (pair.primary, pair.standby)), found
    pair.promote()
    after = place.orders(ORDERS)
    end(place, child, [*before, *during, *after])
    doctor_finds_the_primary(place)


@pytest.mark.release
def test_temporarily_read_only_primary_is_reported_as_an_outage(
    place: Place, pair: PostgresPair, tmp_path: Path
) -> None:
    port = choose_ports(tmp_path / "ports.json", ["metrics"])["metrics"]
    child, before = begin(place, metrics_port=str(port))
    wait_until(lambda: ask(port, "/readyz")[0] == 200, what="ready", log=place.site.read_log)
    with pair.read_only():
        during = place.orders(ORDERS)
        wait_until(lambda: ask(port, "/readyz")[0] == 503, what="not ready", log=place.site.read_log)
        wait_until(lambda: "25006" in ask(port, "/readyz")[1], what="it says why")
        wait_until(lambda: "holdfast_database_available 0.0" in ask(port, "/metrics")[1])
        assert ask(port, "/livez")[0] == 200, "starting it again would not help"
    after = place.orders(ORDERS)
    end(place, child, [*before, *during, *after])
    assert "25006 ReadOnlySqlTransaction: the server is read-only" in causes(place)
    wait_until(lambda: ask(port, "/readyz")[0] == 200, what="ready again", log=place.site.read_log)


@pytest.mark.release
def test_a_switch_over_whose_old_primary_stays_up_costs_no_order(place: Place, pair: PostgresPair) -> None:
    """Its sessions go on, and say 25006 to every write for ever: they must not be used again."""
    child, before = begin(place)
    pair.switch_over()
    after = place.orders(ORDERS)
    end(place, child, [*before, *after])
    doctor_finds_the_primary(place)


@pytest.mark.release
def test_a_primary_that_is_frozen_is_left_for_the_promoted_standby(place: Place, pair: PostgresPair) -> None:
    """Nobody fences it: its kernel takes connections and bytes, and it comes first in the URL."""
    child, before = begin(place, **SHORT_STATEMENTS)
    frozen = pair.primary
    place.site.engine.dispose()
    pair.freeze(frozen)
    during = place.orders(ORDERS)
    try:
        found = diagnose(place)["database"]
        assert not found["ok"]
        pair.promote()
        after = place.orders(ORDERS)
        end(place, child, [*before, *during, *after])
        doctor_finds_the_primary(place)
    finally:
        pair.thaw(frozen)


@pytest.mark.release
def test_a_right_that_is_missing_on_one_table_for_a_while_costs_no_order(place: Place) -> None:
    site = place.site
    child, before = begin_as_a_plain_user(place)
    wait_until(lambda: bool(site.logged("messages_postponed")), what="it waits", log=site.read_log)
    assert place.held(before) == 0
    found = diagnose(place)["rights"]
    assert found["ok"] is False
    assert found["detail"] == f"{role_name('escrow')}: INSERT on holds: missing"
    site.change(f"GRANT INSERT ON holds TO {role_name('escrow')}")
    end(place, child, before)
    lacks = "42501 InsufficientPrivilege: this login lacks a required privilege"
    assert f"{lacks} (permission denied for table holds)" in causes(place)


def begin_as_a_plain_user(place: Place) -> tuple[Child, list[str]]:
    """Have the workers log in as members of their groups, of which one lacks a right on `holds`."""
    site = place.site
    site.change("""
        DO $$ BEGIN CREATE ROLE plain LOGIN PASSWORD 'of-a-test';
        EXCEPTION WHEN duplicate_object THEN NULL; END $$
    """)
    with site.engine.begin() as connection:
        grant_roles(connection)
    site.change(f"GRANT {', '.join(map(role_name, ('payment', 'escrow', 'payout', 'relay')))} TO plain")
    site.change(f"REVOKE INSERT ON holds FROM {role_name('escrow')}")
    url = site.environment["HOLDFAST_DATABASE_URL"]
    site.environment["HOLDFAST_DATABASE_URL"] = f"postgresql://plain:of-a-test@{url.rpartition('@')[2]}"
    child = site.start()
    site.wait_until_ready()
    return child, place.orders(ORDERS)


def ask(port: int, path: str) -> tuple[int, str]:
    try:
        with urllib.request.urlopen(f"http://127.0.0.1:{port}{path}", timeout=10) as answer:
            return answer.status, answer.read().decode()
    except urllib.error.HTTPError as error:
        return error.code, error.read().decode()
