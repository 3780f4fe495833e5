"""
The primary dies, hangs, turns read-only or loses a privilege while workers process orders.

Two real servers share one multi-host URL, and one process runs all workers. Every order is held once, no
message uses up a retry, and nothing needs an operator.
"""

import urllib.error
import urllib.request
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from holdfast.sandbox.ports import choose_ports
from infra.postgres.roles import grant_roles, role_name
from tests.crash.bank_at_edge import ExternalBank
from tests.crash.crash_places import ORDERS, FaultySite, assert_recovered, causes, diagnose, start_under_load
from tests.crash.crash_sites import open_site, prepare_database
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
def faulty_site(pair: PostgresPair, make_vhost: Callable[[], str], tmp_path: Path) -> Iterator[FaultySite]:
    name = fresh("holdfast").replace("-", "_")
    pair.primary.create_database(name)
    prepare_database(pair.primary.url(name))
    # Nothing is paid out here, and the bank is unavailable.
    bank = ExternalBank(tmp_path, "", url="http://127.0.0.1:9")
    with open_site(
        broker_url=make_vhost(),
        database_url=pair.url(name),
        bank=bank,
        folder=tmp_path / "site",
        sellers=False,
    ) as site:
        yield FaultySite(site)


def doctor_finds_the_primary(faulty_site: FaultySite) -> None:
    """Assert that `holdfast doctor` finds the writable server, and no problem with writing to it."""
    # A frozen host takes half of the time that `doctor` gives itself, and a busy machine may take the rest.
    for _ in range(3):
        found = diagnose(faulty_site)
        if not any(found[name]["detail"].startswith("no answer within") for name in ("database", "writes")):
            break
    assert found["database"]["ok"], found["database"]
    assert found["writes"]["ok"], found["writes"]


def test_failover_from_a_killed_primary_loses_no_order(faulty_site: FaultySite, pair: PostgresPair) -> None:
    child, before = start_under_load(faulty_site)
    pair.kill_primary()
    during = faulty_site.orders(ORDERS)
    found = diagnose(faulty_site)["database"]
    assert not found["ok"]
    assert all(str(member.port) in found["detail"] for member in (pair.primary, pair.standby)), found
    pair.promote()
    after = faulty_site.orders(ORDERS)
    assert_recovered(faulty_site, child, [*before, *during, *after])
    doctor_finds_the_primary(faulty_site)


@pytest.mark.release
def test_temporarily_read_only_primary_is_reported_as_an_outage(
    faulty_site: FaultySite, pair: PostgresPair, tmp_path: Path
) -> None:
    port = choose_ports(tmp_path / "ports.json", ["metrics"])["metrics"]
    child, before = start_under_load(faulty_site, metrics_port=str(port))
    wait_until(lambda: ask(port, "/readyz")[0] == 200, what="ready", log=faulty_site.site.read_log)
    with pair.read_only():
        during = faulty_site.orders(ORDERS)
        wait_until(lambda: ask(port, "/readyz")[0] == 503, what="not ready", log=faulty_site.site.read_log)
        wait_until(lambda: "25006" in ask(port, "/readyz")[1], what="it says why")
        wait_until(lambda: "holdfast_database_available 0.0" in ask(port, "/metrics")[1])
        assert ask(port, "/livez")[0] == 200, "starting it again would not help"
    after = faulty_site.orders(ORDERS)
    assert_recovered(faulty_site, child, [*before, *during, *after])
    assert "25006 ReadOnlySqlTransaction: the server is read-only" in causes(faulty_site)
    wait_until(lambda: ask(port, "/readyz")[0] == 200, what="ready again", log=faulty_site.site.read_log)


@pytest.mark.release
def test_switchover_with_the_old_primary_still_running_loses_no_order(
    faulty_site: FaultySite, pair: PostgresPair
) -> None:
    """
    Sessions on the old primary stay open, but every write fails as read-only (SQLSTATE 25006), so
    the workers must discard those sessions.
    """
    child, before = start_under_load(faulty_site)
    pair.switch_over()
    after = faulty_site.orders(ORDERS)
    assert_recovered(faulty_site, child, [*before, *after])
    doctor_finds_the_primary(faulty_site)


@pytest.mark.release
def test_workers_move_from_a_frozen_primary_to_the_promoted_standby(
    faulty_site: FaultySite, pair: PostgresPair
) -> None:
    """The primary is not fenced: its kernel still accepts connections, and it comes first in the URL."""
    child, before = start_under_load(faulty_site, **SHORT_STATEMENTS)
    frozen = pair.primary
    faulty_site.site.engine.dispose()
    pair.freeze(frozen)
    during = faulty_site.orders(ORDERS)
    try:
        found = diagnose(faulty_site)["database"]
        assert not found["ok"]
        pair.promote()
        after = faulty_site.orders(ORDERS)
        assert_recovered(faulty_site, child, [*before, *during, *after])
        doctor_finds_the_primary(faulty_site)
    finally:
        pair.thaw(frozen)


@pytest.mark.release
def test_temporarily_missing_table_privilege_loses_no_order(faulty_site: FaultySite) -> None:
    site = faulty_site.site
    child, before = begin_as_a_plain_user(faulty_site)
    wait_until(lambda: bool(site.logged("messages_postponed")), what="it waits", log=site.read_log)
    assert faulty_site.held(before) == 0
    found = diagnose(faulty_site)["rights"]
    assert found["ok"] is False
    assert found["detail"] == f"{role_name('escrow')}: INSERT on holds: missing"
    site.change(f"GRANT INSERT ON holds TO {role_name('escrow')}")
    assert_recovered(faulty_site, child, before)
    lacks = "42501 InsufficientPrivilege: this login lacks a required privilege"
    assert f"{lacks} (permission denied for table holds)" in causes(faulty_site)


def begin_as_a_plain_user(faulty_site: FaultySite) -> tuple[Child, list[str]]:
    """Have the workers log in as members of their groups, of which one lacks a right on `holds`."""
    site = faulty_site.site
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
    return child, faulty_site.orders(ORDERS)


def ask(port: int, path: str) -> tuple[int, str]:
    try:
        with urllib.request.urlopen(f"http://127.0.0.1:{port}{path}", timeout=10) as answer:
            return answer.status, answer.read().decode()
    except urllib.error.HTTPError as error:
        return error.code, error.read().decode()
