"""`holdfast worker` and `holdfast run`, up to the point where a process needs servers."""

import json
import os
import signal
import subprocess
import sys
from contextlib import contextmanager
from pathlib import Path

import pytest

from holdfast.cli.app import main
from holdfast.launcher.catalogue import LaunchError, read_scale
from holdfast.launcher.env_files import read_variables, write_folder
from holdfast.launcher.process_records import record_of
from tests.workflow_support.child_processes import wait_until

pytestmark = pytest.mark.system

CHECKOUT = Path(__file__).parents[4]
HOLDFAST = Path(sys.executable).with_name("holdfast")
NAMES = {"payment", "relay"}

# Stands in for every worker, on PYTHONPATH: it reports its settings and waits.
STAND_IN = """
import json, os, pathlib, signal, sys, time
signal.signal(signal.SIGTERM, lambda *_: sys.exit(0))
if "EXIT" in os.environ:
    sys.exit(int(os.environ["EXIT"]))
pathlib.Path(os.environ["HOLDFAST_READY_FILE"]).touch()
facts = {name: os.environ.get(name) for name in ("SHARED", "OWN", "HOLDFAST_METRICS_PORT")}
os.write(1, json.dumps({"event": "stand_in", "pid": os.getpid(), **facts}).encode() + b"\\n")
while True:
    time.sleep(0.1)
"""


@pytest.fixture(autouse=True)
def no_settings(monkeypatch):
    for name in [name for name in os.environ if name.startswith("HOLDFAST_")]:
        monkeypatch.delenv(name)


@contextmanager
def running(folder, *arguments):
    """Start `holdfast` with stand-ins for the relay and the query worker."""
    for name in ("relay", "query"):
        package = folder / "workers" / name
        package.mkdir(parents=True)
        (package / "__init__.py").touch()
        (package / "worker.py").write_text(STAND_IN)
    environment = {"PYTHONPATH": str(folder), "HOLDFAST_READY_FILE": str(folder / "ready")}
    # The command itself needs the real `workers`, so only its children get the stand-ins.
    with (folder / "settings.env").open("a") as file:
        file.writelines(f"{name}={value}\n" for name, value in environment.items())
    command = [HOLDFAST, *arguments, "--env-dir", folder]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as process:
        try:
            yield process
        finally:
            process.kill()


def next_event(process, name):
    return next(line for line in map(json.loads, process.stdout) if line["event"] == name)


def test_worker_runs_in_the_launchers_process_without_other_workers_env_files(tmp_path):
    (tmp_path / "settings.env").write_text("SHARED=all\nOWN=overridden\n")
    (tmp_path / "relay.env").write_text("# a comment\nOWN='a $secret # with spaces'\n")
    (tmp_path / "query.env").write_text("SHARED=leaked\n")
    with running(tmp_path, "worker", "relay") as process:
        seen = next_event(process, "stand_in")
        assert (seen["pid"], seen["SHARED"], seen["OWN"]) == (process.pid, "all", "a $secret # with spaces")


def test_worker_ignores_packages_in_the_working_directory(tmp_path):
    for name in ("schemas", "infra", "ledger", "workers"):
        (tmp_path / name).mkdir()
        (tmp_path / name / "__init__.py").write_text("raise SystemExit('shadowed')")
    ended = subprocess.run([HOLDFAST, "worker", "relay"], cwd=tmp_path, capture_output=True, check=False)
    assert ended.returncode == 2
    assert b"HOLDFAST_BROKER_URL" in ended.stderr


def test_optional_worker_idles_until_it_is_stopped(tmp_path):
    with running(tmp_path, "worker", "bank", "--optional") as process:
        assert "bank.env" in next_event(process, "process_skipped")["reason"]
        process.terminate()
        assert process.wait(30) == 0


@pytest.mark.parametrize(
    ("variable", "copy", "port"),
    [
        ("HONCHO_PROCESS_NAME", "relay.1", "9101"),
        ("HONCHO_PROCESS_NAME", "relay.2", "9201"),
        pytest.param("PS", "relay.3", "9301", id="foreman"),
        pytest.param("PS", "/bin/ps", "9101", id="another meaning of PS"),
    ],
)
def test_each_copy_of_a_procfile_runner_has_its_own_metrics_port(variable, copy, port, tmp_path, monkeypatch):
    monkeypatch.setenv(variable, copy)
    (tmp_path / "relay.env").write_text("HOLDFAST_METRICS_PORT=9101\n")
    with running(tmp_path, "worker", "relay") as process:
        assert next_event(process, "stand_in")["HOLDFAST_METRICS_PORT"] == port


