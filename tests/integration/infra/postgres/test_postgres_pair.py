"""The primary and standby helper used by the failover tests behaves as documented."""

from collections.abc import Iterator

import psycopg
import pytest
from psycopg import errors

from holdfast.sandbox.ports import LOOPBACK
from tests.workflow_support.postgres_pair import Member, PostgresPair

pytestmark = pytest.mark.release


@pytest.fixture(scope="module")
def pair(tmp_path_factory: pytest.TempPathFactory) -> Iterator[PostgresPair]:
    with PostgresPair(tmp_path_factory.mktemp("pair")).running() as pair:
        pair.primary.run("CREATE TABLE kept (number integer)")
        yield pair


def count_rows(member: Member) -> int:
    return int(member.run("SELECT count(*) FROM kept"))


def insert_row(pair: PostgresPair) -> None:
    """Write through the multi-host URL, which selects the writable server."""
    with psycopg.connect(pair.url("postgres"), connect_timeout=5) as connection:
        connection.execute("INSERT INTO kept VALUES (1)")


def test_read_only_mode_applies_to_open_sessions(pair: PostgresPair) -> None:
    with psycopg.connect(pair.primary.url("postgres"), autocommit=True) as session:
        session.execute("INSERT INTO kept VALUES (1)")
        with pair.read_only(), pytest.raises(errors.ReadOnlySqlTransaction):
            session.execute("INSERT INTO kept VALUES (1)")
        session.execute("INSERT INTO kept VALUES (1)")


def test_disconnected_or_paused_standby_lags_and_then_catches_up(pair: PostgresPair) -> None:
    pair.wait_until_caught_up()
    before = count_rows(pair.standby)
    pair.cut_off_standby()
    insert_row(pair)
    assert count_rows(pair.primary) == before + 1
    assert count_rows(pair.standby) == before
    pair.reconnect_standby()
    pair.wait_until_caught_up()
    pair.pause_replay()
    insert_row(pair)
    assert count_rows(pair.standby) == before + 1
    pair.resume_replay()
    pair.wait_until_caught_up()
    assert count_rows(pair.standby) == before + 2


def test_connection_to_a_frozen_server_times_out(pair: PostgresPair) -> None:
    pair.freeze(pair.primary)
    try:
        with pytest.raises(errors.ConnectionTimeout):
            psycopg.connect(
                f"{pair.primary.url('postgres')}?connect_timeout=2&host={LOOPBACK}&port={pair.primary.port}"
            )
    finally:
        pair.thaw(pair.primary)
    insert_row(pair)


def test_after_each_kind_of_failover_writes_go_to_the_promoted_server(pair: PostgresPair) -> None:
    first = pair.primary
    second = pair.standby
    pair.make_synchronous()
    count = count_rows(pair.primary)
    pair.switch_over()
    assert pair.primary is second, "they have changed places"
    insert_row(pair)
    assert count_rows(second) == count + 1
    assert count_rows(first) == count
    assert second.timeline > first.timeline
    pair.demote(first)
    assert first.is_standby, "and still not the new primary's: it has gone on by a checkpoint"
    pair.rebuild_standby()
    assert first.is_standby
    assert count_rows(first) == count + 1
    pair.fail_over()
    assert pair.primary is first
    insert_row(pair)
    assert count_rows(first) == count + 2
