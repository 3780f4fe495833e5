"""
The example shop, on a host of its own, trades with the machine: `make test-one-machine`.

The machine is set up by its page. The two hosts share only a private link, and both use HTTPS with the
test's own certificate authority. The test plays Stripe, the bank and the seller.
"""

import json
import shlex
import subprocess
from contextlib import ExitStack, contextmanager
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest

from tests.integration.webshop.webhooks import Stripe
from tests.manual.guide_reader import page_request
from tests.manual.machine import ROOTS, issuing
from tests.manual.outside_world import ACCOUNTS, World
from tests.manual.root_shell import (
    DOMAIN,
    PASSWORDS,
    WEBHOOK_URL,
    empty_machine,
    make_repository,
    prepare_to_install,
)
from tests.workflow_support.child_processes import wait_until
from tests.workflow_support.example_shop import ExampleShop

pytestmark = pytest.mark.timeout(1800)

SHOP_HOST = f"acme.{DOMAIN}"
# Each end of the link is in a network namespace of this test.
_MACHINE_ADDRESS = "10.213.0.1"
_SHOP_ADDRESS = "10.213.0.2"
_HOSTS = f"""
127.0.0.1 localhost
{_SHOP_ADDRESS} {SHOP_HOST}
{_MACHINE_ADDRESS} escrow.{DOMAIN} payouts.{DOMAIN}
"""
_CADDYFILE = f"""
{{
    admin off
    auto_https off
}}
https://{SHOP_HOST} {{
    tls shop.crt shop.key
    reverse_proxy 127.0.0.1:8100
}}
"""
# Stripe takes 2.00 for the payment and 15.00 for the dispute, and so pays out 43.00.
_REPORT = b"""\
automatic_payout_id,balance_transaction_id,created_utc,currency,gross,fee,net,reporting_category,\
payment_intent_id,customer_facing_currency
po_1,txn_1,2026-12-01 09:00:00,eur,100.00,2.00,98.00,charge,pi_1,eur
po_1,txn_2,2026-12-01 12:00:00,eur,-40.00,15.00,-55.00,dispute,pi_1,eur
"""
# A seller who enrols after their first sale waits a whole day in production. The audit finds a moved time.
_MOVE_THE_ENROLMENT = """
SET session_replication_role = replica;
UPDATE sellers SET enrolled_at = enrolled_at + interval '{days} days',
    password_changed_at = password_changed_at + interval '{days} days';
UPDATE destinations SET added_at = added_at + interval '{days} days'
"""
# The wait after an outage is at most a day, and the shop's next attempt must fit into it.
_DAY_SECONDS = 20
_STRIPES_ACCOUNT = "IE29AIBK93115212345678"


@contextmanager
def running(command, **options):
    with subprocess.Popen(command, **options) as process:
        try:
            yield process
        finally:
            process.kill()


@contextmanager
def linked_host(machine, folder):
    """Yield the prefix that runs a command on a host whose only network is a link to the machine."""
    (folder / "hosts").write_text(_HOSTS)
    script = f"mount --bind {shlex.quote(str(folder / 'hosts'))} /etc/hosts && exec sleep infinity"
    with running(["unshare", "--net", "--mount", "sh", "-c", script]) as host:
        wait_until(lambda: Path(f"/proc/{host.pid}/comm").read_text() == "sleep\n", "the host exists")
        prefix = ["nsenter", f"--target={host.pid}", "--net", "--mount", f"--wd={folder}"]
        link = f"""
            ip link add shop type veth peer name shop netns {machine.init_pid}
            ip address add {_SHOP_ADDRESS}/30 dev shop
            ip link set shop up
            ip link set lo up
        """
        subprocess.run([*prefix, "sh", "-ec", link], check=True)
        machine.run(f"ip address add {_MACHINE_ADDRESS}/30 dev shop; ip link set shop up")
        machine.run(f"echo {_SHOP_ADDRESS} {SHOP_HOST} >> /etc/hosts")
        yield prefix


