"""
Real tools accept the deployment files: `make test-deploy`. The file's name keeps it out of other runs.

Needs docker-compose, etcd, kube-apiserver and kubectl on the PATH; conda-forge has them as docker-compose,
etcd, kubernetes-server and kubernetes-client. No container runs. CRD_FOLDER may name a folder with the
CustomResourceDefinitions of KEDA and the Prometheus Operator; without it, their fields are not checked.
"""

import json
import os
import secrets
import shutil
import subprocess
from contextlib import ExitStack
from pathlib import Path

import pytest
import yaml
from cryptography.hazmat.primitives import serialization

from holdfast.deploy.identity import Identity
from holdfast.deploy.manifests import DEFAULT_IMAGE, write_files
from holdfast.deploy.processes import AUDIT, JOBS, SET_UP
from holdfast.deploy.secret_files import CA_FILE, KUBERNETES_SECRETS, SETTINGS, SecretFiles
from holdfast.deploy.secret_plan import Addresses, InUse, add_missing_secrets
from holdfast.launcher.catalogue import PROCESSES
from holdfast.sandbox.ports import choose_ports
from infra.files import write_whole
from tests.integration.infra.tls.throwaway_ca import ThrowawayCa
from tests.unit.holdfast.deploy.deployment_files import NAMES, manifests, of_kind, pod_of
from tests.workflow_support.child_processes import wait_until


def program(name):
    found = shutil.which(name)
    assert found is not None, f"{name} is not on the PATH"
    return found


@pytest.fixture
def secret_files(tmp_path):
    """Write the deployment files, and beside them the secrets that `holdfast init` would generate."""
    write_files(tmp_path, image=DEFAULT_IMAGE, overwrite=False)
    files = SecretFiles(tmp_path / "secrets")
    files.add(SETTINGS, "environment", "production")
    addresses = Addresses(
        "postgresql://db.invalid/holdfast?sslmode=verify-full&sslrootcert=/etc/holdfast/tls/ca.pem",
        "amqps://mq.invalid/holdfast",
        "https://bank.invalid",
    )
    add_missing_secrets(
        files, [SET_UP, *PROCESSES.values(), AUDIT], addresses, InUse((), (), has_schema=False), "hausbank"
    )
    for name in files.added:
        files.write(name)
    write_whole(files.folder / CA_FILE, ThrowawayCa(tmp_path, "ca").file.read_text())
    files.write_kubernetes_secrets([SET_UP, *PROCESSES.values(), AUDIT], namespace="holdfast", more={})
    return files


def compose_services(folder, *options, **variables):
    command = [program("docker-compose"), *options, "config", "--format", "json"]
    environment = {"HOME": str(folder), **variables}
    done = subprocess.run(command, cwd=folder, env=environment, capture_output=True, text=True, check=False)
    assert (done.returncode, done.stderr) == (0, "")
    return json.loads(done.stdout)["services"]


def test_compose_gives_each_process_the_variables_of_its_secrets_file(secret_files, tmp_path):
    services = compose_services(tmp_path, "--profile", "*")
    assert services.keys() == {*NAMES, *(job.name for job in JOBS), "fetch", "prometheus", "grafana"}
    for name in NAMES:
        assert secret_files.environment(name).items() <= services[name]["environment"].items()


def test_compose_loads_without_the_secrets_files_of_optional_services(secret_files, tmp_path):
    for process in PROCESSES.values():
        if process.optional:
            secret_files.path(process.name).unlink()
    assert compose_services(tmp_path).keys() == {
        "prometheus",
        *(process.name for process in PROCESSES.values() if not process.optional),
    }


def test_compose_reads_the_trial_servers_alone_and_with_the_workers(secret_files, tmp_path):
    passwords = {"POSTGRES_PASSWORD": "a", "RABBITMQ_PASSWORD": "b"}
    alone = compose_services(tmp_path, "-f", "servers.yaml", "--profile", "init", **passwords)
    assert alone.keys() == {"postgres", "rabbitmq", "init"}
    assert {"postgres", "payment"} < compose_services(
        tmp_path, "-f", "servers.yaml", "-f", "compose.yaml", **passwords
    ).keys()


@pytest.mark.parametrize("identity", [Identity(), Identity("staging", "staging")], ids=["unnamed", "named"])
def test_kustomize_builds_the_whole_installation_without_the_finalizing_job(identity, tmp_path):
    write_files(tmp_path, image=DEFAULT_IMAGE, overwrite=False, identity=identity)
    built = subprocess.check_output([program("kubectl"), "kustomize", tmp_path / "kubernetes"])
    documents = {
        (document["kind"], document["metadata"]["name"]): document for document in yaml.safe_load_all(built)
    }
    del documents["Namespace", identity.namespace]
    assert {document["metadata"]["namespace"] for document in documents.values()} == {identity.namespace}
    everything = {
        (manifest.kind, manifest.name)
        for manifest in manifests()
        if manifest.kind not in {"Kustomization", "Namespace"}
    }
    assert everything ^ documents.keys() == {
        ("Job", "holdfast-contract"),
        ("CronJob", "holdfast-fetch"),
        ("NetworkPolicy", "holdfast-fetch"),
    }


