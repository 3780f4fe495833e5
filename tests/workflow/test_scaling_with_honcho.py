"""The commands of docs/operate/scaling.md run two copies of each pool, which work off a measured backlog."""

import json
import os
import re
import shlex
import shutil
import subprocess
from contextlib import closing, contextmanager, suppress

import httpx
import pytest
from prometheus_client.parser import text_string_to_metric_families

from holdfast.sandbox.installation import Installation
from holdfast.sandbox.ports import choose_ports, is_free
from holdfast.sandbox.process_states import metrics_ports
from tests.workflow_support.child_processes import wait_until
from tests.workflow_support.outsider import PASSWORD, Ed25519Key, Shop, fresh, order_data
from tests.workflow_support.plain_shops import PLAIN
from tests.workflow_support.system import CHECKOUT

POOLS = ("payment", "escrow", "payout")
SECONDS = 120


def local_commands():
    page = (CHECKOUT / "docs/operate/scaling.md").read_text()
    [block] = [block for block in page.split("```")[1::2] if "make up" in block]
    return re.findall(r"^\$ (.+)$", block, flags=re.MULTILINE)


@pytest.fixture
def installation(tmp_path):
    """The page's `make up`, in a folder of its own."""
    variable, make, target = shlex.split(local_commands()[0])
    assert (make, target) == ("make", "up")
    name, _, scale = variable.partition("=")
    quick = {"HOLDFAST_SWEEP_SECONDS": "1", "HOLDFAST_EXPORTER_SECONDS": "1"}
    local = Installation(tmp_path / ".local", caller={"PATH": os.environ["PATH"], name: scale, **quick})
    try:
        local.up()
        yield local
    finally:
        local.down()


@pytest.fixture
def shop(installation):
    key = Ed25519Key()
    installation.run_command("shop", "create", *PLAIN, "acme", "--reference-prefix", "ACME")
    scopes = ("--scope", "orders", "--scope", "sellers")
    installation.run_command("shop", "key", "add", "acme", *scopes, "--ed25519", key.public)
    holdfast_keys = json.loads(installation.run_command("keys", "public", "--json"))["keys"]
    with closing(Shop(installation.shops_broker_url, "acme", key, holdfast_keys, prefix="ACME")) as client:
        yield client


def read_backlog(installation):
    port = metrics_ports(installation.folders)["exporter.1"]
    metrics = httpx.get(f"http://127.0.0.1:{port}/metrics", trust_env=False).text
    [family] = [
        family
        for family in text_string_to_metric_families(metrics)
        if family.name == "holdfast_backlog_items"
    ]
    return {
        (sample.labels["pool"], sample.labels["work"]): sample.value
        for sample in family.samples
        if sample.value
    }


def a_withdrawal(shop):
    outside = {
        "withdrawal_id": fresh("w"),
        "seller_id": fresh("s"),
        "amount": 100,
        "currency": "CNY",
        "destination_id": "d-1",
    }
    event_id, data = shop.seals(outside, password=PASSWORD)
    return shop.event("withdrawal.requested", data, event_id=event_id)


def give_metrics_port(installation, pool):
    """Give a pool one port, as `holdfast init` does; return those that its two copies should use."""
    while True:
        port = choose_ports(installation.folder / f"{fresh(pool)}.json", ["metrics"])["metrics"]
        if is_free(port + 100):
            break
    with (installation.env_dir / f"{pool}.env").open("a") as file:
        file.write(f"HOLDFAST_METRICS_PORT={port}\n")
    return [port, port + 100]


def is_ready(port):
    with suppress(httpx.TransportError):
        return httpx.get(f"http://127.0.0.1:{port}/readyz", trust_env=False).is_success
    return False


@contextmanager
def honcho(folder):
    """Type the page's other commands; yield a check that honcho still runs."""
    shutil.copy(CHECKOUT / "Procfile", folder)
    *preparations, start = local_commands()[1:]
    script = "\n".join([*preparations, f"exec env {start}"])
    log = folder / "honcho.log"
    with log.open("w") as output:
        process = subprocess.Popen(
            ["bash", "-ec", script],
            cwd=folder,
            env={"PATH": os.environ["PATH"]},
            stdout=output,
            stderr=output,
        )

    def is_running():
        assert process.poll() is None, log.read_text()
        return True

    try:
        yield is_running
    finally:
        process.terminate()
        process.wait()


@pytest.mark.release
def test_two_copies_of_each_pool_work_off_the_backlog_in_the_gauge(installation, shop, tmp_path):
    shop.publish(shop.message(*(shop.event("order.paid", order_data()) for _ in range(30)), batch=True))
    shop.publish(shop.message(*(a_withdrawal(shop) for _ in range(12)), batch=True))
    backlog = {("payment", "orders"): 30, ("payout", "withdrawals"): 12}
    wait_until(lambda: read_backlog(installation) == backlog, "the backlog is counted", timeout_s=SECONDS)

    ports = [port for pool in POOLS for port in give_metrics_port(installation, pool)]
    with honcho(tmp_path) as is_running:
        wait_until(lambda: is_running() and all(map(is_ready, ports)), "six copies run", timeout_s=SECONDS)
        shop.wait_for_events(lambda event: event.type == "order.held", 30)
        shop.wait_for_events(lambda event: event.type == "withdrawal.rejected", 12)
        wait_until(lambda: read_backlog(installation) == {}, "the backlog is gone", timeout_s=SECONDS)
        assert is_running()
