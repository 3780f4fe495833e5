"""`holdfast shop create` is one proposal, needs none of the installation's secrets, and prints none."""

import base64
import hashlib
import json
from pathlib import Path

import pytest

from holdfast.approvals import store
from holdfast.approvals.request_files import encrypt_files
from holdfast.cli.running import connected
from holdfast.deploy.urls import login_of
from holdfast.office.shops.onboarding.commands import CreateShop
from infra.crypto.encryption import Vault
from tests.integration.command_support.command_runs import a_public_key
from tests.integration.holdfast.approvals.cases import a_code
from tests.workflow_support.events import fresh
from tests.workflow_support.harness import ENCRYPTION_KEY
from workers.webhooks.store import find_secrets

WEBHOOK = ("--webhook-url", "https://shop.invalid/webhooks")
AMQP = ("--broker-url", "amqps://mq.invalid:5671/holdfast")


@pytest.fixture(scope="module")
def environment(environment, broker_url):
    return environment | {"HOLDFAST_BROKER_URL": broker_url}


@pytest.fixture(scope="module")
def staff(staff):
    assert staff.run(staff.ada, "topology", "apply").exit_code == 0
    staff.harness.execute("UPDATE deployment SET production = true")
    return staff


@pytest.fixture(autouse=True)
def _operators_shell(staff, monkeypatch, tmp_path):
    """An operator has a database login, and nothing else."""
    monkeypatch.chdir(tmp_path)
    for name in ("ENCRYPTION_KEY", "BROKER_URL", "BANK_URL"):
        monkeypatch.delenv(f"HOLDFAST_{name}")


class NewShop:
    def __init__(self, staff):
        self.staff = staff
        self.id = fresh("shop")
        self.prefix = a_code()
        self.command = (
            "shop",
            "create",
            self.id,
            "--period-starts=delivery",
            "--reference-prefix",
            self.prefix,
        )
        self.command += ("--ed25519", a_public_key())
        self.file = Path(f"{self.id}.holdfast.json")

    def propose(self, *options):
        return self.staff.propose(self.staff.ada, *self.command, *options)[0]

    def approve(self, number):
        return self.staff.run(self.staff.ben, "proposal", "approve", number)

    def rows(self, table):
        return self.staff.harness.execute(f"SELECT * FROM {table} WHERE shop_id = :id", id=self.id)

    def keys(self):
        listed = self.staff.run(self.staff.ada, "shop", "key", "list", self.id, "--json").json
        return [(key["scopes"], key["is_bearer"]) for key in listed]

    @property
    def content(self):
        return json.loads(self.file.read_text())


@pytest.fixture
def shop(staff):
    return NewShop(staff)


def test_one_approval_onboards_a_shop_without_recording_its_plaintext_secret(staff, shop):
    number = shop.propose(*WEBHOOK, "--fee-bps", 250)
    secret = shop.content["webhook_secret"]
    assert shop.propose(*WEBHOOK, "--fee-bps", 250) == number, "a repeat keeps the proposal and its secret"
    assert (shop.content["webhook_secret"], shop.file.stat().st_mode & 0o777) == (secret, 0o600)
    assert shop.rows("shops") == []
    shown = staff.run(staff.ben, "proposal", "show", number).out
    for action in ("shop_added", "shop_collection_added", "shop_api_key_added", "shop_webhook_set"):
        assert action in shown
    records = staff.harness.execute(
        "SELECT p::text || coalesce(encode(sealed, 'escape'), '') FROM proposals p"
    )

    assert shop.approve(number).exit_code == 0
    assert [row.fee_bps for row in shop.rows("shops")] == [250]
    assert shop.keys() == [(["orders", "sellers"], True)]
    with staff.harness.engine.connect() as connection:
        [stored] = find_secrets(connection, shop.id)
    assert stored.decrypt(Vault(ENCRYPTION_KEY)) == base64.b64decode(secret.removeprefix("whsec_"))
    for table in ("proposals", "operator_actions", "safeguard_changes"):
        records = [*records, *staff.harness.execute(f"SELECT t::text FROM {table} t")]
    assert secret.removeprefix("whsec_") not in shown + "".join(row[0] for row in records)
    assert shop.content["keys"] == staff.run(staff.ada, "keys", "public", "--json").json["keys"]
    assert staff.unapproved() == set()


