"""`holdfast doctor` reports each server fault within 15 s and still runs all other checks."""

import os
import time
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit
from uuid import uuid4

import psycopg
import pytest
from pika.adapters.thread_safe_connection import Channel
from pika.exceptions import ChannelClosedByBroker
from sqlalchemy import Engine, text

from bench.proxy import Route, running_proxy
from holdfast.doctor.bank import check_bank
from holdfast.doctor.environment import check_settings
from holdfast.doctor.shops import check_shops
from holdfast.sandbox.rabbitmq import PrivateRabbitMQ
from infra.messaging.queue_progress import store_lease
from infra.postgres.engine import read_now
from infra.postgres.roles import role_name
from infra.settings import read_schema
from tests.integration.command_support.broker_access import channel
from tests.integration.command_support.command_runs import Holdfast
from tests.workflow_support.broken_servers import (
    dead_synchronous_standby,
    disk_alarm,
    memory_alarm,
    no_connection_left,
    read_only_database,
    stopped_broker,
)
from tests.workflow_support.child_processes import wait_until
from tests.workflow_support.events import fresh
from tests.workflow_support.frozen_link import FrozenLink
from tests.workflow_support.harness import Harness
from tests.workflow_support.plain_shops import PLAIN
from workers.ordering.store import DeferredCommand, insert_deferred_commands

WITHIN_SECONDS = 15.0
# The checks that every run reports, whatever is broken.
ALWAYS = {"settings", "database", "broker", "topology", "bank"}
DATABASE_CHECKS = {
    "writes",
    "clock",
    "schema",
    "day length",
    "own keys",
    "rights",
    "quarantine",
    "progress",
    "archiving",
    "backups",
}

Checks = dict[str, dict[str, Any]]


@pytest.fixture
def cli(cli: Holdfast) -> Holdfast:
    assert cli("topology", "apply").exit_code == 0
    return cli


@pytest.fixture
def broker(test_servers: Any) -> PrivateRabbitMQ:
    assert test_servers.rabbitmq is not None, "run this without HOLDFAST_BROKER_URL"
    private: PrivateRabbitMQ = test_servers.rabbitmq
    return private


@pytest.fixture(params=["AMQP alone", "the management API, too"])
def monitored_broker(
    request: pytest.FixtureRequest, broker: PrivateRabbitMQ, monkeypatch: pytest.MonkeyPatch
) -> PrivateRabbitMQ:
    """The broker, with and without a URL of its management API."""
    if request.param != "AMQP alone":
        monkeypatch.setenv("HOLDFAST_BROKER_MANAGEMENT_URL", str(broker.management_url))
    return broker


def examine(holdfast: Holdfast) -> Checks:
    """Run `holdfast doctor`; check that it finishes in time and that every failed check has a remedy."""
    began = time.monotonic()
    ran = holdfast("doctor", "--json")
    assert time.monotonic() - began < WITHIN_SECONDS
    assert ran.exit_code == 1, "there are no workers here"
    checks: Checks = {check["name"]: check for check in ran.json["checks"]}
    assert all(check["remedy"] for check in checks.values() if not check["ok"])
    assert checks.keys() >= ALWAYS
    assert len(checks) == len(ran.json["checks"])
    return checks


def test_write_access_is_probed_by_a_rolled_back_write(cli: Holdfast, engine: Engine) -> None:
    with engine.connect() as connection:
        before = connection.execute(text("SELECT count(*) FROM operator_actions")).scalar_one()
    checks = examine(cli)
    assert checks["writes"]["ok"], checks["writes"]
    assert checks["broker alarms"]["ok"], checks["broker alarms"]
    assert checks["shops"]["ok"], checks["shops"]
    assert "bank-events, escrow, payment" in checks["workers"]["remedy"]
    with engine.connect() as connection:
        assert connection.execute(text("SELECT count(*) FROM operator_actions")).scalar_one() == before