def test_second_console_of_a_procfile_runner_idles(tmp_path, monkeypatch):
    monkeypatch.setenv("PS", "console.2")
    (tmp_path / "console.env").touch()
    with running(tmp_path, "worker", "console") as process:
        assert "only one copy" in next_event(process, "process_skipped")["reason"]
        process.terminate()
        assert process.wait(30) == 0


@pytest.mark.parametrize("value", ["", "a 'b' \"c\" # $d", "C:\\new\\", "two\nlines"])
def test_written_variables_are_read_unchanged(value, tmp_path):
    write_folder(tmp_path, {"SHARED": value}, {"relay": {"OWN": value, "THEN": "x"}})
    assert read_variables("relay", tmp_path) == {"SHARED": value, "OWN": value, "THEN": "x"}


def test_run_configures_restarts_and_stops_each_replica(tmp_path):
    (tmp_path / "relay.env").write_text("OWN=relay\nHOLDFAST_METRICS_PORT=9101\n")
    (tmp_path / "query.env").write_text("OWN=query\n")
    with running(tmp_path, "run", "relay", "query", "--scale", "relay=2") as process:
        seen = [next_event(process, "stand_in") for _ in range(3)]
        assert {(environment["OWN"], environment["HOLDFAST_METRICS_PORT"]) for environment in seen} == {
            ("relay", "9101"),
            ("relay", "9201"),
            ("query", None),
        }
        os.kill(seen[0]["pid"], signal.SIGKILL)
        seen.append(next_event(process, "stand_in"))
        assert seen[-1]["OWN"] == seen[0]["OWN"]
        process.terminate()
        assert process.wait(30) == 0
    assert [environment for environment in seen if record_of(environment["pid"])] == []


def test_run_stops_everything_if_one_process_is_misconfigured(tmp_path):
    (tmp_path / "relay.env").write_text("EXIT=2\n")
    (tmp_path / "query.env").touch()
    with running(tmp_path, "run", "relay", "query") as process:
        assert next_event(process, "start_failed")["name"] == "relay.1"
        assert next_event(process, "process_ended")["name"] == "query.1"
        assert process.wait(30) == 2


def test_processes_end_when_run_is_killed(tmp_path):
    (tmp_path / "relay.env").touch()
    with running(tmp_path, "run", "relay") as process:
        pid = next_event(process, "stand_in")["pid"]
    wait_until(lambda: not record_of(pid), timeout_s=30)


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        (["worker", "payments"], "choose one of payment, "),
        (["worker", "bank"], "HOLDFAST_BANK_PROFILE is not set"),
        (["run", "bank"], "HOLDFAST_BANK_PROFILE is not set"),
        (["run", "relay", "--scale", "relay=0"], "nothing to run"),
        (["run", "--env-dir", "."], "approvals.env: No such file"),
        (["worker", "bank", "--optional", "--env-dir", "missing"], "cannot read the folder missing"),
        (["run", "relay", "query"], "query.1 and relay.1 would both listen on port 9100"),
    ],
)
def test_invalid_launcher_arguments_or_settings_exit_2_with_the_cause(
    arguments, message, tmp_path, monkeypatch, capsys
):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("HOLDFAST_METRICS_PORT", "9100")
    assert main(arguments) == 2
    assert message in capsys.readouterr().err


@pytest.mark.parametrize("line", ["B='secret", "B secret", "secret"])
def test_malformed_env_line_is_reported_without_its_content(line, tmp_path):
    (tmp_path / "relay.env").write_text(f"A=1\n\n{line}\n")
    with pytest.raises(LaunchError, match=r"relay.env, line 3: expected NAME=value$"):
        read_variables("relay", tmp_path)


@pytest.mark.parametrize(
    ("text", "counts"),
    [
        ("", {"payment": 1, "relay": 1}),
        ("payment=3", {"payment": 3, "relay": 1}),
        (" payment=2, relay=0 ", {"payment": 2, "relay": 0}),
    ],
)
def test_scale_changes_only_the_listed_processes(text, counts):
    assert read_scale(text, NAMES) == counts


@pytest.mark.parametrize("text", ["payment", "payment=-1", "payment=x", "unknown=1", "payment=1;relay=2"])
def test_malformed_scale_is_refused(text):
    with pytest.raises(LaunchError, match="HOLDFAST_SCALE"):
        read_scale(text, NAMES)
