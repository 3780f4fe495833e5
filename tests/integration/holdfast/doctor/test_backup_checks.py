"""`doctor` and the gauges follow a real server's archiver and backup jobs, under their own roles."""

import re
import shutil
from pathlib import Path

import psycopg
import pytest
from sqlalchemy import text

from holdfast.doctor.backups import check_backups, diagnose_backup
from holdfast.doctor.diagnosis import merge_by_name
from holdfast.monitoring.backups import find_expected_backups
from holdfast.monitoring.gauges import read_gauges
from infra.postgres.migrate import migrate
from infra.postgres.roles import grant_roles, role_name
from infra.settings import read_schema
from tests.workflow_support.child_processes import wait_until
from tests.workflow_support.harness import database_engine
from tests.workflow_support.postgres_pair import Member

PAGE = Path(__file__).parents[4] / "docs/operate/monitoring.md"
SEGMENT = 16 << 20
FAILS = "holdfast_wal_archiving_fails"
WAITING = "holdfast_wal_unarchived_bytes"


class Server(Member):
    def url_as(self, role):
        return self.url_of(f"a_{role}", "secret", "postgres")

    def configure(self, **settings):
        """Append to the configuration file, reload, and wait until new sessions see it."""
        named = {name.replace("__", "."): str(value) for name, value in settings.items()}
        with (self._data / "postgresql.conf").open("a") as file:
            file.writelines(f"{name} = '{value}'\n" for name, value in named.items())
        self.run("SELECT pg_reload_conf()")
        for name, value in named.items():
            query = f"SELECT current_setting('{name}', true) = '{value}'"
            wait_until(lambda query=query: self.run(query), f"{name} is set")

    def complete_segments(self, count):
        for _ in range(count):
            self.run("SELECT pg_logical_emit_message(true, 'test', '')", "SELECT pg_switch_wal()")

    def count_waiting(self):
        return self.run("SELECT count(*) FROM pg_ls_archive_statusdir() WHERE name LIKE '%.ready'")

    def catch_up(self):
        self.configure(archive_command="true")
        self.complete_segments(1)
        wait_until(lambda: (self.count_waiting(), self.gauges()[FAILS]) == (0, 0), "all WAL is archived")

    def record_backup(self, kind):
        """Run the statement that the manual gives to backup jobs."""
        [statement] = re.findall(r'"(INSERT INTO public.sweep_marks[^"]+)"', PAGE.read_text())
        self.run(statement.replace("public", read_schema()).replace("backup database", f"backup {kind}"))

    def gauges(self):
        with database_engine(self.url_as("viewer")) as engine, engine.connect() as connection:
            return {
                " ".join((sample.name, *sample.labels.values())): sample.value
                for family in read_gauges(connection)
                for sample in family.samples
            }

    def examine(self):
        with database_engine(self.url_as("operator")) as engine, engine.connect() as connection:
            return {finding.name: finding for finding in merge_by_name(check_backups(connection, None))}

    def examine_later(self):
        """Return the results for backups once the hour after the server's start is over."""
        with database_engine(self.url_as("operator")) as engine, engine.connect() as connection:
            return [
                diagnose_backup(backup, has_just_started=False)
                for backup in find_expected_backups(connection)
            ]


@pytest.fixture(scope="module")
def archiving(tmp_path_factory):
    server = Server(tmp_path_factory.mktemp("archiving"), settings={"archive_mode": "on", "fsync": "off"})
    try:
        server.start()
        server.wait_until_ready()
        migrate(server.url("postgres"))
        with database_engine(server.url("postgres")) as engine, engine.begin() as connection:
            grant_roles(connection)
        for role in ("viewer", "operator"):
            server.ensure_login(f"a_{role}", "secret", member_of=role_name(role))
        yield server
    finally:
        server.stop()
        shutil.rmtree(server.folder, ignore_errors=True)


@pytest.fixture
def server(archiving):
    archiving.configure(holdfast__database_backup_hours=0, holdfast__files_backup_hours=0)
    archiving.run(f"DELETE FROM {read_schema()}.sweep_marks")
    archiving.catch_up()
    return archiving


def test_archiver_failure_is_reported_with_its_backlog_until_it_recovers(server):
    server.configure(archive_command="false")
    server.complete_segments(3)
    wait_until(lambda: server.gauges()[FAILS], "the failure is counted")
    assert server.gauges()[WAITING] == server.count_waiting() * SEGMENT == 3 * SEGMENT
    assert server.examine()["archiving"].level == "warning", "it may be backed up in another way"
    server.configure(holdfast__database_backup_hours=26)
    failing = server.examine()["archiving"]
    assert (failing.level, failing.detail) == ("error", "WAL archiving fails: 48 MiB of WAL is in no backup")

    server.catch_up()
    assert server.run("SELECT failed_count FROM pg_stat_archiver") > 0
    assert (server.gauges()[WAITING], server.examine()["archiving"].level) == (0, "ok")


