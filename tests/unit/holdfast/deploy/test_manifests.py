"""Manifests and Compose files match their schemas, and containers get the settings that the code needs."""

import re
import subprocess
import sys
from typing import Any

import kubernetes_validate
import pytest

from holdfast.deploy.installation import CONTAINER_CA_FILE
from infra.rabbitmq.topology import MAX_MESSAGE_BYTES
from infra.settings import Settings
from tests.integration.holdfast.deploy.install_page import commands_under
from tests.unit.holdfast.deploy.deployment_files import (
    WRITTEN,
    Manifest,
    documents,
    environment_of,
    manifests,
    of_kind,
    pod_labels,
    pod_of,
    workloads,
)

# The oldest Kubernetes that is promised, and the newest whose schemas are at hand.
KUBERNETES_VERSIONS = ("1.29", kubernetes_validate.latest_version())


def containers() -> list[Any]:
    return [
        pytest.param(manifest, container, id=f"{manifest.kind} {manifest.name}")
        for manifest in of_kind("Deployment", "StatefulSet", "Job", "CronJob")
        if manifest.name != "holdfast-fetch"
        for container in pod_of(manifest)["containers"]
    ]


@pytest.mark.parametrize("version", KUBERNETES_VERSIONS)
def test_manifests_match_the_kubernetes_schemas(version: str) -> None:
    own = [manifest for manifest in manifests() if manifest.is_kubernetes_own]
    assert {manifest.kind for manifest in own} >= {
        "Deployment",
        "StatefulSet",
        "Job",
        "PodDisruptionBudget",
        "NetworkPolicy",
    }
    for manifest in own:
        kubernetes_validate.validate(manifest.document, version, strict=True)


def test_misspelt_field_fails_schema_validation() -> None:
    """This test proves that the validation against the Kubernetes schemas can fail."""
    [deployment, *_] = of_kind("Deployment")
    misspelt = {**deployment.document, "spec": {**deployment.document["spec"], "replica": 2}}
    with pytest.raises(kubernetes_validate.ValidationError, match="replica"):
        kubernetes_validate.validate(misspelt, KUBERNETES_VERSIONS[0], strict=True)


@pytest.mark.system
def test_compose_files_match_the_compose_schema(tmp_path) -> None:
    files = [tmp_path / "compose.yaml", tmp_path / "servers.yaml"]
    for path in files:
        path.write_text(WRITTEN[path.name])
    command = [sys.executable, "-m", "check_jsonschema", "--builtin-schema", "vendor.compose-spec"]
    done = subprocess.run([*command, *files], capture_output=True, text=True, check=False, timeout=60)
    assert done.returncode == 0, done.stdout + done.stderr


def test_compose_broker_has_the_required_message_size_limit():
    assert f"-rabbit max_message_size {MAX_MESSAGE_BYTES}\n" in WRITTEN["servers.yaml"]


def test_every_kustomization_lists_all_files_of_its_folder() -> None:
    for manifest in (m for m in of_kind("Kustomization") if m.path.parent.name != "kubernetes"):
        beside = {m.path.name for m in manifests() if m.path.parent == manifest.path.parent} - {
            manifest.path.name
        }
        assert set(manifest.document["resources"]) == beside, manifest.path


def test_top_kustomization_omits_only_the_finalizing_job_and_fetch_example() -> None:
    [top] = documents("kubernetes/kustomization.yaml")
    folders = {manifest.path.parent.name for manifest in manifests()} - {"kubernetes"}
    assert folders ^ set(top["resources"]) == {"after-update", "fetch"}
    assert [name for name, text in WRITTEN.items() if "--finalize" in text] == [
        "kubernetes/after-update/contract.yaml"
    ]


def argo(manifest: Manifest, key: str, default: str = "") -> str:
    return manifest.document["metadata"].get("annotations", {}).get(f"argocd.argoproj.io/{key}", default)


def test_argo_cd_deploys_the_migration_then_approvals_then_workers_then_relay() -> None:
    pods = workloads()
    approvals = pods.pop("approvals")
    relay = pods.pop("relay")
    optional = [pods.pop(name) for name in ("bank", "webhooks", "console", "api", "sellers")]
    [migration] = [job for job in of_kind("Job") if job.name == "holdfast-set-up"]
    steps = [
        of_kind("Namespace", "ConfigMap", "NetworkPolicy", "Service"),
        [migration],
        [approvals],
        pods.values(),
        [relay],
        # Each can be unhealthy for long, and no wave may wait for that.
        [*optional, *of_kind("ScaledObject", "CronJob", "PersistentVolumeClaim", "PodDisruptionBudget")],
    ]
    waves = [{argo(manifest, "sync-wave", "0") for manifest in step} for step in steps]
    assert waves == [{str(number)} for number in range(len(steps))]
    # A PreSync hook would run before its namespace and settings exist.
    assert argo(migration, "hook") == "Sync"
    assert argo(migration, "hook-delete-policy") == "BeforeHookCreation"


def test_network_policy_allows_any_dns_server_and_the_trace_collector() -> None:
    [policy] = [
        manifest.document["spec"] for manifest in of_kind("NetworkPolicy") if manifest.name == "holdfast"
    ]
    peers = {
        (port["protocol"], port["port"]): rule.get("to")
        for rule in policy["egress"]
        for port in rule["ports"]
    }
    assert {port for port, to in peers.items() if to is None} == {("UDP", 53), ("TCP", 53)}
    assert peers["TCP", 4318] == policy["ingress"][0]["from"], "the namespace of the monitoring"