def test_stuck_deferred_command_is_reported_with_the_awaited_queue_and_consumer(
    cli: Holdfast, engine: Engine, broker_url: str
) -> None:
    assert examine(cli)["deferred work"]["level"] == "ok"
    with engine.begin() as connection:
        deferred = DeferredCommand(
            queue="escrow.release",
            command="release_hold",
            ids=[uuid4()],
            awaits=["payment.bank"],
            since=read_now(connection),
        )
        insert_deferred_commands(connection, [deferred])
        connection.execute(text("UPDATE deferred_commands SET deferred_at = now() - interval '400 seconds'"))
        store_lease(connection, "payment.bank", uuid4())
    try:
        missing = examine(cli)["deferred work"]
        with channel(broker_url) as hung:
            hung.consume("payment.bank")
            silent = examine(cli)["deferred work"]
    finally:
        with engine.begin() as connection:
            connection.execute(text("TRUNCATE deferred_commands, consumer_leases"))
    assert not missing["ok"]
    assert "payment.bank, which has 0 ready messages and 0 consumers" in missing["detail"]
    assert "start the worker bank-events" in missing["remedy"]
    assert f"bank-events process {os.getpid()} on" in silent["detail"]


def test_read_only_database_is_reported(cli: Holdfast, database_url: str) -> None:
    with read_only_database(database_url):
        checks = examine(cli)
    assert "read-only" in checks["writes"]["detail"]
    assert "demoted" in checks["writes"]["remedy"]
    assert checks["database"]["ok"]
    assert checks.keys() >= DATABASE_CHECKS


@pytest.fixture
def full_disk(database_url: str, test_servers: Any) -> Iterator[None]:
    """Put the table that an operator's login writes on a full disk, where it can be read but not extended."""
    with psycopg.connect(database_url, autocommit=True) as connection:
        # Empty and new: no page of it is in the server's memory, which would be found beyond its end.
        connection.execute("TRUNCATE proposals")
        connection.execute("CHECKPOINT")
        row = connection.execute(
            "SELECT current_setting('data_directory') || '/' || pg_relation_filepath('proposals')"
        ).fetchone()
    assert row is not None
    file = Path(row[0])
    kept = file.with_name(f"{file.name}.kept")
    file.rename(kept)
    file.symlink_to("/dev/full")
    yield
    with psycopg.connect(database_url, autocommit=True) as connection:
        connection.execute(
            "SELECT pg_terminate_backend(pid) FROM pg_stat_activity"
            " WHERE datname = current_database() AND pid <> pg_backend_pid()"
        )
    file.unlink()
    kept.rename(file)


def test_full_database_disk_is_reported(cli: Holdfast, full_disk: None) -> None:
    checks = examine(cli)
    assert "disk is full" in checks["writes"]["detail"]
    assert "No space left on device" in checks["writes"]["detail"]
    assert checks["database"]["ok"], "reads work"
    assert checks.keys() >= DATABASE_CHECKS


def test_privilege_missing_from_a_worker_role_is_reported(cli: Holdfast, database_url: str) -> None:
    assert examine(cli)["rights"]["ok"]
    with psycopg.connect(database_url, autocommit=True) as owner:
        role = role_name("escrow")
        owner.execute(f"REVOKE INSERT, SELECT ON holds FROM {role}")
    found = examine(cli)["rights"]
    assert found["detail"] == f"{role}: INSERT on holds, {role}: SELECT on holds: missing"
    assert "holdfast migrate" in found["remedy"]
    assert cli("migrate").exit_code == 0
    assert examine(cli)["rights"]["ok"]


def test_public_create_privilege_on_the_schema_is_reported(cli: Holdfast, database_url: str) -> None:
    """PostgreSQL 14 grants it and upgrades keep it. Anyone could create objects that pass for Holdfast's."""
    with psycopg.connect(database_url, autocommit=True) as owner:
        owner.execute(f"GRANT CREATE ON SCHEMA {read_schema()} TO PUBLIC")
        found = examine(cli)["rights"]
        assert not found["ok"]
        owner.execute(found["remedy"].partition(": ")[2])
    assert examine(cli)["rights"]["ok"]


@pytest.mark.release
def test_commits_waiting_for_a_dead_standby_are_reported(cli: Holdfast, test_servers: Any) -> None:
    with dead_synchronous_standby(test_servers.database_server_url):
        checks = examine(cli)
    assert "synchronous_standby_names = 'nobody'" in checks["writes"]["detail"]
    assert "standby" in checks["writes"]["remedy"]
    assert "Under Patroni, turn off synchronous_mode_strict" in checks["writes"]["remedy"]
    assert checks["database"]["ok"]
    assert checks.keys() >= DATABASE_CHECKS


