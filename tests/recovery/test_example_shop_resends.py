"""The example shop, over HTTP and webhooks, resends what a restore without the broker has lost."""

from contextlib import ExitStack
from datetime import timedelta

import pytest

from holdfast.sandbox.ports import choose_ports
from tests.recovery.restored_system import database_time
from tests.workflow_support.example_shop import ExampleShop
from tests.workflow_support.http_api import Api
from tests.workflow_support.system import WORKERS, Process, forked_command, sql

pytestmark = [pytest.mark.release, pytest.mark.timeout(900)]

COMPLAINT = {"sellers": ["A"], "reason": "It came broken."}


def start(processes):
    for process in processes:
        process.start()
    for process in processes:
        process.wait_until_ready()


def create_shop(system, api, folder):
    port = choose_ports(folder / "shop-port.json", ["web"])["web"]
    shop = ExampleShop(folder, "acme", port)
    public_key = shop.run_module("holdfast_client", "keygen", "--bearer", "acme").stdout.strip()
    system.holdfast(
        "shop",
        "create",
        "acme",
        "--period-starts=funding",
        "--ed25519",
        public_key,
        "--api-url",
        api.url,
        "--webhook-url",
        f"http://127.0.0.1:{port}/webhooks/holdfast",
        "--protection-days",
        "3",
        "--fee-bps",
        "1000",
        "--unpaid-days",
        "0",
        "--out",
        str(folder / "acme.holdfast.json"),
    )
    return shop


def check_out(shop, order_id, amount):
    """Return the transfer that pays the order. Until then it stays held, however slow the machine is."""
    cart = {"order_id": order_id, "buyer_id": "b-1", "splits": {"A": amount}}
    reference = shop.call("POST", "/orders", cart)["payment_reference"]
    shop.call_until_accepted("GET", f"/orders/{order_id}")
    return {"bank_reference": reference, "amount": amount, "currency": "EUR"}


def read_holds(system):
    return dict(sql(system, "SELECT order_id, state FROM holds"))


def lose_both_servers(system, postgres, broker, processes, moment):
    postgres.archive_all()
    for process in processes:
        process.kill()
    postgres.restore(moment)
    broker.is_lost()
    system.holdfast("topology", "apply")
    system.holdfast_of_the_owner(("recover", "declare", "--since", moment.isoformat(), "--why", "lost"))


def test_example_shop_resends_an_order_and_a_dispute_lost_in_a_restore(system, postgres, broker, tmp_path):
    api = Api(system.environment, tmp_path)
    webhooks = Process("webhooks", forked_command("webhooks"), system.environment, tmp_path)
    processes = [api, webhooks, *(system.processes[name] for name in WORKERS)]
    with ExitStack() as leaving:
        start([api, webhooks])
        leaving.callback(api.kill)
        leaving.callback(webhooks.kill)
        shop = create_shop(system, api, tmp_path)
        with shop.serving():
            postgres.back_up()
            transfers = [check_out(shop, "kept", 10_000)]
            moment = database_time(postgres)
            shop.call_until_accepted("PUT", "/orders/kept/complaints/c-1", COMPLAINT)
            transfers.append(check_out(shop, "lost", 5_000))
            # Each refund would be rejected for good if it came before its order.
            shop.call_until_accepted("PUT", "/orders/lost/refunds/r-1", {"A": 1_500})
            lose_both_servers(system, postgres, broker, processes, moment)

        since = (moment - timedelta(days=1)).isoformat()
        with shop.serving(SHOP_OUTBOX="paused"):
            assert shop.call("PUT", "/orders/lost/refunds/r-2", {"A": 500}) == {"holdfast": "pending"}
            assert "Not all events are sent" in shop.run_module("examples.webshop.resend", since).stderr
            start(processes)
            assert read_holds(system) == {"kept": "held"}
            for _ in range(2):
                resent = shop.run_module("examples.webshop.resend", since)
                assert (resent.returncode, resent.stdout[:9]) == (0, "5 events "), resent.stderr
            assert read_holds(system) == {"kept": "frozen", "lost": "held"}
        system.holdfast("releases", "resume", "--why", "the shop has resent")
        operators = ("--operator", "ada", "--second-operator", "ben")
        system.holdfast_of_the_owner(("recover", "resume", "--why", "the shop has resent", *operators))

        with shop.serving():
            system.holdfast("shop", "webhook", "retry", "acme")
            # The buyer of `lost` pays the 30.00 that is left, and that of `kept` gets 40.00 back.
            system.buyers_pay(transfers[0], transfers[1] | {"amount": 3_000})
            shop.wait_for_balances("A", held=10_000, available=2_700)
            shop.call_until_accepted("PUT", "/orders/kept/complaints/c-1/resolution", {"A": 4_000})
            shop.wait_for_balances("A", held=0, available=8_100, commission=900)
        balances = system.holdfast_json("balances", "--shop", "acme", "--seller", "A")["balances"]["EUR"]
        assert (balances["held"], balances["available"]) == (0, 8_100)
        assert shop.read("SELECT order_id FROM shipments ORDER BY 1") == [("kept",), ("lost",)]
    assert system.broken_promises() == []
