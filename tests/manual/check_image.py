"""
The image builds, and a worker runs from it: `make test-image`. The file's name keeps it out of other runs.

Needs root, buildah and the package index, but no container engine. IMAGE_BASE may name a local image with
`python` to use in place of the Dockerfile's base.
"""

import base64
import os
import secrets
import signal
import subprocess
from pathlib import Path

import httpx
import pytest

from holdfast.sandbox.ports import choose_ports
from tests.workflow_support.child_processes import wait_until

CHECKOUT = Path(__file__).parents[2]
DOCKERFILE = "holdfast/deploy/files/Dockerfile"

pytestmark = pytest.mark.timeout(1200)


def buildah(*arguments):
    done = subprocess.run(["buildah", *arguments], cwd=CHECKOUT, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout[-3000:] + done.stderr[-3000:]
    return done.stdout.strip()


@pytest.fixture(scope="module")
def container():
    base = (
        [f"--build-arg=BASE={os.environ['IMAGE_BASE']}", "--pull=never"] if "IMAGE_BASE" in os.environ else []
    )
    tag = f"localhost/holdfast-test:{secrets.token_hex(4)}"
    files = [f"--file={DOCKERFILE}", f"--ignorefile={DOCKERFILE}.dockerignore"]
    buildah("build", "--isolation=chroot", *base, *files, f"--tag={tag}", ".")
    name = buildah("from", "--pull=never", tag)
    yield name
    buildah("rm", name)
    buildah("rmi", tag)


def run_in(container, variables=()):
    return [
        "run",
        "--isolation=chroot",
        *(f"--env={name}={value}" for name, value in dict(variables).items()),
        container,
        "--",
    ]


def test_image_has_gnupg_without_its_network_client(container):
    script = "command -v gpg; command -v gpg-agent; command -v dirmngr; true"
    assert {*buildah(*run_in(container), "sh", "-c", script).split()} == {
        "/usr/bin/gpg",
        "/usr/bin/gpg-agent",
    }


def test_image_user_is_unprivileged_and_owns_the_volume_folders(container):
    script = "id -u; stat -c %u /bank/kept /var/lib/holdfast/chain; grep -m1 -o Apache /opt/holdfast/LICENSE"
    assert buildah(*run_in(container), "sh", "-c", script).split() == ["10001", "10001", "10001", "Apache"]
    assert buildah(*run_in(container), "holdfast", "deploy", "write", "/bank/written").startswith("wrote")


def test_a_worker_becomes_ready(container, blank_database_url, broker_url, tmp_path):
    port = choose_ports(tmp_path / "ports.json", ["health"])["health"]
    variables = {
        "HOLDFAST_DATABASE_URL": blank_database_url,
        "HOLDFAST_BROKER_URL": broker_url,
        "HOLDFAST_ENCRYPTION_KEY": base64.b64encode(secrets.token_bytes(32)).decode(),
        "HOLDFAST_METRICS_PORT": port,
    }
    buildah(*run_in(container, variables), "sh", "-c", "holdfast migrate && holdfast topology apply")
    log = tmp_path / "worker.out"
    with log.open("w") as output:
        command = ["buildah", *run_in(container, variables), "holdfast", "worker", "payment"]
        worker = subprocess.Popen(command, stdout=output, stderr=output, start_new_session=True)
    try:
        wait_until(lambda: "worker_ready" in log.read_text(), what="the worker starts", log=log.read_text)
        url = f"http://127.0.0.1:{port}/readyz"
        wait_until(lambda: httpx.get(url, trust_env=False).is_success, what="it is ready", log=log.read_text)
    finally:
        os.killpg(worker.pid, signal.SIGTERM)
        worker.wait(60)