def test_hanging_archive_command_shows_as_a_backlog(server):
    gate = server._data / "gate"
    server.configure(archive_command="until test -e gate; do sleep 0.05; done")
    try:
        server.complete_segments(2)
        gauges = server.gauges()
        assert (gauges[FAILS], gauges[WAITING]) == (0, 2 * SEGMENT)
        assert server.examine()["archiving"].level == "ok", "not after only a moment"
    finally:
        gate.touch()


def test_archive_mode_without_a_command_is_a_failure(server):
    server.configure(archive_command="")
    assert server.gauges()[FAILS] == 1


@pytest.mark.release
def test_backup_history_file_does_not_count_as_a_backlog(server):
    with psycopg.connect(server.url("postgres"), autocommit=True) as connection:
        is_old = connection.info.server_version < 150_000
        connection.execute(
            "SELECT pg_start_backup('b', true, false)" if is_old else "SELECT pg_backup_start('b', true)"
        )
        server.complete_segments(3)
        connection.execute("SELECT pg_stop_backup(false)" if is_old else "SELECT pg_backup_stop()")
    wait_until(lambda: not server.gauges().get(WAITING), "nothing waits")
    # Whether it is archived before or after the backup's last segment is a race.
    name = server.run("SELECT name FROM pg_ls_waldir() WHERE name LIKE '%.backup'")
    (server._data / "pg_wal/archive_status" / f"{name}.done").rename(
        server._data / "pg_wal/archive_status" / f"{name}.ready"
    )
    server.run("SELECT pg_reload_conf()")
    wait_until(lambda: server.run("SELECT last_archived_wal FROM pg_stat_archiver") == name, "it is last")
    assert not server.gauges().get(WAITING)


def test_missing_wal_function_privilege_omits_only_the_backlog_gauge(server):
    server.run("REVOKE EXECUTE ON FUNCTION pg_current_wal_lsn FROM PUBLIC")
    try:
        gauges = server.gauges()
        found = server.examine()
    finally:
        server.run("GRANT EXECUTE ON FUNCTION pg_current_wal_lsn TO PUBLIC")
    assert (gauges[FAILS], gauges.get(WAITING), found["archiving"].level) == (0, None, "ok")


def test_backup_check_reports_missing_recent_overdue_and_unexpected_backups(server):
    server.configure(holdfast__database_backup_hours=26, holdfast__files_backup_hours=0.5)
    assert server.examine()["backups"].level == "warning", "the server has only just started"
    assert [(finding.level, finding.detail) for finding in server.examine_later()] == [
        ("error", "database: none was ever recorded"),
        ("error", "files: none was ever recorded"),
    ]
    assert {name: value for name, value in server.gauges().items() if "backup" in name} == {
        "holdfast_backup_max_age_seconds database": 93_600,
        "holdfast_backup_max_age_seconds files": 1_800,
    }

    for kind in ("database", "files"):
        server.record_backup(kind)
    assert server.examine()["backups"].level == "ok"
    server.run(f"UPDATE {read_schema()}.sweep_marks SET settled_until = now() - interval '2 hours'")
    assert [(finding.level, finding.detail) for finding in server.examine_later()] == [
        ("ok", "database: 2.0 hours old"),
        ("error", "files: 2.0 hours old, and the limit is 0.5"),
    ]
    assert 7_200 <= server.gauges()["holdfast_backup_age_seconds files"] < 7_500
    server.record_backup("files")
    assert server.examine()["backups"].level == "ok"

    server.run(f"UPDATE {read_schema()}.sweep_marks SET settled_until = now() - interval '1 year'")
    server.configure(holdfast__database_backup_hours=0, holdfast__files_backup_hours="")
    assert server.examine()["backups"].level == "ok"
    assert [name for name in server.gauges() if "backup" in name] == []


def test_mistyped_backup_age_limit_is_an_error_and_keeps_alerting(server):
    server.record_backup("database")
    server.configure(holdfast__database_backup_hours="26h")
    found = server.examine()["backups"]
    gauges = server.gauges()
    assert found.ok is False
    assert found.detail == "`holdfast.database_backup_hours` is not a number of hours"
    assert gauges["holdfast_backup_age_seconds database"] > gauges["holdfast_backup_max_age_seconds database"]


@pytest.mark.release
def test_standby_that_inherits_the_primarys_backup_settings_reports_no_backup_problem(server, tmp_path):
    server.configure(holdfast__database_backup_hours=26)
    standby = Server(tmp_path / "standby", settings={"archive_mode": "on", "archive_command": ""})
    try:
        standby.set_up_as_standby_of(server)
        standby.start()
        standby.wait_until_ready()
        assert [finding.level for finding in standby.examine().values()] == ["ok"]
    finally:
        standby.stop()
        shutil.rmtree(standby.folder, ignore_errors=True)


def test_disabled_archiving_is_a_warning_only_if_backups_are_expected(engine):
    with engine.connect() as connection:
        assert [finding.level for finding in check_backups(connection, None)] == ["ok", "ok"]
        connection.execute(text("SET LOCAL holdfast.database_backup_hours = 26"))
        archiving, _ = check_backups(connection, None)
    assert (archiving.level, archiving.detail) == ("warning", "`archive_mode` is off")
