"""
Two named installations share their servers and one Prometheus; stopping one raises only its own alerts.

Part of `make test-staging`. The rules are as shipped, so it waits minutes for them to fire. The file's name
keeps it out of other runs.
"""

import subprocess
import sys
from contextlib import ExitStack

import pytest
import yaml

from holdfast.cli.app import main
from holdfast.deploy.verifiers import make_verifier
from holdfast.launcher.catalogue import PROCESSES
from holdfast.launcher.env_files import read_file
from holdfast.sandbox.ports import choose_ports
from infra.rabbitmq.amqp import connect
from tests.integration.holdfast.deploy.install_page import PROFILE
from tests.integration.holdfast.deploy.machine import BIN, is_ready
from tests.integration.holdfast.deploy.plain_servers import PlainServers
from tests.integration.holdfast.deploy.shared_monitoring import combine, firing
from tests.workflow_support.child_processes import wait_until
from tests.workflow_support.monitoring import alertmanager, prometheus

pytestmark = pytest.mark.timeout(1800)

_NAMES = ("production", "staging")
_POOLS = [name for name, process in PROCESSES.items() if not process.optional or name == "bank"]
_TIMEOUT_SECONDS = 420


@pytest.fixture
def servers(tmp_path, monkeypatch):
    made = PlainServers(tmp_path)
    made.ports |= choose_ports(tmp_path / "more.json", ["metrics", "prometheus", "alertmanager"])
    made.rabbitmq.plugins += ("rabbitmq_prometheus",)
    made.rabbitmq.more_settings += (
        f"prometheus.tcp.ip = 127.0.0.1\nprometheus.tcp.port = {made.ports['metrics']}\n"
    )
    with made.running():
        made.reset()
        made.sql("CREATE DATABASE holdfast OWNER admin")
        monkeypatch.setenv("HOLDFAST_DATABASE_URL", made.database_url())
        monkeypatch.setenv("HOLDFAST_BROKER_MANAGEMENT_URL", made.management_url)
        yield made


def install(servers, folder, name):
    """Run `init` and `deploy write`, and return each process's metrics port."""
    etc = folder / "etc"
    etc.mkdir(parents=True)
    ports = choose_ports(folder / "ports.json", [*_POOLS, "interface"])
    for pool in _POOLS:
        (etc / f"{pool}.env").write_text(f"HOLDFAST_METRICS_PORT={ports[pool]}\n")
    (folder / "profile.toml").write_text(PROFILE)
    (verifier := folder / "verifier").write_text(make_verifier(servers.password))
    init = f"""
        init --out {etc} --installation {name} --ca-file {servers.ca.file}
        --broker-url {servers.broker_url}-{name} --bank-url http://127.0.0.1:{ports.pop("interface")}
        --bank-profile {folder}/profile.toml --operator ada_{name}={verifier} --operator ben_{name}={verifier}
    """
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("HOLDFAST_DATABASE_SCHEMA", name)
        assert main(init.split()) == 0
    assert main(["deploy", "write", str(folder / "deploy"), "--env-dir", str(etc)]) == 0
    return ports


def start(folder, ports, leaving):
    log = folder / "run.log"
    output = leaving.enter_context(log.open("w"))
    command = [BIN / "holdfast", "run", "--env-dir", folder / "etc", *_POOLS]
    process = leaving.enter_context(subprocess.Popen(command, env={}, stdout=output, stderr=output))
    leaving.callback(process.terminate)
    wait(lambda: all(map(is_ready, ports.values())), "the processes are ready", log.read_text)


def wait(condition, what, log=str):
    wait_until(condition, what=what, log=log, timeout_s=_TIMEOUT_SECONDS, poll_seconds=2)


def backlog_for_keda(monitor, folder):
    payment, *_ = yaml.safe_load_all((folder / "deploy/kubernetes/workers/autoscaling.yaml").read_text())
    [(_, value)] = monitor.query(payment["spec"]["triggers"][0]["metadata"]["query"])
    return value


def test_stopping_one_installation_raises_only_its_own_alerts(servers, tmp_path):
    jobs = {}
    running = {name: ExitStack() for name in _NAMES}
    with ExitStack() as leaving:
        for name in _NAMES:
            ports = install(servers, tmp_path / name, name)
            start(tmp_path / name, ports, leaving.enter_context(running[name]))
            jobs |= {f"holdfast-{pool}.{name}": port for pool, port in ports.items()}
            jobs |= {f"{job}.{name}": servers.ports["metrics"] for job in ("rabbitmq", "rabbitmq-queues")}
        folder = combine(tmp_path, [tmp_path / name / "deploy" for name in _NAMES])
        port = servers.ports["alertmanager"]
        received = leaving.enter_context(alertmanager(folder, port))
        monitor = leaving.enter_context(
            prometheus(folder, servers.ports["prometheus"], jobs, seconds=15, alertmanager_port=port)
        )
        heartbeats = {(f"heartbeat-{name}", "HoldfastHeartbeat") for name in _NAMES}
        wait(lambda: received >= heartbeats, "both heartbeats", lambda: str(received))
        wait(lambda: len(monitor.query("up == 1")) == len(jobs), "every target is up")
        quiet = {(name, "HoldfastHeartbeat") for name in _NAMES}
        # Prometheus records alerts only from its second evaluation on.
        wait(lambda: firing(monitor) >= quiet, "the recorded heartbeats")
        assert firing(monitor) == quiet

        running["staging"].close()
        url = read_file(tmp_path / "staging" / "etc" / "set-up.env")["HOLDFAST_BROKER_URL"]
        with connect(url, name="test") as connection:
            channel = connection.channel()
            for _ in range(50):
                channel.basic_publish("", "payment.intake", b"{}")

        def pools_gone():
            found = monitor.query('ALERTS{alertname="HoldfastPoolGone", alertstate="firing"}')
            return {labels["job"] for labels, _ in found}

        wait(lambda: pools_gone() == {f"holdfast-{pool}" for pool in _POOLS}, "an alert for each pool")
        wait(lambda: ("on-call", "HoldfastPoolGone") in received, "the page", lambda: str(received))
        backlogs = {name: backlog_for_keda(monitor, tmp_path / name) for name in _NAMES}
        sys.stdout.write(f"firing: {sorted(firing(monitor))}\nreceived: {sorted(received)}\n{backlogs}\n")
        ever_fired = monitor.query('max_over_time(ALERTS{alertstate="firing", installation!="staging"}[1h])')
        assert [labels["alertname"] for labels, _ in ever_fired] == ["HoldfastHeartbeat"]
        assert backlogs["production"] < 50 <= backlogs["staging"]
