"""With HOLDFAST_BROKER_STREAMS off, nothing declares a stream, and a data loss still stops payouts."""

import json
from contextlib import ExitStack

import pika
import pytest
from pika.exceptions import ChannelClosedByBroker
from sqlalchemy import text

from infra.rabbitmq.connection import BrokerConnection
from infra.rabbitmq.topology import KEPT_FOR_A_DAY, MARKS_STREAM
from tests.workflow_support.harness import database_engine
from tests.workflow_support.outsider import order_data
from tests.workflow_support.postgres_pair import PostgresPair, eventually
from tests.workflow_support.system import System

pytestmark = pytest.mark.release


def doctor(system):
    _, printed = system._terminal.run(["doctor", "--json"])
    return {check["name"]: check for check in json.loads(printed)["checks"]}


def rows(system, table):
    with (
        database_engine(system.environment["HOLDFAST_DATABASE_URL"]) as engine,
        engine.connect() as connection,
    ):
        return connection.execute(text(f"SELECT count(*) FROM {table}")).scalar_one()


def test_a_failover_that_loses_data_stops_payouts_until_two_operators_resume(make_vhost, tmp_path):
    pair = PostgresPair(tmp_path / "pair")
    with ExitStack() as leaving:
        leaving.callback(pair.stop)
        pair.start()
        pair.primary.ensure_database("holdfast")
        system = System(broker_url=make_vhost(), database_url=pair.url("holdfast"), folder=tmp_path)
        leaving.callback(system.close)
        system.environment["HOLDFAST_BROKER_STREAMS"] = "false"
        system.processes["relay"].use(HOLDFAST_BROKER_STREAMS="false")
        system.start()
        shop = system.a_shop()
        order = order_data(splits={"s-1": 10_000})
        shop.enrols("s-1")
        shop.send_event("order.paid", order)
        system.buyers_pay(order)

        checks = doctor(system)
        assert checks["topology"]["ok"] is True
        assert checks["memory"]["ok"] is True
        assert checks["streams"]["detail"].startswith("off")
        system.holdfast("topology", "verify")
        assert '"stream"' not in system.holdfast("topology", "definitions")
        with BrokerConnection(pika.URLParameters(system.broker_url)) as connection:
            for stream in (MARKS_STREAM, KEPT_FOR_A_DAY.queue.name):
                with pytest.raises(ChannelClosedByBroker, match="NOT_FOUND"):
                    connection.channel().queue_declare(stream, passive=True)

        shop.wait_for_event("hold.released")
        pair.wait_until_caught_up()
        pair.cut_off_standby()
        replicated = rows(system, "high_water_marks")
        eventually(
            lambda: rows(system, "high_water_marks") > replicated + 1,
            "the relay has a mark that the standby lacks",
        )
        pair.fail_over()
        eventually(lambda: rows(system, "forgotten") == 1, "the loss is detected")
        exit_code, printed = system._terminal.run(["recover", "replay", "--why", "failover"])
        assert exit_code == 1
        assert "ask shops to resend" in printed

        waiting = shop.withdraws("s-1", 2_000)
        shop.wait_for_event("withdrawal.accepted", withdrawal_id=waiting)
        two = ("--operator", "ada", "--second-operator", "bob")
        assert system.holdfast_json("recover", "resume", "--why", "nothing to resend", *two)["submitted"] == 1
        shop.wait_for_event("payout.settled", withdrawal_id=waiting)