def test_repeated_onboarding_that_would_drop_a_proposed_webhook_secret_is_refused(staff, shop):
    shop.propose(*WEBHOOK)
    written = shop.content
    Path("secret").write_text("whsec_" + base64.b64encode(bytes(range(32))).decode())
    for options in ((), (*WEBHOOK, "--webhook-secret-file", "secret")):
        ran = staff.run(staff.ada, *shop.command, *options)
        assert ran.exit_code == 2, ran.err
        assert "would drop" in ran.err, ran.err
        assert shop.content == written, ran.err


def test_a_bad_secret_is_reported_under_the_option_that_gave_it(staff, shop):
    Path("secret").write_text("hunter2")
    ran = staff.run(staff.ada, *shop.command, *WEBHOOK, "--webhook-secret-file", "secret")
    assert ran.exit_code == 2, ran.err
    assert "--webhook-secret-file: " in ran.err, ran.err


def test_events_of_a_polling_only_shop_are_discarded_from_its_queue(staff, shop):
    assert shop.approve(shop.propose("--api-url", "https://api.invalid")).exit_code == 0
    assert staff.run(staff.ada, "shop", "webhook", "show", shop.id, "--json").json["discard"]
    assert shop.content.keys() == {"shop", "scopes", "reference_prefix", "api_url", "keys"}


def test_amqp_shops_file_has_the_api_and_seller_page_urls(staff, shop, monkeypatch):
    assert "has no api_url" in staff.run(staff.ada, *shop.command, *AMQP).err
    monkeypatch.setenv("HOLDFAST_SELLERS_URL", "https://payouts.invalid")
    number = shop.propose(*AMQP, "--api-url", "https://api.invalid")
    assert shop.content["page_url"] == "https://payouts.invalid"
    assert (
        shop.propose(*AMQP, "--api-url", "https://api.invalid", "--page-url", "https://p.invalid") == number
    )
    assert (shop.content["api_url"], shop.content["page_url"]) == ("https://api.invalid", "https://p.invalid")
    assert shop.approve(number).exit_code == 0


def test_an_amqp_shop_gets_a_signing_key_and_a_broker_user(staff, shop):
    number = shop.propose(*AMQP, "--scope", "orders")
    login = login_of(shop.content["broker_url"])
    assert shop.propose(*AMQP, "--scope", "orders") == number
    assert shop.approve(number).exit_code == 0
    assert shop.keys() == [(["orders"], False)]
    assert "has no webhook" in staff.run(staff.ada, "shop", "webhook", "show", shop.id).err
    definitions = Path(f"{shop.id}.holdfast.broker-user.json").read_text()
    [user] = json.loads(definitions)["users"]
    salted = base64.b64decode(user["password_hash"])
    assert user["name"] == login.name
    assert salted[4:] == hashlib.sha256(salted[:4] + login.password.encode()).digest()
    assert login.password not in definitions + staff.run(staff.ada, "proposal", "list", "--all", "--json").out


def test_onboarding_an_existing_shop_is_refused_even_through_an_earlier_proposal(staff, shop):
    first = shop.propose()
    second = shop.propose("--ed25519", a_public_key())
    assert shop.approve(first).exit_code == 0
    written = shop.file.read_bytes()
    for ran in (shop.approve(second), staff.run(staff.ada, *shop.command, *AMQP)):
        assert ran.exit_code == 1, ran.err
        assert "is already registered" in ran.err, ran.err
    assert len(shop.keys()) == 1
    assert shop.file.read_bytes() == written


def test_refused_webhook_url_leaves_no_shop_and_no_file(staff, shop):
    ran = staff.run(staff.ada, *shop.command, "--webhook-url", "http://shop.invalid/webhooks")
    assert ran.exit_code == 2, ran.err
    assert "must be https://" in ran.err, ran.err
    assert shop.rows("shops") == []
    assert list(Path.cwd().iterdir()) == []


