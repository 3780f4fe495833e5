"""The examples that need only HTTP: the TypeScript shop, and encrypting a seller's secrets for curl."""

import json
import os
import secrets
import shutil
import subprocess
import sys

import pytest

from holdfast.launcher.catalogue import PROCESSES
from holdfast.sandbox.ports import choose_ports
from tests.workflow_support.http_api import add_api_key, an_http_shop, running_api
from tests.workflow_support.plain_shops import PLAIN
from tests.workflow_support.system import CHECKOUT, Process
from tests.workflow_support.webhook_receiver import a_secret


@pytest.fixture(scope="module")
def api(system, tmp_path_factory):
    with running_api(system, tmp_path_factory.mktemp("api")) as running:
        yield running


@pytest.fixture
def webhooks(system, tmp_path):
    command = [sys.executable, "-m", PROCESSES["webhooks"].module]
    process = Process("webhooks", command, dict(system.environment), tmp_path)
    process.start()
    try:
        process.wait_until_ready()
        yield
        assert process.stop() == 0, process.log
    finally:
        process.kill()


def run(*command, folder, **variables):
    done = subprocess.run(
        command,
        cwd=folder,
        env=os.environ | variables,
        capture_output=True,
        text=True,
        timeout=240,
        check=False,
    )
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


@pytest.mark.release
@pytest.mark.usefixtures("webhooks")
def test_the_typescript_shop_compiles_strictly_and_goes_from_order_to_payout(system, api, tmp_path):
    folder = tmp_path / "shop"
    built = shutil.ignore_patterns("node_modules", "dist", "holdfast.d.ts")
    shutil.copytree(CHECKOUT / "examples" / "typescript", folder, ignore=built)
    run("npm", "ci", "--ignore-scripts", "--no-audit", "--no-fund", "--silent", folder=folder)
    run("npm", "run", "build", folder=folder, SHOP_API_URL=api.url)

    shop = f"ts{secrets.token_hex(4)}"
    secret = tmp_path / "secret"
    port = choose_ports(tmp_path / "ports.json", ["shop"])["shop"]
    secret.write_text(a_secret())
    terms = ("--protection-days", "3", "--period-starts", "funding", "--fee-bps", "250")
    system.holdfast("shop", "create", *PLAIN, shop, *terms, "--reference-prefix", shop.upper())
    endpoint = ("--url", f"http://127.0.0.1:{port}/", "--secret-file", str(secret))
    system.holdfast("shop", "webhook", "set", shop, *endpoint)
    printed = run(
        "node",
        "dist/shop.js",
        folder=folder,
        SHOP_API_URL=api.url,
        SHOP_API_KEY=add_api_key(system, shop)[1],
        HOLDFAST_BANK_URL=system.bank_url,
        WEBHOOK_SECRET=secret.read_text(),
        WEBHOOK_PORT=str(port),
    )
    held, released, paid, *reported = printed.splitlines()
    assert (held[:9], released, paid[:8], paid[-4:]) == ("held 1000", "released 975", "paid 975", "3000")
    assert reported == [
        "the order is released, with a commission of 25",
        "settled withdrawals: 975",
        "the feed has a release of 975",
    ]


def test_request_encrypted_by_the_sealing_example_enrols_a_seller(system, api, tmp_path):
    shop, signer = an_http_shop(system, api)
    (tmp_path / "holdfast-keys.json").write_text(shop.get("keys").text)
    account = {"type": "iban", "iban": "DE89370400440532013000", "holder_name": "Seller One"}
    fields = {"seller_id": "s-1", "destination_id": "d-1"}
    given = map(json.dumps, (fields, {"password": "correct horse", "destination": account}))
    body = run(
        sys.executable, CHECKOUT / "examples" / "seal.py", signer.id, "enrol-1", *given, folder=tmp_path
    )
    assert shop.ask("seller.enrolled", json.loads(body), "enrol-1").json()["type"] == "seller.accepted"
    assert shop.get("seller", seller_id="s-1").json()["can_withdraw"]