def serving_https(machine, folder, prefix):
    """Put Caddy before the shop, with a certificate from the machine's authority."""
    machine.run("cp /var/lib/caddy/.local/share/caddy/pki/authorities/local/root.key ca.key")
    machine.run(issuing("shop", SHOP_HOST))
    for name in ("ca.pem", "shop.crt", "shop.key"):
        (folder / name).write_text(machine.run(f"cat {name}"))
    (folder / "Caddyfile").write_text(_CADDYFILE)
    return running([*prefix, "env", f"HOME={folder}", ROOTS[13] / "usr/bin/caddy", "run"])


@pytest.fixture(scope="module")
def live_shop(tmp_path_factory):
    """Yield the example shop and the world of a machine that has gone live with it."""
    tmp_path = tmp_path_factory.mktemp("webshop")
    repository = tmp_path / "repository"
    storage = tmp_path / "storage"
    folder = tmp_path / "shop"
    make_repository(repository)
    storage.mkdir()
    folder.mkdir()
    with ExitStack() as leaving:
        shell = leaving.enter_context(empty_machine(tmp_path / "machine", repository, storage))
        prefix = leaving.enter_context(linked_host(shell.machine, folder))
        leaving.enter_context(serving_https(shell.machine, folder, prefix))
        authority = dict.fromkeys(["SSL_CERT_FILE", "CURL_CA_BUNDLE"], str(folder / "ca.pem"))
        shop = ExampleShop(folder, "acme", 8100, prefix=prefix, **authority)

        public_key = shop.run_module("holdfast_client", "keygen", "--bearer", "acme").stdout.strip()
        shell.values |= {"SHOP_PUBLIC_KEY": public_key, WEBHOOK_URL: f"https://{SHOP_HOST}/webhooks/holdfast"}
        prepare_to_install(shell)
        shell.machine.run(f"sed -i '/DAY_SECONDS/s/=.*/={_DAY_SECONDS}/' /etc/holdfast/settings.env")
        shell.type_through("holdfast-machine install", given=f"stored\n{PASSWORDS}")
        shell.type_up_to("shop webhook test")
        (folder / "acme.holdfast.json").write_text(shell.machine.run("cat /home/ada/acme.holdfast.json"))
        leaving.enter_context(shop.serving())
        shell.type_the_rest()
        world = World(shell, tmp_path)
        world.pay_in("shop deposit")
        yield shop, world


def test_example_shop_completes_a_disputed_card_order_and_payout_over_https(live_shop):
    shop, world = live_shop
    shell = world.shell
    lose_a_dispute(shop)
    shell.machine.run("cd /srv/hausbank; cat > new; mv new in/acme-stripe_2026-12-01.csv", _REPORT)
    world.book(4_300, payer=_STRIPES_ACCOUNT, text=["STRIPE"])
    shop.wait_for_balances("A", held=0, available=5_400, commission=600)
    shop.wait_for_balances("B", held=0, available=0, owed=0)

    withdraw(shop, shell.machine, "A", 5_400)
    payment = world.wait_for_payment()
    assert (payment.payee_account, payment.amount_minor) == (ACCOUNTS["s-1"], 5_400)
    world.debit(payment)
    shop.wait_for_balances("A", available=0, in_payout=0, paid_out=5_400)

    resent = shop.run_module("examples.webshop.resend", "2020-01-01T00:00:00Z")
    assert resent.returncode == 0, resent.stderr
    assert shop.read("SELECT DISTINCT answer FROM outbox") == [("accepted",)]
    assert "Traceback" not in shop.read_log()
    assert world.collect() == []
    shell.machine.sql(_MOVE_THE_ENROLMENT.format(days=2))
    shell.type("sudo -iu ada holdfast audit --full")


