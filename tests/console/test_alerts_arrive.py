"""What waits for an operator reaches a person, through the exporter, Prometheus and Alertmanager."""

import os
import subprocess
from contextlib import contextmanager

from holdfast.cli.app import main
from holdfast.deploy.manifests import DEFAULT_IMAGE, write_files
from holdfast.launcher.catalogue import PROCESSES
from holdfast.sandbox.ports import choose_ports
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
        "HOLDFAST_DATABASE_URL": office.a_login("exporter", options="IN ROLE {viewer}").url,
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
        assert main(["audit", "--full"]) == 1
        wait_until(lambda: received >= {_HEARTBEAT, *_EXPECTED}, what="the alerts", log=lambda: str(received))