def server_options(folder, ports, token, ca):
    """Write the servers' files, and return each program's options."""
    certificate, key = ca.issue("127.0.0.1")
    private = serialization.load_pem_private_key(key.read_bytes(), None)
    public = private.public_key().public_bytes(
        serialization.Encoding.PEM, serialization.PublicFormat.SubjectPublicKeyInfo
    )
    (folder / "public.pem").write_bytes(public)
    (folder / "tokens").write_text(f"{token},admin,1,system:masters\n")
    (folder / "config").touch()
    etcd, peer = (f"http://127.0.0.1:{ports[name]}" for name in ("etcd", "peer"))
    return {
        "etcd": f"--listen-client-urls={etcd} --advertise-client-urls={etcd} --listen-peer-urls={peer}"
        f" --initial-advertise-peer-urls={peer} --initial-cluster=default={peer} --unsafe-no-fsync",
        "kube-apiserver": f"--etcd-servers={etcd} --bind-address=127.0.0.1 --advertise-address=127.0.0.1"
        f" --secure-port={ports['api']} --endpoint-reconciler-type=none --cert-dir=."
        f" --tls-cert-file={certificate} --tls-private-key-file={key} --token-auth-file=tokens"
        " --authorization-mode=RBAC"
        f" --service-account-key-file=public.pem --service-account-signing-key-file={key}"
        " --service-account-issuer=https://issuer.invalid --service-cluster-ip-range=192.0.2.0/24",
    }


@pytest.fixture
def kubectl(tmp_path):
    """Start etcd and an API server on loopback, and return a function that runs kubectl against it."""
    folder = tmp_path / "cluster"
    folder.mkdir()
    ports = choose_ports(folder / "ports.json", ["etcd", "peer", "api"])
    token = secrets.token_hex(16)
    ca = ThrowawayCa(folder, "ca")
    commands = server_options(folder, ports, token, ca)
    client = f"--kubeconfig=config --server=https://127.0.0.1:{ports['api']} --token={token}"
    client += f" --certificate-authority={ca.file}"

    def run(*arguments, given=None, check=True):
        command = [program("kubectl"), *client.split(), "--warnings-as-errors", *arguments]
        done = subprocess.run(
            command,
            cwd=folder,
            env={"HOME": str(folder)},
            input=given,
            capture_output=True,
            text=True,
            check=False,
        )
        assert done.returncode == 0 or not check, done.stdout + done.stderr
        return done

    with ExitStack() as leaving:
        for name, options in commands.items():
            log = leaving.enter_context((folder / f"{name}.out").open("w"))
            server = subprocess.Popen(
                [program(name), *options.split()], cwd=folder, env={}, stdout=log, stderr=log
            )
            leaving.callback(server.wait)
            leaving.callback(server.kill)
        wait_until(
            lambda: run("get", "--raw=/readyz", check=False).returncode == 0,
            what="the API server is ready",
            log=(folder / "kube-apiserver.out").read_text,
            poll_seconds=1,
        )
        yield run


def definitions():
    """Return the definitions of the custom resources: the real ones, or ones that accept any field."""
    if "CRD_FOLDER" in os.environ:
        return "\n---\n".join(path.read_text() for path in Path(os.environ["CRD_FOLDER"]).glob("*.yaml"))
    kinds = {
        manifest.kind: manifest.document["apiVersion"]
        for manifest in manifests()
        if not manifest.is_kubernetes_own
    }
    schema = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
    return yaml.safe_dump_all(
        {
            "apiVersion": "apiextensions.k8s.io/v1",
            "kind": "CustomResourceDefinition",
            "metadata": {"name": f"{kind.lower()}s.{group}"},
            "spec": {
                "group": group,
                "scope": "Namespaced",
                "names": {"kind": kind, "plural": f"{kind.lower()}s"},
                "versions": [{"name": version, "served": True, "storage": True, "schema": schema}],
            },
        }
        for kind, (group, version) in ((kind, name.split("/")) for kind, name in kinds.items())
        if kind != "Kustomization"
    )


def test_an_api_server_accepts_every_manifest_and_admits_every_pod(secret_files, kubectl, tmp_path):
    kubectl("create", "-f", "-", given=definitions())
    # kubectl fails at once while a definition has no conditions yet.
    wait = ("wait", "--for=condition=Established", "crd", "--all")
    wait_until(lambda: kubectl(*wait, check=False).returncode == 0, what="the definitions are established")
    folders = sorted((tmp_path / "kubernetes").glob("*/"), key=lambda folder: folder.name != "before-update")
    created = [line for folder in folders for line in kubectl("apply", "-k", folder).stdout.splitlines()]
    assert len(created) == len([manifest for manifest in manifests() if manifest.kind != "Kustomization"])
    kubectl("apply", "-k", tmp_path / "kubernetes")
    kubectl("apply", "--server-side", "-f", secret_files.folder / KUBERNETES_SECRETS)
    # No controller runs, so create what they would: the service account, and a pod of each template.
    kubectl("create", "serviceaccount", "default", "--namespace=holdfast")
    pods = []
    for manifest in of_kind("Deployment", "StatefulSet", "Job", "CronJob"):
        spec = pod_of(manifest)
        for claim in manifest.document["spec"].get("volumeClaimTemplates", ()):
            name = claim["metadata"]["name"]
            spec["volumes"].append({"name": name, "persistentVolumeClaim": {"claimName": name}})
        metadata = {"name": manifest.name, "namespace": "holdfast"}
        pods.append({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec})
    kubectl("create", "--dry-run=server", "-f", "-", given=yaml.safe_dump_all(pods))
    pods[0]["spec"]["hostNetwork"] = True
    refused = kubectl("create", "--dry-run=server", "-f", "-", given=yaml.safe_dump(pods[0]), check=False)
    assert "violates PodSecurity" in refused.stderr