def test_dispute_delayed_by_a_caddy_outage_still_freezes_the_money(live_shop):
    shop, world = live_shop
    machine = world.shell.machine
    cart = {"order_id": "o-2", "buyer_id": "b-2", "splits": {"C": 10_000, "D": 5_000}, "protection_days": 3}
    ordered = shop.call("POST", "/orders", cart)
    world.book(15_000, text=[ordered["payment_reference"]])
    for seller in ("C", "D"):
        shop.call_until_accepted(
            "PUT", f"/orders/o-2/deliveries/{seller}", {"confirmed_by": "carrier", "is_last_parcel": True}
        )
    release_at = datetime.fromisoformat(
        machine.sql("SELECT release_at FROM holds WHERE seller_id = 'C'").strip()
    )

    wait_for(release_at - timedelta(seconds=19))
    machine.run("systemctl stop caddy")
    complaint = {"sellers": ["C"], "reason": "It came broken."}
    assert shop.call("PUT", "/orders/o-2/complaints/c-1", complaint) == {"holdfast": "pending"}
    assert datetime.now(UTC) < release_at
    wait_for(release_at + timedelta(seconds=15))
    doctor = f"sudo -iu ada env HOLDFAST_PROTECTION_DAY_SECONDS={_DAY_SECONDS} holdfast doctor"
    assert "relays cannot reach the API" in world.shell.type(doctor)
    machine.run("systemctl start caddy")

    def find_answer():
        answer = shop.call("PUT", "/orders/o-2/complaints/c-1", complaint)["holdfast"]
        return answer != "pending" and answer

    assert shop.wait_until(find_answer, "the dispute is answered") == "accepted"
    shop.call_until_accepted("PUT", "/orders/o-2/complaints/c-1/resolution", {"C": 10_000})
    assert world.wait_for_payment().amount_minor == 10_000
    shop.wait_for_balances("C", held=0, available=0)
    shop.wait_for_balances("D", held=0, available=4_500)


def wait_for(moment):
    wait_until(lambda: datetime.now(UTC) > moment, f"it is {moment}", timeout_s=4 * _DAY_SECONDS)


def lose_a_dispute(shop):
    """The buyer pays 60.00 for A's item and 40.00 for B's, and wins a dispute about B's."""
    card = {"provider": "acme-stripe", "provider_reference": "pi_1"}
    cart = {"order_id": "o-1", "buyer_id": "b-1", "splits": {"A": 6_000, "B": 4_000}, "card": card}
    shop.call("POST", "/orders", cart | {"protection_days": 3})

    def wait_until_it_ships(sellers):
        shop.wait_until(lambda: shop.call("GET", "/orders/o-1")["ships"] == sellers, f"{sellers} may ship")

    wait_until_it_ships(["A", "B"])
    for seller in ("A", "B"):
        shop.call_until_accepted(
            "PUT", f"/orders/o-1/deliveries/{seller}", {"confirmed_by": "carrier", "is_last_parcel": True}
        )
    body, signature = Stripe("charge.dispute.closed", "lost", 4_000).signed("pi_1")
    shop.call("POST", "/webhooks/stripe", body, header=f"Stripe-Signature: {signature}")
    shop.call("PUT", "/orders/o-1/cases/pi_1-1", {"B": 4_000})
    wait_until_it_ships(["A"])


def withdraw(shop, machine, seller, amount_minor):
    """As the seller's browser does, with a link from the shop."""

    def fetch(*arguments):
        fetched = shop.run("curl", "--silent", "--show-error", "--fail-with-body", *arguments)
        assert fetched.returncode == 0, fetched.stdout + fetched.stderr
        return json.loads(fetched.stdout)

    page, _, token = fetch("-X", "POST", f"https://{SHOP_HOST}/sellers/{seller}/link")["url"].partition("/#")
    assert page == f"https://payouts.{DOMAIN}"
    keys = fetch(f"https://escrow.{DOMAIN}/v1/keys")["keys"]

    def ask(type_, id_field, data, secret):
        request = page_request(keys, type_, id_field, data, secret, seller_id=seller)
        fetch(f"{page}/api/requests", "-H", f"Authorization: Bearer {token}", "--json", json.dumps(request))
        return request["id"]

    account = {"type": "iban", "iban": ACCOUNTS["s-1"], "holder_name": "Ada Seller"}
    destination_id = ask("seller.enrolled", "destination_id", {}, {"destination": account})
    machine.sql(_MOVE_THE_ENROLMENT.format(days=-2))
    wanted = {"amount": amount_minor, "currency": "EUR", "destination_id": destination_id}
    ask("withdrawal.requested", "withdrawal_id", wanted, {})
