"""Registering and changing a shop outside production, where one operator is enough."""

import json

import pytest

from tests.integration.command_support.command_runs import a_public_key

FUNDING = "--period-starts=funding"


def test_a_shop_is_registered_at_once_with_its_key_and_webhook(cli, tmp_path):
    out = tmp_path / "birch.json"
    url = "https://shop.invalid/webhooks"
    options = ("--reference-prefix", "BIRCH", "--ed25519", a_public_key(), "--webhook-url", url)
    assert cli("topology", "apply").exit_code == 0
    ran = cli("shop", "create", FUNDING, "birch", *options, "--out", str(out))
    assert ran.exit_code == 0, ran.err
    assert [key["is_bearer"] for key in cli("shop", "key", "list", "birch", "--json").json] == [True]
    assert url in cli("shop", "webhook", "show", "birch").out
    assert json.loads(out.read_text())["webhook_secret"].startswith("whsec_")


@pytest.fixture
def local_cli(cli, tmp_path, monkeypatch):
    """The command line in a shell that has sourced a local installation's variables."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("SHOP_BROKER_URL", "amqp://shops:secret@unused.invalid/")
    monkeypatch.setenv("HOLDFAST_SELLERS_PUBLIC_KEY", a_public_key())
    assert cli("topology", "apply").exit_code == 0
    return cli


def test_local_shop_is_created_with_defaults_and_keeps_its_queue(local_cli, tmp_path):
    ran = local_cli("shop", "create", FUNDING, "cedar-of-lebanon")
    file = tmp_path / "cedar-of-lebanon.holdfast.json"
    assert ran.exit_code == 0, ran.err
    assert "warning" not in ran.err, ran.err
    for phrase in ("7 days after the buyer's transfer", "several that add up", "14 days", "--return-limit"):
        assert phrase in ran.out
    content = json.loads(file.read_text())
    assert (content["reference_prefix"], file.stat().st_mode & 0o777) == ("CEDAROFL", 0o600)
    for name, is_bearer in (("api_key", True), ("signing_key", False)):
        found = local_cli(
            "shop", "key", "list", content["shop"], "--matching", "-", "--json", stdin=content[name]
        )
        assert [key["is_bearer"] for key in found.json] == [is_bearer]
        assert content[name] not in ran.out + ran.err
    assert "is already registered" in local_cli("shop", "create", FUNDING, content["shop"]).err
    assert json.loads(file.read_text()) == content
    assert "no more answers" in local_cli("shop", "webhook", "set", content["shop"], "--discard").err


def test_options_override_the_recommended_terms_and_an_update_keeps_them(local_cli, tmp_path):
    options = ("--http", "--no-accept-overpayments", "--unpaid-days", "0", "--scheduled-payouts")
    ran = local_cli("shop", "create", FUNDING, "fir", *options, "--json")
    assert ran.json["webhook"]["discard"] is True
    assert "warning" not in ran.err
    assert "broker_url" not in json.loads((tmp_path / "fir.holdfast.json").read_text())
    terms = local_cli("shop", "update", "fir", "--fee-bps", "30", "--json").json
    assert (terms["fee_bps"], terms["period_starts"]) == (30, "funding")
    assert not terms.get("accept_overpayments")
    assert not terms.get("unpaid_days")


def test_a_new_shop_can_require_passkeys(local_cli, harness):
    ran = local_cli("shop", "create", FUNDING, "rowan", "--require-passkey")
    other = harness.a_shop()
    assert "only with a passkey" in ran.out, ran.err
    assert "warning" not in ran.err, ran.err
    listed = {row["shop"]: row for row in local_cli("shop", "list", "--json").json}
    assert listed["rowan"]["require_passkey"] is True
    assert "require_passkey" not in listed[other]


def test_a_refused_shop_leaves_nothing_behind(local_cli, harness, tmp_path, monkeypatch):
    harness.a_shop(prefix="OAK")
    shops = local_cli("shop", "list", "--json").json
    assert "is not registered" in local_cli("shop", "update", "pine", "--fee-bps", "30").err
    for shop in ("oakland", "rf12"):
        assert "give --reference-prefix" in local_cli("shop", "create", FUNDING, shop).err
    monkeypatch.delenv("SHOP_BROKER_URL")
    assert "--broker-url or --http" in local_cli("shop", "create", FUNDING, "pine").err
    monkeypatch.setenv("HOLDFAST_ENVIRONMENT", "production")
    assert "--ed25519" in local_cli("shop", "create", FUNDING, "pine", "--http").err
    assert local_cli("shop", "list", "--json").json == shops
    assert list(tmp_path.glob("*.json")) == []


def test_period_has_no_default_and_the_error_explains_the_choice(local_cli, tmp_path):
    ran = local_cli("shop", "create", "yew")
    assert ran.exit_code == 2
    assert "Missing option '--period-starts'" in ran.err
    assert "`delivery` for parcels" in ran.err
    assert "`funding` for what the buyer gets on paying" in ran.err
    assert "yew" not in local_cli("shop", "list").out
    assert list(tmp_path.glob("*.json")) == []


@pytest.mark.parametrize(
    ("shop", "options", "postpone_days"),
    [
        ("alder", ("--period-starts=delivery",), 60),
        ("beech", ("--period-starts=delivery", "--postpone-days=0"), 0),
        ("hazel", (FUNDING,), 0),
    ],
)
def test_new_shop_with_deliveries_may_postpone_by_60_days(local_cli, harness, shop, options, postpone_days):
    assert local_cli("shop", "create", shop, *options).exit_code == 0
    assert harness.value("SELECT postpone_days FROM shops WHERE shop_id = :shop", shop=shop) == postpone_days


def test_terms_only_adds_no_key_and_writes_no_file(local_cli, tmp_path):
    create = ("shop", "create", "larch", FUNDING, "--terms-only", "--reference-prefix=LARCH")
    assert "omit it, or --http" in local_cli(*create, "--http").err
    assert local_cli(*create, "--json").json["unpaid_days"] == 14
    assert local_cli("shop", "key", "list", "larch", "--json").json == []
    assert list(tmp_path.glob("*.json")) == []