def test_every_container_variable_is_a_known_setting() -> None:
    known = {f"HOLDFAST_{name.upper()}" for name in Settings.model_fields}
    named = {
        (variable, name)
        for name, text in WRITTEN.items()
        for variable in re.findall(r"HOLDFAST_[A-Z0-9_]+", text)
    }
    assert {variable for variable, _ in named} >= {"HOLDFAST_BROKER_URL", "HOLDFAST_DRAIN_SECONDS"}
    assert {(variable, file) for variable, file in named if variable not in known} == set()


@pytest.mark.parametrize(("manifest", "container"), containers())
def test_container_gets_every_setting_that_has_no_default(
    manifest: Manifest, container: dict[str, Any]
) -> None:
    given = environment_of(container)
    required = {
        f"HOLDFAST_{name.upper()}" for name, field in Settings.model_fields.items() if field.is_required()
    }
    assert given.keys() >= ({"HOLDFAST_DATABASE_URL"} if manifest.name == "holdfast-console" else required)
    assert ("HOLDFAST_BANK_URL" in given) == (
        manifest.name in {"holdfast-payout", "holdfast-approvals", "holdfast-bank"}
    )
    assert given["HOLDFAST_ENVIRONMENT"] == "production"


@pytest.mark.parametrize(("manifest", "container"), containers())
def test_secrets_come_by_reference_only(manifest: Manifest, container: dict[str, Any]) -> None:
    for name, value in environment_of(container).items():
        if re.search(r"URL|KEY|PEPPER|PASSWORD", name) and not re.search("POOL|CONSOLE|_TLS_KEY", name):
            assert isinstance(value, dict), f"{manifest.name}: {name}"
            assert value.keys() == {"secretKeyRef"}, f"{manifest.name}: {name}"
    assert of_kind("Secret") == []


@pytest.mark.parametrize(("manifest", "container"), containers())
def test_containers_run_with_restricted_privileges(manifest: Manifest, container: dict[str, Any]) -> None:
    pod = pod_of(manifest)
    confined = container["securityContext"]
    assert pod["securityContext"]["runAsNonRoot"] is True
    assert pod["automountServiceAccountToken"] is False
    assert confined == {
        "allowPrivilegeEscalation": False,
        "readOnlyRootFilesystem": True,
        "capabilities": {"drop": ["ALL"]},
    }
    assert "memory" in container["resources"]["limits"]


@pytest.mark.parametrize(("manifest", "container"), containers())
def test_every_pod_mounts_the_ca_certificate_at_the_expected_path(manifest, container) -> None:
    mounted = {mount["mountPath"]: mount["name"] for mount in container["volumeMounts"]}
    volumes = {volume["name"]: volume for volume in pod_of(manifest)["volumes"]}
    assert volumes[mounted[CONTAINER_CA_FILE.removesuffix("/ca.pem")]]["configMap"]["name"] == "holdfast-ca"


def selects(selector, labels) -> bool:
    return selector.get("matchLabels", {}).items() <= labels.items() and all(
        expression["operator"] == "In" and labels[expression["key"]] in expression["values"]
        for expression in selector.get("matchExpressions", ())
    )


def allows(direction, peers, pod, other, port) -> bool:
    """Whether a policy of `pod` has a rule in this direction for the pod `other`."""
    return any(
        selects(peer["podSelector"], pod_labels(other)) and {"protocol": "TCP", "port": port} in rule["ports"]
        for policy in of_kind("NetworkPolicy")
        if selects(policy.document["spec"]["podSelector"], pod_labels(pod))
        for rule in policy.document["spec"].get(direction, ())
        for peer in rule.get(peers, ())
        if "podSelector" in peer
    )


def test_only_payout_and_approvals_pods_may_reach_the_bank_connector() -> None:
    pods = workloads()
    bank = pods.pop("bank")
    [service] = [
        manifest.document["spec"] for manifest in of_kind("Service") if manifest.name == "holdfast-bank"
    ]
    assert service["selector"] == pod_labels(bank)
    [port] = [port["port"] for port in service["ports"]]
    outgoing = {name for name, pod in pods.items() if allows("egress", "to", pod, bank, port)}
    incoming = {name for name, pod in pods.items() if allows("ingress", "from", bank, pod, port)}
    assert outgoing == incoming == {"payout", "approvals"}


def test_only_relay_pods_may_reach_the_api() -> None:
    pods = workloads()
    api = pods.pop("api")
    outgoing = {name for name, pod in pods.items() if allows("egress", "to", pod, api, 8470)}
    incoming = {name for name, pod in pods.items() if allows("ingress", "from", api, pod, 8470)}
    assert outgoing == incoming == {"relay"}


def test_guide_applies_the_secrets_before_it_starts_the_migration():
    """A pod does not wait for optional ConfigMaps, such as those of the CA and the schema's name."""
    namespace, secrets, migration, *_ = commands_under("Deploy with Kubernetes")
    assert "kind: Namespace" in WRITTEN[namespace.partition(" -f deploy/")[2]]
    assert secrets.endswith("secrets/secrets.yaml")
    assert migration.endswith("-k deploy/kubernetes/before-update")
