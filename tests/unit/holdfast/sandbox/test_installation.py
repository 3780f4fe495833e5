"""The state that `make up` keeps between runs: ports, secrets and processes."""

import json
import os
import signal
import socket
import subprocess
import sys
from dataclasses import replace
from pathlib import Path

import pytest

from holdfast.gateway.sandbox import sandbox_endpoints
from holdfast.launcher.process_records import (
    find_running,
    is_alive,
    kill_group,
    record_of,
    save_record,
    start_background,
    stop_recorded,
)
from holdfast.sandbox import ports
from holdfast.sandbox.day_length import settle_day_length
from holdfast.sandbox.errors import LocalServiceError
from holdfast.sandbox.installation import Installation, local_folder
from holdfast.sandbox.ports import LOOPBACK, choose_ports, remembered_ports
from holdfast.sandbox.postgres import PrivatePostgres
from holdfast.sandbox.rabbitmq import PrivateRabbitMQ
from holdfast.sandbox.services import is_private_url
from holdfast.sandbox.variables import DAY_VARIABLE
from infra.files import read_json_object, secret, write_whole
from infra.settings import Environment, Settings
from tests.workflow_support.child_processes import wait_until


def test_secret_is_generated_once_and_readable_only_by_its_owner(tmp_path: Path) -> None:
    path = tmp_path / "secrets" / "key"
    assert [secret(path, lambda: "first"), secret(path, lambda: "second")] == ["first", "first"]
    assert path.stat().st_mode & 0o777 == 0o600
    assert path.parent.stat().st_mode & 0o777 == 0o700


def test_concurrent_creators_get_the_same_secret(tmp_path: Path) -> None:
    path = tmp_path / "key"

    def make_while_another_does() -> str:
        assert secret(path, lambda: "theirs") == "theirs"
        return "mine"

    assert secret(path, make_while_another_does) == "theirs"
    assert [entry.name for entry in tmp_path.iterdir()] == ["key"]


def test_replaced_file_leaves_no_temporary_file_behind(tmp_path: Path) -> None:
    path = tmp_path / "state.json"
    write_whole(path, "{}")
    write_whole(path, '{"a": 1}')
    assert [entry.name for entry in tmp_path.iterdir()] == ["state.json"]
    assert read_json_object(path) == {"a": 1}


@pytest.mark.parametrize("text", ["", "{", "[1]", "null"])
def test_damaged_state_file_is_read_as_empty(tmp_path: Path, text: str) -> None:
    path = tmp_path / "state.json"
    path.write_text(text)
    assert read_json_object(path) == {}


def test_simulated_day_length_is_remembered_and_starting_with_another_is_refused(tmp_path: Path) -> None:
    def day(**caller: str) -> str:
        installation = Installation(tmp_path, caller=caller)
        settle_day_length(PrivatePostgres(tmp_path / "postgres"), caller.get(DAY_VARIABLE))
        return installation.environment()[DAY_VARIABLE]

    assert day(HOLDFAST_PROTECTION_DAY_SECONDS="20") == "20"
    assert day() == "20", "it need not be named again"
    with pytest.raises(LocalServiceError, match="created with a day of 20 seconds"):
        Installation(tmp_path, caller={DAY_VARIABLE: "5"}).up()
    assert not (tmp_path / "rabbitmq" / "server.pid.json").exists()


def test_ports_are_kept_while_they_are_free(tmp_path: Path) -> None:
    path = tmp_path / "ports.json"
    first = choose_ports(path, ["amqp", "names"])
    assert len(set(first.values())) == 2
    assert choose_ports(path, ["amqp", "names"]) == first == remembered_ports(path)


def test_occupied_port_is_replaced(tmp_path: Path) -> None:
    path = tmp_path / "ports.json"
    first = choose_ports(path, ["amqp", "names"])
    with socket.create_server((LOOPBACK, first["amqp"])):
        second = choose_ports(path, ["amqp", "names"])
    assert second["amqp"] != first["amqp"]
    assert second["names"] == first["names"]


@pytest.mark.parametrize("is_supervised", [False, True])
def test_bank_url_changes_when_another_program_occupies_its_port(tmp_path, is_supervised):
    taken = choose_ports(tmp_path / "bank" / "ports.json", ["bank"])["bank"]
    first = Installation(tmp_path, caller={})
    sourced = first.environment()
    if is_supervised:
        save_record(first.folders.record, record_of(os.getpid()))
        crashed = {"bank.1": {"state": "pausing", "crashes_in_a_row": 2}}
        write_whole(first.folders.state, json.dumps({"supervisor": os.getpid(), "processes": crashed}))
    with socket.create_server((LOOPBACK, taken)):
        # The shell keeps the old address, also for a later `up`.
        for _ in range(2):
            installation = Installation(tmp_path, caller=sourced)
            installation._choose_ports()
            _, own = installation._process_environments(["payout"])
            assert own["payout"]["HOLDFAST_BANK_URL"] != sourced["HOLDFAST_BANK_URL"]


def test_chosen_port_is_reserved_before_its_service_listens(tmp_path, monkeypatch):
    first = choose_ports(tmp_path / "broker.json", ["amqp"])["amqp"]
    draws = [first - ports._FIRST_PORT]
    draw = ports.secrets.randbelow
    monkeypatch.setattr(ports.secrets, "randbelow", lambda limit: draws.pop() if draws else draw(limit))
    assert choose_ports(tmp_path / "database.json", ["server"])["server"] != first
    assert draws == []
    socket.create_server((LOOPBACK, first)).close()


