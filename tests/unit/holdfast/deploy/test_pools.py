"""Every process is deployed alike: its command, secrets, probes, disks and time to stop."""

import re
from dataclasses import replace

import pytest

from holdfast.deploy.installation import CONTAINER_CA_FILE
from holdfast.deploy.manifests import FILES
from holdfast.launcher.catalogue import PROCESSES
from infra.observability.health import LIVE_PATH, READY_PATH
from infra.postgres.roles import GRANTS
from infra.rabbitmq import publisher, supervisor
from infra.settings import Settings
from tests.unit.holdfast.deploy.deployment_files import (
    NAMES,
    WRITTEN,
    compose,
    environment_of,
    of_kind,
    pod_of,
    units,
    workloads,
)
from tools import process_files
from workers.runtime.tracing import FLUSH_SECONDS

# The longest shutdown: a process drains its current work, and then closes its connections in turn.
LONGEST_END_SECONDS = (
    Settings.model_fields["drain_seconds"].default
    + supervisor.CLOSE_SECONDS
    + publisher.CLOSE_SECONDS
    + FLUSH_SECONDS
)


def test_every_process_is_deployed_on_every_platform() -> None:
    commands = {name: ["holdfast", "worker", name] for name in NAMES}
    services = compose()["services"]
    assert {
        name: pod_of(workload)["containers"][0]["command"] for name, workload in workloads().items()
    } == commands
    assert {name: services[name]["command"] for name in NAMES} == commands
    assert {name: unit.single("Service", "ExecStart") for name, unit in units().items()} == {
        name: f"/opt/holdfast/venv/bin/holdfast worker {name}" for name in NAMES
    }
    assert len({process.host_port for process in PROCESSES.values()}) == len(PROCESSES)


def test_every_process_has_its_database_role():
    roles = {process.role for process in PROCESSES.values()} - {None}
    assert roles == GRANTS.keys() - {"operator"}, "add the role to GRANTS in infra/postgres/roles.py"


def test_generated_files_list_every_process():
    stale = [str(path) for path, text in process_files.render(PROCESSES).items() if path.read_text() != text]
    assert stale == [], "run `make contract`"


def test_new_process_appears_in_the_procfile_alerts_and_dashboards():
    new = replace(PROCESSES["query"], name="extra")
    files = {path.name: text for path, text in process_files.render({**PROCESSES, "extra": new}).items()}
    assert files["Procfile"].endswith("extra: holdfast worker extra\n")
    assert 'absent(up{job="holdfast-extra", installation=""})' in files["workers.yaml"]
    assert 'absent(up{job="holdfast-console"' not in files["workers.yaml"]
    for name in ("workers.yaml", "workers.json"):
        assert "|extra)" in files[name]
        assert "|relay)" not in files[name]


def test_each_process_gets_only_its_own_secrets() -> None:
    """An attacker who compromises one process must not get the credentials of the others."""
    named = {
        manifest.name: {
            reference["secretKeyRef"]["name"]
            for reference in environment_of(pod_of(manifest)["containers"][0]).values()
            if isinstance(reference, dict)
        }
        for manifest in of_kind("Deployment", "StatefulSet", "Job")
    }
    set_up = {"holdfast-set-up": {"holdfast-set-up"}, "holdfast-contract": {"holdfast-set-up"}}
    assert named == {f"holdfast-{name}": {f"holdfast-{name}"} for name in NAMES} | set_up
    for name in NAMES:
        service = compose()["services"][name]
        files = [
            env_file if isinstance(env_file, str) else env_file["path"] for env_file in service["env_file"]
        ]
        assert files == ["secrets/settings.env", f"secrets/{name}.env"]
        assert [volume for volume in service["volumes"] if "secrets" in volume] == [
            f"./secrets/tls:{CONTAINER_CA_FILE.removesuffix('/ca.pem')}:ro"
        ]


def test_compose_survives_a_reboot_builds_nothing_and_requires_no_variable() -> None:
    services = compose()["services"].values()
    assert {service["restart"] for service in services if service.get("profiles") != ["jobs"]} == {
        "unless-stopped"
    }
    assert not any("build" in service for service in services)
    assert ":?" not in WRITTEN["compose.yaml"], "Compose interpolates the services of every profile"


def test_named_volumes_are_writable_by_the_images_user() -> None:
    """
    Docker gives a new volume the owner of the image's folder at the mount path, or root if the image
    has no such folder.
    """
    services = compose()["services"]
    mounts = [volume.split(":") for name in (*NAMES, "evidence") for volume in services[name]["volumes"]]
    named = {target for source, target, *_ in mounts if source in compose()["volumes"]}
    [owned] = re.findall(r"install -d -o 10001 -g 10001 (.+)", (FILES / "Dockerfile").read_text())
    assert (
        named == {"/bank/kept", "/var/lib/holdfast/chain", "/var/lib/holdfast/evidence"} <= set(owned.split())
    )


