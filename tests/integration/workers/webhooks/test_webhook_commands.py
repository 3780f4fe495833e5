"""`holdfast shop webhook`: its refusals, dual control, and where the secret never appears."""

import base64
import secrets

import pytest

from holdfast.doctor.shops import check_webhooks
from infra.crypto.encryption import Vault
from infra.crypto.signatures import parse_hmac_secret
from infra.keys.reencryption import ENCRYPTED, count_under_other_keys, reencrypt
from tests.workflow_support import canaries
from tests.workflow_support.child_processes import wait_until
from tests.workflow_support.harness import ENCRYPTION_KEY, database_engine
from workers.webhooks.store import find_secrets

URL = "https://shop.invalid/hooks"


@pytest.fixture
def production(staff):
    staff.harness.execute("UPDATE deployment SET production = true")
    yield
    staff.harness.execute("UPDATE deployment SET production = false")


def stored_secrets(shop, vault=None):
    with shop.harness.engine.connect() as connection:
        return [secret.decrypt(vault or shop.harness.vault) for secret in find_secrets(connection, shop.id)]


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ((), "give --url or --discard"),
        (("--url", URL, "--discard"), "--discard takes no"),
        (("--url", "shop.invalid"), "must be a URL"),
        (("--url", URL, "--type", "order.paid"), "order.held"),
        (("--url", URL, "--secret-file", "-"), "starts with whsec_"),
        (("--rotate-secret",), "give --url"),
    ],
)
def test_bad_options_change_nothing(a_shop, options, message):
    shop = a_shop()
    ran = shop.run("set", *options, stdin="hunter2")
    assert ran.exit_code > 0
    assert ran.out == ""
    assert message in ran.err
    assert "hunter2" not in ran.err
    for word in ("show", "test", "retry", "remove"):
        assert "has no webhook endpoint" in shop.run(word).err


def test_secret_is_printed_once_and_kept_when_the_url_changes(a_shop, staff):
    shop = a_shop()
    [secret] = [word for word in shop.run("set", "--url", URL).out.split() if word.startswith("whsec_")]
    assert "whsec_" not in shop.run("set", "--url", URL).out + shop.run("show").out
    form = f"/actions/shop-webhook-set?shop={shop.id}"
    staff.browser(staff.ada).run(form, staff.ada.password, url=f"{URL}/2", why="moved")
    shop.must("set", "--secret-file", "-", stdin=f"{secret}\r\n")
    assert shop.must("show")["url"] == f"{URL}/2"
    assert stored_secrets(shop) == [parse_hmac_secret(secret)]
    actions = staff.harness.execute("SELECT action FROM operator_actions WHERE subject = :s", s=shop.id)
    assert [row.action for row in actions] == ["shop_webhook_set"] * 2


def test_production_webhook_needs_https_and_approval_and_never_records_the_secret(
    a_shop, staff, production, database_url
):
    shop = a_shop()
    assert "must be https://" in shop.run("set", "--url", "http://shop.invalid/").err
    proposed = shop.run("set", "--url", URL).json
    secret = proposed["secret"]
    number = proposed["proposal"]
    canaries.plant(secret.removeprefix("whsec_"))
    assert shop.run("show").exit_code == 1
    assert list(canaries.search_database(database_url)) == []
    seen = staff.run(staff.ben, "proposal", "show", number).out
    seen += staff.browser(staff.ben).read(f"/proposal?id={number}")
    with shop.broker() as connection:
        connection.channel().consume(shop.queue)
        assert "has another consumer" in staff.run(staff.ben, "proposal", "approve", number).err
    seen += staff.run(staff.ben, "proposal", "approve", number).out
    assert URL in seen
    assert "whsec_" not in seen
    assert stored_secrets(shop) == [parse_hmac_secret(secret)]
    assert list(canaries.search_database(database_url)) == []


def test_reencryption_includes_webhook_secrets(a_shop, staff):
    shop = a_shop().connect()
    key = base64.b64encode(secrets.token_bytes(32)).decode()
    both = Vault(key, [ENCRYPTION_KEY])
    with database_engine(staff.sam.url) as engine, engine.connect() as connection:
        assert count_under_other_keys(connection, both)["webhook secrets"] == 1
        list(
            reencrypt(
                staff.harness.engine, both, [column for column in ENCRYPTED if "webhook" in column.what]
            )
        )
        assert "webhook secrets" not in count_under_other_keys(connection, both)
    assert stored_secrets(shop, Vault(key)) == [parse_hmac_secret(shop.receiver.secret)]


def test_second_process_takes_over_deliveries_from_a_killed_one(a_shop, staff, start_webhooks):
    """
    The test also checks that `doctor`, the to-do list and `webhook test` report when no webhook
    process is running.
    """
    shop = a_shop().connect()
    assert [finding.level for finding in check_webhooks()] == ["error"]
    assert "webhooks" in staff.browser(staff.ada).read("/todo?kind=stopped_processes")
    assert "is `webhooks` running?" in shop.run("test").err
    shop.receiver.answer = shop.receiver.hang
    ids = shop.emit(20)
    killed = start_webhooks()
    wait_until(lambda: shop.count() == 21 and shop.receiver.requests, what="requests are in flight")
    survivor = start_webhooks()
    killed.kill()
    shop.receiver.answer = lambda _event: 204
    shop.wait_for(ids)
    assert survivor.terminate() == 0