@pytest.mark.system
def test_reused_pid_is_not_mistaken_for_a_recorded_process(tmp_path: Path) -> None:
    """Process ids are reused, and `make down` must never signal an unrelated process."""
    mine = record_of(os.getpid())
    assert mine is not None
    path = tmp_path / "worker.pid.json"
    for stranger in (replace(mine, started_ticks=mine.started_ticks - 1), replace(mine, boot_id="before")):
        save_record(path, stranger)
        assert find_running(path) is None
        assert stop_recorded(path, signal.SIGKILL, timeout_s=1)


@pytest.mark.system
def test_background_process_is_found_and_stopped_by_its_record(tmp_path: Path) -> None:
    path = tmp_path / "worker.pid.json"
    started = start_background(
        [sys.executable, "-c", "import signal; print('up', flush=True); signal.pause()"],
        record=path,
        log=tmp_path / "worker.log",
        environment=os.environ,
        folder=tmp_path,
    )
    assert find_running(path) == started
    assert stop_recorded(path, timeout_s=10)
    assert not is_alive(started)
    assert not path.exists()


@pytest.mark.system
def test_zombie_process_counts_as_not_running() -> None:
    child = subprocess.Popen([sys.executable, "-c", ""])
    os.waitid(os.P_PID, child.pid, os.WEXITED | os.WNOWAIT)
    assert record_of(child.pid) is None
    child.wait()


_SERVER_WITHOUT_MAIN_THREAD = """
import ctypes, socket, sys, threading, time
listener = socket.create_server(("127.0.0.1", int(sys.argv[1])))
threading.Thread(target=time.sleep, args=[120]).start()
ctypes.CDLL(None).pthread_exit(None)
"""


@pytest.mark.system
def test_port_is_reused_after_killing_a_server_whose_main_thread_had_exited(tmp_path):
    chosen = choose_ports(tmp_path / "ports.json", ["server"])
    server = start_background(
        [sys.executable, "-c", _SERVER_WITHOUT_MAIN_THREAD, str(chosen["server"])],
        record=tmp_path / "server.pid.json",
        log=tmp_path / "server.log",
        environment=os.environ,
        folder=tmp_path,
    )
    wait_until(lambda: "zombie" in Path(f"/proc/{server.pid}/status").read_text(), "the main thread ends")
    assert not ports.is_free(chosen["server"])
    kill_group(server)
    assert choose_ports(tmp_path / "ports.json", ["server"]) == chosen


def test_installed_holdfast_uses_the_nearest_local_folder(tmp_path, monkeypatch):
    monkeypatch.setattr("holdfast.sandbox.installation.CHECKOUT", tmp_path / "site-packages")
    (tmp_path / "below").mkdir()
    monkeypatch.chdir(tmp_path / "below")
    assert local_folder() == tmp_path / "below" / ".holdfast"
    (tmp_path / ".holdfast").mkdir()
    assert local_folder() == tmp_path / ".holdfast"
    another_user = os.geteuid() + 1
    monkeypatch.setattr(os, "geteuid", lambda: another_user)
    assert local_folder() == tmp_path / "below" / ".holdfast"


def test_url_of_the_sandboxs_own_broker_is_distinguished_from_external_urls(tmp_path: Path) -> None:
    private = PrivateRabbitMQ(tmp_path / "rabbitmq")
    choose_ports(private.folder / "ports.json", ["amqp"])
    url = private.url()
    assert is_private_url(url, tmp_path)
    assert is_private_url(url.replace("/holdfast", "/another"), tmp_path)
    assert not is_private_url(url.replace(LOOPBACK, "rabbit.example.com"), tmp_path)
    assert not is_private_url("amqp://127.0.0.1:1/", tmp_path)
    assert not is_private_url("amqp://rabbit.example.com", tmp_path)


def test_callers_variables_override_defaults_unless_empty(tmp_path: Path) -> None:
    given = {
        "HOLDFAST_BROKER_URL": "amqp://rabbit.example.com/x",
        "HOLDFAST_DATABASE_URL": "",
        "HOLDFAST_ENCRYPTION_KEY": "",
        "HOLDFAST_BATCH_BOUND": "7",
        "HOLDFAST_SCALE": "payment=2",
        "PATH": "/usr/bin",
    }
    environment = Installation(tmp_path, caller=given).environment()
    assert environment["HOLDFAST_BROKER_URL"] == "amqp://rabbit.example.com/x"
    assert environment["HOLDFAST_DATABASE_URL"].startswith("postgresql://hf_operator:")
    assert environment["HOLDFAST_ENCRYPTION_KEY"]
    assert environment["HOLDFAST_BATCH_BOUND"] == "7"
    assert "HOLDFAST_SCALE" not in environment
    assert environment["PATH"] == f"{sys.prefix}/bin:/usr/bin"


def test_installation_reuses_its_secrets(tmp_path: Path) -> None:
    first = Installation(tmp_path, caller={}).environment()
    assert Installation(tmp_path, caller={}).environment() == first


@pytest.mark.parametrize(
    "bank", [{"HOLDFAST_BANK": "iso20022"}, {"HOLDFAST_BANK_URL": "https://bank.invalid"}]
)
def test_sandbox_routes_exist_only_with_the_simulated_bank_outside_production(tmp_path, monkeypatch, bank):
    def paths(variables, environment=Environment.DEVELOPMENT):
        monkeypatch.setenv("SIMULATED_BANK_URL", variables["SIMULATED_BANK_URL"])
        return list(sandbox_endpoints(Settings.model_construct(environment=environment), None))

    choose_ports(tmp_path / "bank" / "ports.json", ["bank"])
    sourced = Installation(tmp_path, caller={}).environment()
    assert paths(sourced) == ["/v1/sandbox/pay", "/v1/sandbox/chargeback", "/v1/sandbox/refund"]
    assert paths(sourced, Environment.PRODUCTION) == []
    assert paths(Installation(tmp_path, caller=sourced | bank).environment()) == []
