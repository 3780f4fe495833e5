"""`holdfast releases`, and how a pause shows to operators."""

from datetime import timedelta

from infra.postgres.engine import read_now
from tests.integration.command_support.command_runs import actions_on
from tests.integration.workers.escrow.disputes.dispute_support import held_order, released_now
from workers.escrow.interruptions.api_store import record_check
from workers.escrow.interruptions.store import record_outage

WHY = ("--why", "its site is down")


def test_pause_and_its_delay_appear_in_status_trace_and_doctor(cli, harness):
    shop = harness.a_shop()
    order = held_order(harness, shop)
    trace = ("trace", "--shop", shop, "--order", order["order_id"])

    def read_doctor():
        [line] = [line for line in cli("doctor").out.splitlines() if " releases  " in line]
        return line

    assert "not paused or delayed" in read_doctor()
    assert cli("releases", "pause", "--shop", "nobody", *WHY).exit_code == 1
    assert cli("releases", "pause", "--shop", shop, *WHY, "--json").json["was_paused"] is False
    assert "already" in cli("releases", "pause", "--shop", shop, *WHY).out
    assert released_now(harness, shop, order) == []
    assert "it waits: releases are paused" in cli(*trace).out
    assert f"{shop}: paused since" in read_doctor()
    assert "its site is down" in cli("releases", "status").out

    assert "were not paused" in cli.approved("releases", "resume", *WHY).out
    resumed = cli.approved("releases", "resume", "--shop", shop, *WHY, "--json").json
    assert resumed["due_holds"] == 1
    traced = cli(*trace, "--json").json
    assert (traced["why"], traced["delayed_by"]) == ("period", "pause")
    [shown] = cli("releases", "status", "--json").json
    assert traced["delayed_until"] == shown["waits_until"] == resumed["waits_until"]
    assert f"{shop}: delayed until" in read_doctor()
    assert [row[1] for row in actions_on(harness, shop)] == ["releases_paused", "releases_resumed"]


def test_status_and_doctor_show_the_total_delay_from_repeated_relay_restarts(cli, harness):
    with harness.engine.begin() as connection:
        now = read_now(connection)
        for hours in (1, 2, 3):
            record_outage(connection, now - timedelta(hours=hours), now - timedelta(hours=hours - 1))
    try:
        assert "total delay 4:00:00, by 3 outages" in cli("releases", "status").out
        [line] = [line for line in cli("doctor").out.splitlines() if " releases  " in line]
        assert line.split()[:5] == ["warning", "releases", "total", "delay", "4:00:00,"]
    finally:
        harness.execute("DELETE FROM outages")


def test_doctor_names_the_check_url_setting_while_relays_cannot_reach_api(cli, harness):
    with harness.engine.begin() as connection:
        started_at = read_now(connection) - timedelta(seconds=10)
        record_check(connection, url="api", started_at=started_at, problem=None)
        connection.exec_driver_sql("UPDATE api_check SET passed_at = decided_until")
        record_check(connection, url="api", started_at=started_at, problem="status 502")
    try:
        [line] = [line for line in cli("doctor").out.splitlines() if " releases  " in line]
        assert line.startswith("warning")
        assert "relays cannot reach the API (status 502)" in line
        assert "HOLDFAST_API_CHECK_URL" in cli("doctor").out
    finally:
        harness.execute("DELETE FROM outages")
        harness.execute("DELETE FROM api_check")


def test_doctor_reports_waiting_releases_when_the_last_api_check_is_stale(cli, harness):
    harness.execute(
        "INSERT INTO api_check VALUES (true, now() - interval '1 hour', now() - interval '1 hour')"
    )
    try:
        assert "they wait for a check of the API" in cli("doctor").out
    finally:
        harness.execute("DELETE FROM api_check")
