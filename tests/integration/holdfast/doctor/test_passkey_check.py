"""`holdfast doctor` reports what keeps sellers from using passkeys, until its remedy is followed."""

from urllib.parse import urlsplit

import pytest
from sqlalchemy import text

from holdfast.doctor.database import check_database
from holdfast.doctor.diagnosis import merge_by_name
from holdfast.doctor.passkeys import check_passkeys
from holdfast.office.shops.terms.commands import UpdateShop
from infra.postgres.roles import role_name
from infra.settings import load_settings
from tests.integration.command_support.command_runs import a_public_key
from tests.workflow_support.commands import execute
from tests.workflow_support.passkeys import ORIGIN, Device
from tests.workflow_support.shops import HandlerShop

HOST = urlsplit(ORIGIN).hostname


@pytest.fixture
def shop(cli, harness):
    """A shop that requires passkeys, with the seller page enabled and one passkey registered."""
    shop = HandlerShop(harness)
    enable_page(cli, shop)
    execute(harness, UpdateShop(shop=shop.id, require_passkey=True))
    harness.send_seller_requests(shop.platform.enrols("s-1", registers=Device()))
    yield shop
    execute(harness, UpdateShop(shop=shop.id, require_passkey=False))
    if harness.value("SELECT passkey_id FROM sellers WHERE shop_id = :shop", shop=shop.id):
        reset_password(cli, shop)


def enable_page(holdfast, shop):
    ran = holdfast("shop", "page", "enable", shop.id, "--name", "Acme", "--ed25519", a_public_key())
    assert ran.exit_code == 0


def reset_password(holdfast, shop):
    request = shop.platform.requests_reset("s-1")
    shop.harness.send_seller_requests(request)
    options = ("--event", request.envelope.id, "--identity-check", "a call", "--why", "new host name")
    for operator in ("ada", "ben"):
        ran = holdfast("seller", "reset-password", shop.id, "s-1", *options, "--operator", operator)
    assert "the old password is invalid" in ran.out, ran
    shop.harness.send_seller_requests(shop.platform.sets_password("s-1", "a second password"))


def examine(harness, url, role="operator"):
    with harness.engine.begin() as connection:
        connection.execute(text(f"SET LOCAL ROLE {role_name(role)}"))
        return next(iter(merge_by_name(check_passkeys(connection, load_settings(sellers_url=url)))), None)


def test_passkey_check_is_omitted_if_no_shop_uses_passkeys(cli, harness):
    HandlerShop(harness).enrol("s-1")
    assert examine(harness, None) is None
    assert examine(harness, "http://127.0.0.1:8490") is None
    assert examine(harness, ORIGIN, role="viewer") is None


def test_passkey_of_an_old_host_name_is_reported_until_reset(cli, harness, shop, monkeypatch):
    moved = f"https://new.{HOST}"
    monkeypatch.setenv("HOLDFAST_SELLERS_URL", moved)
    [found] = merge_by_name(finding for finding in check_database() if finding.name == "passkeys")
    assert found.level == "warning"
    assert found.detail.endswith(f"stranded by a new host name: 1 of shop {shop.id} for {HOST}")
    for url in (ORIGIN, f"https://{HOST.upper()}:9443/"):
        found = examine(harness, url)
        assert (found.level, found.detail) == ("ok", f"1 registered for {HOST}")
    reset_password(cli, shop)
    assert examine(harness, moved).level == "ok"


def test_passkeys_need_a_host_name_in_the_seller_page_url(harness, shop):
    for url in ("http://127.0.0.1:8490", "http://[::1]"):
        found = examine(harness, url)
        assert found.level == "error"
        assert "has the IP address" in found.detail
        assert f"host name {HOST}," in found.remedy
        assert "reset" not in found.remedy
    found = examine(harness, None)
    assert (found.level, found.detail) == ("warning", "not checked: HOLDFAST_SELLERS_URL is not set")


def test_disabled_seller_page_is_reported_if_passkeys_are_in_use(cli, harness, shop):
    cli("shop", "page", "disable", shop.id)
    found = examine(harness, ORIGIN)
    assert found.level == "error"
    assert f"not enabled for {shop.id}" in found.detail
    execute(harness, UpdateShop(shop=shop.id, require_passkey=False))
    assert examine(harness, ORIGIN).level == "warning"
    enable_page(cli, shop)
    assert examine(harness, ORIGIN).level == "ok"
