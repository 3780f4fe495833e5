"""The shipped PostgreSQL settings allow the connections that the shipped deployments can open."""

import re
from pathlib import Path

import yaml

from holdfast.launcher.catalogue import PROCESSES
from infra.postgres.engine import create_database_engine
from infra.postgres.fitness import POOLS
from infra.settings import parse_settings
from tests.unit.holdfast.deploy.deployment_files import NAMES, WRITTEN, of_kind, workloads

CHECKOUT = Path(__file__).parents[4]
PATRONI = yaml.safe_load((CHECKOUT / "infra" / "postgres" / "patroni.yml").read_text())
MAX_CONNECTIONS = PATRONI["bootstrap"]["dcs"]["postgresql"]["parameters"]["max_connections"]
# The superuser's reserve, the set-up job, and operators' shells and console sessions.
OTHERS = 40


def per_process():
    [shared] = of_kind("ConfigMap")
    variables = {
        "HOLDFAST_DATABASE_URL": "postgresql://db.invalid/holdfast",
        "HOLDFAST_BROKER_URL": "amqp://mq.invalid",
        "HOLDFAST_ENCRYPTION_KEY": "A" * 43 + "=",
        "HOLDFAST_DATABASE_POOL_SIZE": shared.document["data"]["HOLDFAST_DATABASE_POOL_SIZE"],
    }
    pool = create_database_engine(parse_settings(variables), application_name="never connects").pool
    return pool.size() + pool._max_overflow


def test_patroni_allows_enough_connections_for_a_rolling_update_at_maximum_scale():
    scaled = {scaler.name: scaler.document["spec"]["maxReplicaCount"] for scaler in of_kind("ScaledObject")}
    pods = 0
    for workload in workloads().values():
        spec = workload.document["spec"]
        pods += scaled.get(workload.name) or spec["replicas"]
        pods += spec["strategy"]["rollingUpdate"]["maxSurge"] if workload.kind == "Deployment" else 0
    assert pods * per_process() + OTHERS <= MAX_CONNECTIONS


def test_manifests_and_manual_state_the_same_connection_limits():
    autoscaling = WRITTEN["kubernetes/workers/autoscaling.yaml"]
    for text in (autoscaling, (CHECKOUT / "docs/operate/containers.md").read_text()):
        assert re.findall(r"max_connections = (\d+)", text) == [str(MAX_CONNECTIONS)]
    for text in (autoscaling, (CHECKOUT / "docs/operate/scaling.md").read_text()):
        assert re.findall(r"up to (\d+) (?:database conn|of the database)", text) == [str(per_process())]


def test_doctor_counts_one_connection_pool_per_process_with_a_database_role():
    assert sum(process.role is not None for process in PROCESSES.values()) == POOLS


def test_trial_max_connections_suffices_for_one_process_of_each_kind():
    [allowed] = re.findall(r"max_connections=(\d+)", WRITTEN["servers.yaml"])
    assert len(NAMES) * per_process() + OTHERS <= int(allowed)
