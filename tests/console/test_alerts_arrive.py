"""Alerts reach their receivers through the exporter, Prometheus and Alertmanager."""

import os
import re
import subprocess
from contextlib import ExitStack, contextmanager
from functools import partial

from holdfast.cli.app import main
from holdfast.deploy.manifests import DEFAULT_IMAGE, write_files
from holdfast.launcher.catalogue import PROCESSES
from holdfast.sandbox.ports import choose_ports
from tests.integration.holdfast.deploy.shared_monitoring import combine, firing
from tests.workflow_support.child_processes import wait_until
from tests.workflow_support.harness import ENCRYPTION_KEY
from tests.workflow_support.monitoring import alertmanager, prometheus
from tests.workflow_support.schemas import schema_variable

_HEARTBEAT = ("heartbeat", "HoldfastHeartbeat")
_EXPECTED = {("on-call", "HoldfastAuditFailed"), ("working-hours", "HoldfastProposalWaits")}


@contextmanager
def exporter(office, port):
    variables = {name: value for name, value in os.environ.items() if not name.startswith("HOLDFAST_")}
    variables |= schema_variable() | {
        "HOLDFAST_DATABASE_URL": office.a_login(f"exporter_{port}", options="IN ROLE {viewer}").url,
        "HOLDFAST_BROKER_URL": "amqp://unused@unused.invalid/",
        "HOLDFAST_ENCRYPTION_KEY": ENCRYPTION_KEY,
        "HOLDFAST_METRICS_PORT": str(port),
        "HOLDFAST_EXPORTER_SECONDS": "0.5",
    }
    with subprocess.Popen(PROCESSES["exporter"].command, env=variables) as process:
        try:
            yield
        finally:
            process.terminate()


def test_a_failed_audit_and_a_waiting_proposal_reach_their_receivers(office, tmp_path, monkeypatch):
    write_files(tmp_path, image=DEFAULT_IMAGE, overwrite=False)
    folder = tmp_path / "monitoring"
    ports = choose_ports(tmp_path / "ports.json", ["exporter", "prometheus", "alertmanager"])
    jobs = {"holdfast-exporter": ports["exporter"]}
    with (
        office.logged_in(office.ada) as ada,
        exporter(office, ports["exporter"]),
        alertmanager(folder, ports["alertmanager"]) as received,
        prometheus(
            folder, ports["prometheus"], jobs, seconds=1, alertmanager_port=ports["alertmanager"]
        ) as monitor,
    ):
        ada.run("/actions/clawback?shop=lantern&seller=s-3", amount="1200", currency="EUR", why="fraud")
        wait_until(lambda: monitor.query('holdfast_todo_items{kind="proposals"} == 1'), what="the proposal")
        assert {name for _, name in _EXPECTED}.isdisjoint(monitor.true_conditions())

        office.harness.execute("UPDATE proposals SET proposed_at = proposed_at - interval '5 hours'")
        office.harness.execute("UPDATE available_balances SET available_minor = available_minor + 1")
        monkeypatch.setenv("HOLDFAST_DATABASE_URL", office.sam.url)
        assert main(["audit"]) == 1
        wait_until(lambda: received >= {_HEARTBEAT, *_EXPECTED}, what="the alerts", log=lambda: str(received))


def test_stopping_one_of_two_installations_raises_only_its_alert(office, tmp_path):
    """
    Of each installation only the exporter runs, and the alert delays are set to 0. `make
    test-staging` runs complete installations.
    """
    names = ("production", "staging")
    for name in names:
        assert main(["deploy", "write", str(tmp_path / name), "--installation", name]) == 0
    for rules in tmp_path.glob("*/monitoring/alerts/*.yaml"):
        rules.write_text(re.sub(r"(?m)^( +for:) .+", r"\1 0m", rules.read_text()))
    folder = combine(tmp_path, [tmp_path / name for name in names])
    ports = choose_ports(tmp_path / "ports.json", [*names, "prometheus", "alertmanager"])
    jobs = {f"holdfast-exporter.{name}": ports[name] for name in names}
    with (
        exporter(office, ports["production"]),
        ExitStack() as staging,
        alertmanager(folder, ports["alertmanager"]) as received,
        prometheus(
            folder, ports["prometheus"], jobs, seconds=1, alertmanager_port=ports["alertmanager"]
        ) as monitor,
    ):
        staging.enter_context(exporter(office, ports["staging"]))
        heartbeats = {(f"heartbeat-{name}", "HoldfastHeartbeat") for name in names}
        wait_until(lambda: received >= heartbeats, what="both heartbeats", log=lambda: str(received))
        wait_until(lambda: len(monitor.query("up == 1")) == len(names), what="both exporters are up")
        # Without workers, the exporters also report on the ledger, so only this alert is compared.
        gone = partial(firing, monitor, alertname="HoldfastPoolGone", job="holdfast-exporter")
        recorded = partial(firing, monitor, alertname="HoldfastPoolGone")
        wait_until(lambda: len(recorded()) == len(names), what="the alerts for the pools that never ran")
        wait_until(lambda: not gone(), what="the alerts of the start to end", log=gone)
        staging.close()
        assert wait_until(gone, what="an alert") == {("staging", "HoldfastPoolGone")}
