"""Real processes serve health checks on their own ports."""

import sys
from contextlib import ExitStack
from pathlib import Path

import httpx
from sqlalchemy import func, select

from holdfast.sandbox.ports import choose_ports
from infra.postgres.advisory_locks import AdvisoryLock, lock_key
from tests.workflow_support.harness import database_engine
from tests.workflow_support.postgres_pair import eventually
from tests.workflow_support.system import Process, System


def test_worker_reports_liveness_and_readiness_and_refuses_a_used_port(
    system: System, tmp_path: Path
) -> None:
    port = choose_ports(tmp_path / "ports.json", ["health"])["health"]
    environment = system.environment | {"HOLDFAST_METRICS_PORT": str(port)}
    command = [sys.executable, "-m", "workers.payment.worker"]
    process = Process("payment-health", command, environment, tmp_path)
    process.start()
    process.wait_until_ready()
    eventually(
        lambda: "not been checked yet" not in httpx.get(f"http://127.0.0.1:{port}/readyz").text,
        "the database and the broker are checked",
    )
    answers = {
        path: httpx.get(f"http://127.0.0.1:{port}{path}") for path in ("/livez", "/readyz", "/metrics")
    }
    assert {path: answer.status_code for path, answer in answers.items()} == dict.fromkeys(answers, 200), {
        path: answer.text for path, answer in answers.items()
    }
    second = Process("payment-second", command, environment, tmp_path)
    second.start()
    assert second.ends_by_itself() == 2
    assert "HOLDFAST_METRICS_PORT" in second.log
    assert process.stop() == 0


def test_relay_is_ready_after_a_checkpoint_and_exports_replay_stream_age(
    system: System, tmp_path: Path
) -> None:
    port = choose_ports(tmp_path / "ports.json", ["health"])["health"]
    environment = system.environment | {"HOLDFAST_METRICS_PORT": str(port)}
    relay = Process("relay-health", [sys.executable, "-m", "workers.relay.worker"], environment, tmp_path)

    def readiness() -> str:
        try:
            return httpx.get(f"http://127.0.0.1:{port}/readyz").text.strip()
        except httpx.TransportError:
            return "no answer"

    with database_engine(system.environment["HOLDFAST_DATABASE_URL"]) as engine, ExitStack() as running:
        with engine.connect().execution_options(isolation_level="AUTOCOMMIT") as connection:
            key = lock_key(connection, AdvisoryLock.HIGH_WATER)
            connection.execute(select(func.pg_advisory_lock(key)))
            relay.start()
            running.callback(relay.stop)
            eventually(lambda: "first checkpoint" in readiness(), "only the checkpoint is missing")
            connection.execute(select(func.pg_advisory_unlock(key)))
        relay.wait_until_ready()
        eventually(lambda: readiness() == "ok", "the relay is ready")
        eventually(
            lambda: (
                "holdfast_replay_stream_age_seconds{" in httpx.get(f"http://127.0.0.1:{port}/metrics").text
            ),
            "the stream is measured",
        )