@pytest.mark.parametrize(
    ("options", "expected"),
    [
        ((*AMQP, *WEBHOOK), "either AMQP or HTTP"),
        (("--broker-url", "amqps://me:hunter2@mq.invalid/holdfast"), "without a user name or password"),
        (("--broker-url", "amqps://mq.invalid"), "VHOST"),
        (("--ed25519", "AAAA"), "32 bytes"),
        (("--out", "."), "cannot read"),
    ],
)
def test_bad_options_are_refused_before_anything_is_written(staff, shop, options, expected):
    ran = staff.run(staff.ada, *shop.command, *options)
    assert ran.exit_code == 2, ran.err
    assert expected in ran.err, ran.err
    assert "hunter2" not in ran.err, ran.err
    assert list(Path.cwd().iterdir()) == []


@pytest.mark.parametrize("text", [b"notes", b"[]", b"\xff", b'{"shop": "SHOP", "keys": []}'])
def test_unrelated_output_file_is_never_overwritten(staff, shop, text):
    shop.file.write_bytes(before := text.replace(b"SHOP", shop.id.encode()))
    ran = staff.run(staff.ada, *shop.command)
    assert ran.exit_code == 2
    assert "give another --out" in ran.err
    assert shop.file.read_bytes() == before


def test_secret_encrypted_for_one_command_is_refused_by_another(staff, shop, monkeypatch):
    assert shop.approve(shop.propose()).exit_code == 0
    files = {"secret": f"whsec_{a_public_key()}"}
    content = {"shop": shop.id, "url": WEBHOOK[1], "secret_file": "secret"}
    monkeypatch.setenv("HOLDFAST_DATABASE_URL", staff.ada.url)

    def request(command, length=None):
        with connected() as me:
            with me._connect() as connection:
                sealed = encrypt_files(connection, None, command, files)[:length]
                number = store.insert_request(
                    connection, "shop webhook set", content, sealed=sealed, why="", as_json=False
                )
            return me.wait(number)

    assert "encrypted under a key" in request("shop create").complained
    assert "encrypted under a key" in request("shop webhook set", 9).complained
    assert request("shop webhook set").state == "proposed"


def test_proposal_under_an_expired_encryption_key_is_refused_and_replaceable(staff, shop):
    stale = shop.propose(*WEBHOOK)
    Path("secret").write_text(shop.content["webhook_secret"])
    rotation, _ = staff.propose(staff.ada, "keys", "rotate", "--overlap-hours", 0, "--why", "a leak")
    assert shop.approve(rotation).exit_code == 0
    again = shop.propose(*WEBHOOK, "--out", "again.json", "--webhook-secret-file", "secret")
    assert "run the command again" in shop.approve(stale).err
    assert shop.approve(again).exit_code == 0


def test_production_takes_no_keys_that_an_operator_generated(staff, shop, monkeypatch):
    ran = staff.run(staff.ada, "shop", "create", shop.id, "--period-starts=funding", "--http")
    assert ran.exit_code == 2
    assert "no operator may hold" in ran.err
    assert not shop.file.exists()
    monkeypatch.setenv("HOLDFAST_DATABASE_URL", staff.ada.url)
    local = CreateShop(
        shop=shop.id,
        period_starts="funding",
        prefix=shop.prefix,
        ed25519=a_public_key(),
        generated_key=a_public_key(),
    )
    with connected() as me:
        assert "no operator may hold" in me.wait(me.submit(local)).complained
    assert shop.rows("shops") == []


def test_first_webhook_warns_that_it_affects_a_polling_client(staff, shop):
    assert shop.approve(shop.propose("--broker-url", "amqps://unused.invalid/holdfast")).exit_code == 0
    ran = staff.run(staff.ada, "shop", "webhook", "set", shop.id, "--url", "https://shop.invalid/")
    assert ran.err.startswith("holdfast: warning: a client that polls"), ran.err
