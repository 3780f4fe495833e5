"""`holdfast shop api-key add`, and the client's `keygen --bearer`."""

import base64
import hashlib
import os
import subprocess
import sys

import pytest

from infra.crypto.bearer_keys import parse_bearer_key
from tests.integration.command_support.command_runs import a_public_key, actions_on
from tests.workflow_support.canaries import plant
from tests.workflow_support.child_processes import CHECKOUT

ADD = ("shop", "api-key", "add")
STORED = "SELECT public_key FROM sender_keys WHERE sender_id = :shop AND is_bearer"


@pytest.fixture
def shop(cli, harness):
    return harness.a_shop()


def keygen(folder, *arguments):
    return subprocess.run(
        [sys.executable, "-m", "holdfast_client", "keygen", *arguments],
        cwd=folder,
        env=os.environ | {"PYTHONPATH": str(CHECKOUT / "clients" / "python" / "src")},
        capture_output=True,
        text=True,
        check=False,
    )


def test_generated_key_is_printed_and_only_its_public_half_stored(cli, harness, shop):
    ran = cli(*ADD, shop, "--scope", "orders")
    key = parse_bearer_key(ran.out.strip())
    plant(ran.out.strip().removeprefix(f"hf_{shop}_"))
    assert ran.exit_code == 0
    assert key.shop_id == shop
    assert bytes(harness.value(STORED, shop=shop)) == key.public
    [listed] = [row for row in cli("shop", "key", "list", shop, "--json").json if row["is_bearer"]]
    assert listed["scopes"] == ["orders"]
    assert listed["key_id"] in ran.err
    assert "API key" in cli("shop", "key", "list", shop).out
    assert "shop_api_key_added" in str(actions_on(harness, shop))


def test_a_leaked_key_is_found_by_its_fingerprint(cli, shop, tmp_path):
    _, leaked = (cli(*ADD, shop, "--scope", "orders").out for _ in range(2))
    file = tmp_path / "leaked"
    listing = ("shop", "key", "list", shop)
    file.write_text(leaked)
    fingerprint = hashlib.sha256(parse_bearer_key(leaked.strip()).public).hexdigest()[:16]
    assert [key["fingerprint"] for key in cli(*listing, "--matching", str(file), "--json").json] == [
        fingerprint
    ]
    assert fingerprint in cli(*listing).out
    for content, exit_code in (("A" * 43 + "=", 1), ("hunter2", 2)):
        file.write_text(content)
        ran = cli(*listing, "--matching", str(file))
        assert ran.exit_code == exit_code
        assert content not in ran.out + ran.err


def test_no_key_is_printed_if_it_was_not_registered(cli):
    ran = cli(*ADD, "nobody", "--scope", "orders")
    assert ran.exit_code != 0
    assert "hf_" not in ran.out + ran.err


def test_client_generated_key_can_be_registered_by_its_public_half(cli, harness, shop, tmp_path):
    public = keygen(tmp_path, "--bearer", shop).stdout.strip()
    file = tmp_path / f"{shop}.api-key"
    key = parse_bearer_key(file.read_text().strip())
    assert (key.shop_id, key.public, file.stat().st_mode & 0o777) == (shop, base64.b64decode(public), 0o600)
    assert keygen(tmp_path, "--bearer", shop).stdout.strip() == public
    assert "no API key of the shop other" in keygen(tmp_path, "--bearer", "other", file.name).stderr
    assert "a shop's id" in keygen(tmp_path, "--bearer", "../A").stderr
    ids = {cli(*ADD, shop, "--scope", "orders", "--ed25519", public, "--json").json["key_id"] for _ in "12"}
    assert len(ids) == 1
    assert bytes(harness.value(STORED, shop=shop)) == key.public


@pytest.mark.parametrize(("first", "second"), [("key", "api-key"), ("api-key", "key")])
def test_key_cannot_be_both_a_signing_key_and_an_api_key(cli, shop, first, second):
    key = ("add", shop, "--scope", "orders", "--ed25519", a_public_key())
    assert cli("shop", first, *key).exit_code == 0
    refused = cli("shop", second, *key)
    assert refused.exit_code == 1
    assert "generate another one" in refused.err