def test_hash_chain_is_exported_to_a_persistent_volume() -> None:
    variable = "HOLDFAST_CHAIN_EXPORT_FOLDER"
    unit = units()["relay"]
    service = compose()["services"]["relay"]
    relay = workloads()["relay"]
    assert f"{variable}=/var/lib/{unit.single('Service', 'StateDirectory')}" in unit.all(
        "Service", "Environment"
    )
    assert f"chain:{service['environment'][variable]}" in service["volumes"]
    [container] = pod_of(relay)["containers"]
    [claim] = relay.document["spec"]["volumeClaimTemplates"]
    mount = {"name": claim["metadata"]["name"], "mountPath": environment_of(container)[variable]}
    assert mount in container["volumeMounts"]
    assert pod_of(relay)["securityContext"]["fsGroup"] == 10001


def test_connector_has_one_replica_and_a_volume_for_payment_files() -> None:
    bank = workloads()["bank"]
    assert (bank.kind, bank.document["spec"]["replicas"]) == ("StatefulSet", 1)
    assert {"name": "kept", "mountPath": "/bank/kept"} in pod_of(bank)["containers"][0]["volumeMounts"]
    assert "kept" in [claim["metadata"]["name"] for claim in bank.document["spec"]["volumeClaimTemplates"]]
    assert units()["bank"].single("Service", "StateDirectory") == units()["bank"].single("Service", "User")


@pytest.mark.parametrize("pool", NAMES)
def test_termination_grace_period_exceeds_the_longest_shutdown(pool: str) -> None:
    deployment = workloads()[pool]
    compose_seconds = int(compose()["services"][pool]["stop_grace_period"].removesuffix("s"))
    pause = pod_of(deployment)["containers"][0].get("lifecycle", {}).get("preStop")
    pause_seconds = int(pause["exec"]["command"][1]) if pause else 0
    if pool in {"api", "sellers"}:
        assert deployment.document["spec"]["replicas"] == 2
        assert pause_seconds >= 5
    assert pod_of(deployment)["terminationGracePeriodSeconds"] > pause_seconds + LONGEST_END_SECONDS
    assert compose_seconds > LONGEST_END_SECONDS
    assert int(units()[pool].single("Service", "TimeoutStopSec")) > LONGEST_END_SECONDS
    given = environment_of(pod_of(deployment)["containers"][0])["HOLDFAST_DRAIN_SECONDS"]
    assert float(str(given)) == Settings.model_fields["drain_seconds"].default


@pytest.mark.parametrize("pool", NAMES)
def test_probes_use_the_health_paths_and_the_metrics_port(pool: str) -> None:
    deployment = workloads()[pool]
    [container] = pod_of(deployment)["containers"]
    given = environment_of(container)
    [port] = container["ports"]
    assert str(port["containerPort"]) == given["HOLDFAST_METRICS_PORT"]
    assert given["HOLDFAST_METRICS_ADDRESS"] == "0.0.0.0", "kubelet asks from outside of the container"  # noqa: S104
    asked = {
        probe: (container[probe]["httpGet"]["path"], container[probe]["httpGet"]["port"])
        for probe in ("startupProbe", "livenessProbe", "readinessProbe")
    }
    assert asked == {
        "startupProbe": (LIVE_PATH, port["name"]),
        "livenessProbe": (LIVE_PATH, port["name"]),
        "readinessProbe": (READY_PATH, port["name"]),
    }
    [scraped] = [m for m in of_kind("NetworkPolicy") if m.name == "holdfast"]
    [ingress] = scraped.document["spec"]["ingress"]
    assert [entry["port"] for entry in ingress["ports"]] == [port["containerPort"]]
    service = compose()["services"][pool]
    assert f"127.0.0.1:{service['environment']['HOLDFAST_METRICS_PORT']}{LIVE_PATH}" in str(
        service["healthcheck"]["test"]
    )


@pytest.mark.parametrize("pool", NAMES)
def test_units_read_their_own_env_files_and_stay_down_if_misconfigured(pool: str) -> None:
    unit = units()[pool]
    assert unit.single("Service", "RestartPreventExitStatus") == "2", "a wrong setting does not fix itself"
    assert unit.all("Service", "EnvironmentFile") == [
        "/etc/holdfast/settings.env",
        f"/etc/holdfast/{pool}.env",
        f"-/etc/holdfast/{pool}@%i.env",
    ]
    assert unit.single("Install", "WantedBy") == "holdfast.target"
