"""`holdfast shop page enable` and `disable`."""

import pytest

from tests.integration.command_support.command_runs import a_public_key, actions_on
from tests.workflow_support.links import add_link
from workers.payout.identity.links.store import find_live_link

ENABLE = ("shop", "page", "enable")
DISABLE = ("shop", "page", "disable")


@pytest.fixture
def shop(cli, harness):
    return harness.a_shop()


def active_scopes(cli, shop):
    return [key["scopes"] for key in cli("shop", "key", "list", shop, "--json").json if key["active"]]


def name_on_page(harness, token):
    with harness.engine.connect() as connection:
        link = find_live_link(connection, token)
    return link and link.shop_name


def test_reenabling_changes_only_the_name_and_disabling_invalidates_links(cli, harness, shop):
    key = ("--ed25519", a_public_key())
    assert cli(*ENABLE, shop, "--name", "Acme", *key).exit_code == 0
    token = add_link(harness, shop, "s-1")
    for _ in range(2):
        assert cli(*ENABLE, shop, "--name", " Acmé <市场> ", *key).exit_code == 0
    assert active_scopes(cli, shop) == [["agent"]]
    assert name_on_page(harness, token) == "Acmé <市场>"
    assert str(actions_on(harness, shop)).count("shop_page_enabled") == 2
    assert "is disabled" in cli(*DISABLE, shop).out
    assert active_scopes(cli, shop) == []
    assert name_on_page(harness, token) is None
    assert "was not enabled" in cli(*DISABLE, shop).out


def test_disabling_revokes_the_pages_keys_but_not_the_shops(cli, shop):
    cli("shop", "key", "add", shop, "--scope", "sellers", "--ed25519", a_public_key())
    for _ in range(2):
        cli(*ENABLE, shop, "--name", "Acme", "--ed25519", a_public_key())
    assert len(cli(*DISABLE, shop, "--json").json["revoked"]) == 2
    assert active_scopes(cli, shop) == [["sellers"]]


def test_page_key_cannot_be_given_another_scope(cli, shop):
    key = ("--ed25519", a_public_key())
    cli(*ENABLE, shop, "--name", "Acme", *key)
    refused = cli("shop", "key", "add", shop, "--scope", "sellers", *key)
    assert refused.exit_code == 1
    assert "its page's key" in refused.err
    assert cli("shop", "key", "add", shop, "--scope", "agent", "--ed25519", a_public_key()).exit_code == 2


@pytest.mark.parametrize(
    ("options", "error"),
    [
        (("--name", "Acme"), "HOLDFAST_SELLERS_PUBLIC_KEY"),
        (("--name", "Acme", "--ed25519", "AAAA"), "--ed25519"),
        (("--name", " "), "1 to 60 characters"),
        (("--name", "a\nb"), "one line"),
    ],
)
def test_invalid_option_is_refused_with_a_specific_error(cli, shop, options, error):
    refused = cli(*ENABLE, shop, *options)
    assert refused.exit_code != 0, refused.err
    assert error in refused.err, refused.err
    assert active_scopes(cli, shop) == []


def test_scheduled_payouts_are_switched_on_and_off(cli, shop):
    def add(*options):
        return cli("shop", "update", shop, *options, "--json").json.get("scheduled_payouts")

    assert cli("topology", "apply").exit_code == 0
    assert [add("--scheduled-payouts"), add(), add("--no-scheduled-payouts")] == [True, True, None]
