"""`holdfast shop onboard` outside production, where one operator is enough."""

import json

from tests.integration.cli.command_runs import a_public_key


def test_a_shop_is_registered_at_once_with_its_key_and_webhook(set_up, tmp_path):
    out, url = tmp_path / "birch.json", "https://shop.invalid/webhooks"
    options = ("--reference-prefix", "BIRCH", "--ed25519", a_public_key(), "--webhook-url", url)
    assert set_up("topology", "apply").exit_code == 0
    ran = set_up("shop", "onboard", "birch", *options, "--out", str(out))
    assert ran.exit_code == 0, ran.err
    assert [key["is_bearer"] for key in set_up("shop", "key", "list", "birch", "--json").json] == [True]
    assert url in set_up("shop", "webhook", "show", "birch").out
    assert json.loads(out.read_text())["webhook_secret"].startswith("whsec_")