def test_unresponsive_database_does_not_prevent_the_other_checks(
    cli: Holdfast, database_url: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    link = FrozenLink(database_url)
    link.freeze()
    monkeypatch.setenv("HOLDFAST_DATABASE_URL", link.url)
    try:
        checks = examine(cli)
    finally:
        link.close()
    assert "does not answer" in checks["database"]["detail"]
    assert "start it" not in checks["database"]["remedy"]
    assert checks["broker"]["ok"]


@pytest.mark.release
def test_locked_table_fails_only_the_check_that_reads_it(cli: Holdfast, database_url: str) -> None:
    with psycopg.connect(database_url) as connection:
        connection.execute("LOCK TABLE recorded_messages")
        checks = examine(cli)
    assert not checks["quarantine"]["ok"]
    assert "took too long" in checks["quarantine"]["detail"]
    assert checks.keys() >= DATABASE_CHECKS
    assert checks["writes"]["ok"]


@pytest.mark.release
@pytest.mark.parametrize(
    ("alarm", "kind"), [(memory_alarm, "memory"), (disk_alarm, "disk")], ids=["memory", "disk"]
)
def test_broker_alarm_is_reported(
    cli: Holdfast,
    monitored_broker: PrivateRabbitMQ,
    alarm: Callable[[PrivateRabbitMQ], AbstractContextManager[None]],
    kind: str,
) -> None:
    with alarm(monitored_broker):
        checks = examine(cli)
    found = checks["broker alarms"]
    assert not found["ok"]
    assert kind in found["detail"]
    assert f"short of {kind}" in found["remedy"]
    assert checks["broker"]["ok"], "consumers go on"
    assert checks.keys() >= DATABASE_CHECKS


@pytest.mark.release
def test_broker_that_accepts_connections_but_hangs_is_reported(
    cli: Holdfast, monitored_broker: PrivateRabbitMQ
) -> None:
    with stopped_broker(monitored_broker):
        checks = examine(cli)
    assert "accepts connections and does not answer" in checks["broker"]["detail"]
    assert "machine" in checks["broker"]["remedy"]
    assert checks.keys() >= DATABASE_CHECKS
    assert checks["writes"]["ok"]


@pytest.mark.release
def test_a_slow_broker_is_checked_to_the_end(cli: Holdfast, broker_url: str, monkeypatch) -> None:
    """At 35 ms per round trip, the topology check still completes and warns that the broker is slow."""
    port = urlsplit(broker_url).port
    with running_proxy({"broker": Route(port, round_trip_ms=35)}) as proxy:
        monkeypatch.setenv("HOLDFAST_BROKER_URL", broker_url.replace(f":{port}", f":{proxy.ports['broker']}"))
        checks = {check["name"]: check for check in cli("doctor", "--json").json["checks"]}
    assert checks["broker"]["ok"]
    assert checks["topology"]["level"] == "warning", checks["topology"]
    assert checks["topology"]["detail"].startswith("up to date")
    assert "slow" in checks["topology"]["detail"]


@pytest.mark.release
def test_connection_limit_is_reported_with_the_brokers_message(
    cli: Holdfast, broker: PrivateRabbitMQ, broker_url: str
) -> None:
    with no_connection_left(broker, broker_url):
        found = examine(cli)["broker"]
    assert "connection limit (0) is reached" in found["detail"]
    assert "virtual host for this user" not in found["detail"]
    assert "raise the limit" in found["remedy"]


def test_missing_virtual_host_is_reported_with_the_brokers_message(
    cli: Holdfast, broker_url: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("HOLDFAST_BROKER_URL", f"{broker_url}-not-there")
    found = examine(cli)["broker"]
    assert "no such virtual host" in found["detail"]
    assert "-not-there" in found["detail"]


def test_unconsumed_shop_queue_is_blamed_on_the_shop_not_the_relay(
    cli: Holdfast, engine: Engine, broker_url: str
) -> None:
    shop = fresh("slow")
    assert (
        cli("shop", "create", *PLAIN, shop, "--reference-prefix", shop.replace("-", "")[-12:]).exit_code == 0
    )
    with channel(broker_url) as open_channel:
        open_channel.basic_publish("holdfast.events", f"{shop}.order.held", b"{}")
        open_channel.basic_publish("holdfast.events", f"{shop}.order.held", b"{}")
    with engine.begin() as connection:
        # A row that a relay has retried for hours, and that is due again within a minute.
        connection.execute(
            text(
                "INSERT INTO outbox (shop_id, type, event_ids, created_at, next_attempt_at, attempts)"
                " VALUES (:shop, 'order.held', '{}', clock_timestamp() - interval '2 hours',"
                " clock_timestamp() + interval '50 seconds', 130)"
            ),
            {"shop": shop},
        )
    try:
        checks = examine(cli)
    finally:
        with engine.begin() as connection:
            connection.execute(text("DELETE FROM outbox WHERE shop_id = :shop"), {"shop": shop})
    found = checks["shops"]
    assert not found["ok"]
    assert f"2 wait in events.{shop}, which has no consumer, 1 more are refused" in found["detail"]
    assert "consume their queues" in found["remedy"]
    assert f"events.{shop}" in checks["progress"]["detail"]
    assert "no relay has tried it" not in checks["progress"]["detail"]


def test_small_shop_backlog_is_shown_including_unacknowledged_messages(
    cli: Holdfast, broker_url: str, test_servers: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    def detail() -> str:
        [found] = check_shops()
        assert found.ok is True
        assert found.remedy == ""
        return found.detail

    shop = fresh("hung")
    assert (
        cli("shop", "create", *PLAIN, shop, "--reference-prefix", shop.replace("-", "")[-12:]).exit_code == 0
    )
    monkeypatch.delenv("HOLDFAST_BROKER_MANAGEMENT_URL", raising=False)
    with channel(broker_url) as open_channel:
        for _ in range(3):
            open_channel.basic_publish("holdfast.events", f"{shop}.order.held", b"{}")
        wait_until(lambda: f"3 wait in events.{shop}, which has no consumer" in detail(), log=detail)
        open_channel.consume(f"events.{shop}")
        wait_until(lambda: shop not in detail(), log=detail)
        assert "unacknowledged messages are not counted" in detail()
        monkeypatch.setenv("HOLDFAST_BROKER_MANAGEMENT_URL", test_servers.rabbitmq.management_url)
        wait_until(lambda: f"3 wait in events.{shop}" in detail(), log=detail)
        assert "not counted" not in detail()


def test_denied_queue_access_is_reported_with_a_remedy(
    cli: Holdfast, monkeypatch: pytest.MonkeyPatch
) -> None:
    """RabbitMQ 4.3 requires a permission even for a passive declare; older versions never refuse one."""
    shop = fresh("shop")
    assert (
        cli("shop", "create", *PLAIN, shop, "--reference-prefix", shop.replace("-", "")[-12:]).exit_code == 0
    )
    declare = Channel.queue_declare

    def refuse(channel: Any, queue: str, *, passive: bool = False, **others: Any) -> Any:
        if passive and queue in {"escrow.hold", f"events.{shop}"}:
            raise ChannelClosedByBroker(403, f"ACCESS_REFUSED - {queue}")
        return declare(channel, queue, passive=passive, **others)

    monkeypatch.setattr(Channel, "queue_declare", refuse)
    checks = examine(cli)
    for line, queue in (("workers", "escrow.hold"), ("shops", f"events.{shop}")):
        assert checks[line]["detail"] == f"the broker denies access to {queue} (ACCESS_REFUSED - {queue})"
        assert "operators.env" in checks[line]["remedy"]
        assert "definitions --passwords-file" in checks[line]["remedy"], "or the import removes all passwords"


def test_unattempted_outbox_rows_are_blamed_on_the_relay(
    cli: Holdfast, harness: Harness, engine: Engine
) -> None:
    shop = harness.a_shop()
    with engine.begin() as connection:
        connection.execute(
            text(
                "INSERT INTO outbox (shop_id, type, event_ids, created_at, next_attempt_at)"
                " VALUES (:shop, 'order.held', '{}', clock_timestamp() - interval '10 minutes',"
                " clock_timestamp() - interval '10 minutes')"
            ),
            {"shop": shop},
        )
    try:
        checks = examine(cli)
    finally:
        with engine.begin() as connection:
            connection.execute(text("DELETE FROM outbox WHERE shop_id = :shop"), {"shop": shop})
    assert "no relay has tried it" in checks["progress"]["detail"]
    assert "a relay is running" in checks["progress"]["remedy"]


def test_missing_setting_is_an_error_except_for_an_operators_login(
    cli: Holdfast, harness: Harness, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.delenv("HOLDFAST_ENCRYPTION_KEY")
    assert [finding.level for finding in (*check_settings(), *check_bank())] == ["ok", "warning", "warning"]
    harness.execute("UPDATE operators SET removed_at = now()")
    try:
        assert [finding.level for finding in (*check_settings(), *check_bank())] == ["error", "error"]
    finally:
        harness.execute("UPDATE operators SET removed_at = NULL")
