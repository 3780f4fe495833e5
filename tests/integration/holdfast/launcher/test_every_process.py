"""Every process of the launcher's catalogue starts, waits and stops by the same rules."""

import base64
import secrets
import signal
import socket
import sys
from contextlib import ExitStack, closing

import httpx
import pytest

from banks.keys import make_signing_key
from holdfast.launcher.catalogue import PROCESSES
from holdfast.sandbox.ports import choose_ports
from infra.rabbitmq import declaring
from tests.workflow_support.child_processes import TIMEOUT_SECONDS, start_process, wait_until
from tests.workflow_support.frozen_link import FrozenLink
from tests.workflow_support.harness import DAY_SECONDS, ensure_deployment
from tests.workflow_support.iso_connector import PROFILE
from tests.workflow_support.schemas import schema_variable

WITH_LOGIN = [name for name, process in PROCESSES.items() if process.role]


@pytest.fixture
def ports(tmp_path):
    return choose_ports(tmp_path / "ports.json", [*PROCESSES, "BANK", "CONSOLE", "API", "SELLERS"])


@pytest.fixture
def start(engine, database_url, broker_url, ports, tmp_path):
    ensure_deployment(engine)
    declaring.apply(broker_url, DAY_SECONDS)
    make_signing_key(tmp_path / "bank.key")
    (tmp_path / "bank.toml").write_text(PROFILE)
    shared = {
        "DATABASE_URL": database_url,
        "BROKER_URL": broker_url,
        "ENCRYPTION_KEY": base64.b64encode(secrets.token_bytes(32)).decode(),
        "SELLERS_SIGNING_KEY": base64.b64encode(secrets.token_bytes(32)).decode(),
        "EXPORTER_SECONDS": 1,
        "BANK_URL": f"http://127.0.0.1:{ports['BANK']}",
        "BANK_PROFILE": tmp_path / "bank.toml",
        **{f"{name}_PORT": ports[name] for name in ("CONSOLE", "API", "SELLERS")},
    }

    def start(name, **changes):
        settings = shared | {"METRICS_PORT": ports[name], "READY_FILE": tmp_path / f"{name}.ready"} | changes
        variables = {f"HOLDFAST_{setting}": str(value) for setting, value in settings.items()}
        (log := tmp_path / f"{name}.log").touch()
        child = start_process([PROCESSES[name].module], schema_variable() | variables, log)
        children.callback(child.kill)
        return child

    with ExitStack() as children:
        yield start


def wait_for_log(child, *events):
    wait_until(lambda: any(event in child.log.read_text() for event in events), log=child.log.read_text)


def test_every_process_waits_for_its_servers_logs_why_and_stops_cleanly(
    start, database_url, broker_url, ports, tmp_path
):
    with (
        closing(FrozenLink(database_url, is_up=False)) as database,
        closing(FrozenLink(broker_url, is_up=False)) as broker,
        httpx.Client(trust_env=False, timeout=TIMEOUT_SECONDS) as client,
    ):
        children = {name: start(name, DATABASE_URL=database.url, BROKER_URL=broker.url) for name in PROCESSES}
        for name in WITH_LOGIN:
            wait_for_log(children[name], "database_awaited", "books_not_read")
            answers = [client.get(f"http://127.0.0.1:{ports[name]}/{path}") for path in ("livez", "readyz")]
            assert [answer.status_code for answer in answers] == [200, 503], name
        database.drops = sys.maxsize
        database.come_up()
        for name in WITH_LOGIN:
            wait_for_log(children[name], '"what": "database"')
        database.drops = 0
        for name in WITH_LOGIN:
            wait_for_log(children[name], "database_reached", "books_read_again")
        broker.come_up()
        for name, child in children.items():
            wait_until((tmp_path / f"{name}.ready").exists, log=child.log.read_text)
        for child in children.values():
            child.send_signal(signal.SIGTERM)
        for child in children.values():
            code = child.wait(TIMEOUT_SECONDS)
            log = child.log.read_text()
            events = ("worker_stopping", "worker_stopped", "worker_drain_incomplete")
            assert (code, *map(log.count, events)) == (0, 1, 1, 0), log
            assert log.count("database_awaited") <= 1, log


def test_every_process_exits_2_if_its_health_port_is_taken(start):
    with socket.create_server(("127.0.0.1", 0)) as taken:
        for child in [start(name, METRICS_PORT=taken.getsockname()[1]) for name in PROCESSES]:
            assert child.wait(TIMEOUT_SECONDS) == 2, child.log.read_text()
            assert "its own HOLDFAST_METRICS_PORT" in child.log.read_text()
