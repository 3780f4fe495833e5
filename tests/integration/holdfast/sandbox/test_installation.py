"""`make up` and `make down` end to end, on servers that the caller provides."""

import base64
import json
import os
import shlex
import shutil
import subprocess
import time
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import pika.exceptions
import psycopg
import pytest

from holdfast.launcher.catalogue import PROCESSES
from holdfast.launcher.process_records import find_running
from holdfast.sandbox.errors import LocalServiceError
from holdfast.sandbox.installation import Installation
from holdfast.sandbox.process_states import process_states
from infra.postgres.migrate import migrate
from infra.postgres.revisions import PREVIOUS_REVISION, head_revision
from tests.integration.command_support.broker_access import channel
from tests.workflow_support.system import CHECKOUT, START_SECONDS


@dataclass(frozen=True, slots=True)
class Running:
    """An installation that is up, and the environment it was started from."""

    installation: Installation
    caller: dict[str, str]


@pytest.fixture(scope="module")
def running(
    tmp_path_factory: pytest.TempPathFactory, broker_url: str, blank_database_url: str
) -> Iterator[Running]:
    """A whole Holdfast in a folder of its own."""
    caller = {
        "PATH": os.environ["PATH"],
        "HOLDFAST_BROKER_URL": broker_url,
        "HOLDFAST_DATABASE_URL": blank_database_url,
        "HOLDFAST_PROTECTION_DAY_SECONDS": "2",
        "HOLDFAST_SCALE": "payment=2",
    }
    installation = Installation(tmp_path_factory.mktemp("installation"), caller=caller)
    try:
        installation.up()
        yield Running(installation, caller)
    finally:
        installation.down()


def test_all_processes_are_ready_when_up_returns(running: Running) -> None:
    states = process_states(running.installation.folders)
    assert {name for name, (state, _) in states.items() if state == "ready"} == {
        "payment.1",
        "payment.2",
        "bank-events.1",
        "escrow.1",
        "payout.1",
        "relay.1",
        "query.1",
        "exporter.1",
        "approvals.1",
        "bank.1",
        "console.1",
        "api.1",
        "sellers.1",
        "webhooks.1",
    }


def test_sourcing_the_env_file_is_enough_to_run_commands(running: Running) -> None:
    script = f". {shlex.quote(str(running.installation.env_file))} && holdfast bank key list sim --json"
    listed = subprocess.run(
        ["bash", "-c", script],
        env={"PATH": os.environ["PATH"]},
        check=True,
        capture_output=True,
        text=True,
    )
    assert json.loads(listed.stdout)
    assert running.installation.env_file.stat().st_mode & 0o777 == 0o600


def test_running_up_a_second_time_restarts_no_process(running: Running) -> None:
    def process_ids() -> dict[str, object]:
        processes = json.loads(running.installation.folders.state.read_text())["processes"]
        return {name: facts["pid"] for name, facts in processes.items()}

    before = process_ids()
    Installation(running.installation.folder, caller=running.caller).up()
    assert process_ids() == before


def test_no_secret_is_readable_by_others(running: Running) -> None:
    secrets = list((running.installation.folder / "secrets").iterdir())
    assert {path.name for path in secrets} >= {"encryption.key", "bank.key"}
    assert {path.stat().st_mode & 0o077 for path in secrets} == {0}


def test_up_stores_the_protection_day_length_from_its_environment_in_the_database(
    running: Running, blank_database_url: str
) -> None:
    with psycopg.connect(blank_database_url) as connection:
        stored = connection.execute("SELECT protection_day_seconds FROM deployment").fetchone()
    assert stored == (2,)


def test_different_day_length_is_refused_before_any_queue_is_declared(
    running: Running, tmp_path: Path, broker_url: str
) -> None:
    other = Installation(tmp_path, caller=running.caller | {"HOLDFAST_PROTECTION_DAY_SECONDS": "70000"})
    with pytest.raises(LocalServiceError, match="70000"):
        other.up()
    with channel(broker_url) as open_channel, pytest.raises(pika.exceptions.ChannelClosedByBroker):
        open_channel.exchange_declare("holdfast.delay.210000000", passive=True)


@pytest.mark.parametrize("revision", ["0013", PREVIOUS_REVISION])
def test_up_finalizes_the_database_of_an_older_release(revision, running, tmp_path, databases, make_vhost):
    name = databases.create()
    url = databases.url(name)
    migrate(url, to=revision)
    with psycopg.connect(url) as connection:
        connection.execute("INSERT INTO deployment (deployment_id, protection_day_seconds) VALUES (1, 2)")
        if revision == PREVIOUS_REVISION:
            connection.execute("UPDATE deployment SET oldest_code = %s", [revision])
    servers = {"HOLDFAST_DATABASE_URL": url, "HOLDFAST_BROKER_URL": make_vhost()}
    old = Installation(tmp_path, caller=running.caller | servers)
    try:
        old.up()
        assert " yes " in old.run_command("bank", "key", "list", "sim")
    finally:
        old.down()
    with psycopg.connect(url) as connection:
        assert connection.execute("SELECT oldest_code FROM deployment").fetchone() == (head_revision(),)
    databases.drop(name)


def test_stock_procfile_runs_under_honcho_without_a_bank_profile(running: Running, tmp_path: Path) -> None:
    environment = running.installation.environment() | {"HOLDFAST_ENV_DIR": str(tmp_path)}
    ready_files = [tmp_path / name for name, process in PROCESSES.items() if not process.optional]
    for file in ready_files:
        file.with_suffix(".env").write_text(f"HOLDFAST_READY_FILE={file}\n")
    (tmp_path / "bank.env").touch()
    shutil.copy(CHECKOUT / "Procfile", tmp_path)
    log = tmp_path / "honcho.log"
    with log.open("w") as output:
        honcho = subprocess.Popen(["honcho", "start"], cwd=tmp_path, env=environment, stdout=output)
    try:
        deadline = time.monotonic() + START_SECONDS
        while not (
            all(file.exists() for file in ready_files) and "bank is not configured" in log.read_text()
        ):
            assert honcho.poll() is None, log.read_text()
            assert time.monotonic() < deadline, log.read_text()
            time.sleep(0.1)
        assert " stopped (rc=" not in log.read_text()
    finally:
        honcho.terminate()
        honcho.wait()


def test_failed_up_reports_why_and_leaves_nothing_running(tmp_path: Path) -> None:
    """`up` fails here because nothing listens on the database and broker ports."""
    caller = {
        "PATH": os.environ["PATH"],
        "HOLDFAST_BROKER_URL": "amqp://127.0.0.1:1/",
        "HOLDFAST_DATABASE_URL": "postgresql://nobody:hidden@127.0.0.1:1/none",
        "HOLDFAST_ENCRYPTION_KEY": base64.b64encode(bytes(32)).decode(),
    }
    installation = Installation(tmp_path, caller=caller)
    with pytest.raises(LocalServiceError, match=r"holdfast (migrate|topology apply)") as refused:
        installation.up()
    assert "hidden" not in str(refused.value)
    assert find_running(installation.folders.record) is None


def test_down_leaves_no_process(running: Running) -> None:
    """This test must come last in the file, because it stops the installation that the tests share."""
    folders = running.installation.folders
    running.installation.down()
    assert [path for path in folders.run.glob("*.pid.json") if find_running(path)] == []
    assert process_states(folders) == {}
