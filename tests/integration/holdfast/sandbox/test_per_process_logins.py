"""`make up` on servers of its own: each process logs in to both with no more rights than in production."""

import json
import os
import re
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

import httpx
import pika
import psycopg
import pytest
from pika.exceptions import ChannelClosedByBroker
from sqlalchemy import create_engine, event
from sqlalchemy.exc import TimeoutError as PoolTimeout

from holdfast.sandbox.buyer import Buyer
from holdfast.sandbox.errors import LocalServiceError
from holdfast.sandbox.installation import DATABASE, Installation
from holdfast.sandbox.services import services_in
from infra.crypto.page_keys import public_page_key
from infra.database_hosts import conninfo_of
from infra.rabbitmq.connection import BrokerConnection
from infra.rabbitmq.exchange_names import INBOUND_EXCHANGE
from infra.rabbitmq.topology import PAYMENT_INTAKE
from tests.workflow_support.child_processes import wait_until
from tests.workflow_support.http_api import HttpShop, problem
from tests.workflow_support.plain_shops import PLAIN

WORKERS = ("payment", "bank-events", "escrow", "payout", "relay", "query")
_TIMEOUT_SECONDS = 90.0


@pytest.fixture(scope="module")
def installation(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Installation]:
    """A whole Holdfast with a RabbitMQ and a PostgreSQL of its own."""
    caller = {"PATH": os.environ["PATH"], "HOLDFAST_PROTECTION_DAY_SECONDS": "2"}
    private = Installation(tmp_path_factory.mktemp("private"), caller=caller)
    try:
        private.up()
        yield private
    finally:
        private.down()


def _variables(installation: Installation, name: str) -> dict[str, str]:
    """Return what a running process really has in its environment."""
    facts = json.loads(installation.folders.state.read_text())["processes"][f"{name}.1"]
    entries = Path(f"/proc/{facts['pid']}/environ").read_bytes().decode().split("\0")
    return dict(entry.split("=", 1) for entry in entries if "=" in entry)


def _authenticated_broker_users(installation: Installation) -> set[str]:
    log = "".join(path.read_text() for path in (installation.folder / "rabbitmq" / "log").glob("*.log"))
    return set(re.findall(r"user '([^']+)' authenticated and granted access", log))


def _owners_url(installation: Installation) -> str:
    postgres = services_in(installation.folder).postgres
    assert postgres is not None
    return postgres.url(DATABASE)


def test_each_process_has_a_database_login_of_its_own(installation: Installation) -> None:
    with psycopg.connect(_owners_url(installation)) as connection:
        sessions = connection.execute(
            "SELECT DISTINCT usename, application_name FROM pg_stat_activity"
            " WHERE application_name LIKE 'holdfast%'"
        ).fetchall()
    assert {(user, name) for user, name in sessions} >= {
        (f"hf_{name}", f"holdfast-{name}") for name in (*WORKERS, "exporter", "approvals", "webhooks")
    }
    assert "holdfast" not in {user for user, _ in sessions}


def test_each_process_has_a_broker_user_of_its_own(installation: Installation) -> None:
    # The owner has only checked that the server is up.
    expected = {
        *(f"holdfast-{name}" for name in (*WORKERS, "operator", "api", "sellers", "webhooks")),
        "holdfast",
    }
    # RabbitMQ writes its log a moment later.
    deadline = time.monotonic() + _TIMEOUT_SECONDS
    while not (seen := _authenticated_broker_users(installation)) >= expected:
        assert time.monotonic() < deadline, seen
        time.sleep(0.05)
    assert seen == expected
    # The bank connects only when it has an event to publish.
    assert urlsplit(_variables(installation, "bank")["HOLDFAST_BROKER_URL"]).username == "bank.sim"


def test_no_process_gets_the_settings_of_another(installation: Installation) -> None:
    known = {name: _variables(installation, name) for name in (*WORKERS, "exporter", "approvals", "bank")}
    owner = urlsplit(_owners_url(installation)).password or ""
    assert [name for name, variables in known.items() if owner in "".join(variables.values())] == []

    def who_has(variable: str) -> set[str]:
        return {name for name, variables in known.items() if variable in variables}

    assert who_has("HOLDFAST_PASSWORD_PEPPERS") == {"payout"}
    assert who_has("HOLDFAST_BANK_URL") == {"payout", "approvals", "bank"}
    assert who_has("SIMULATED_BANK_KEY_FILE") == {"bank"}
    assert who_has("HOLDFAST_DATABASE_URL") == {*WORKERS, "exporter", "approvals"}
    assert who_has("HOLDFAST_BROKER_MANAGEMENT_URL") == set()


def test_console_has_no_database_login_broker_user_or_key(installation: Installation) -> None:
    variables = _variables(installation, "console")
    assert conninfo_of(variables["HOLDFAST_DATABASE_URL"]).keys() == {"host", "port", "dbname"}
    assert not variables["HOLDFAST_ENCRYPTION_KEY"]
    assert not variables.keys() & {"HOLDFAST_BROKER_URL", "HOLDFAST_PASSWORD_PEPPERS"}


def test_api_accepts_an_order_with_its_own_logins_and_no_encryption_key(installation):
    variables = _variables(installation, "api")
    assert not variables["HOLDFAST_ENCRYPTION_KEY"]
    assert not variables.keys() & {"HOLDFAST_BANK_URL", "HOLDFAST_PASSWORD_PEPPERS"}
    users = [urlsplit(variables[f"HOLDFAST_{name}_URL"]).username for name in ("DATABASE", "BROKER")]
    assert users == ["hf_api", "holdfast-api"]
    installation.run_command("shop", "create", *PLAIN, "by-http", "--reference-prefix", "HTTP")
    key = installation.run_command("shop", "api-key", "add", "by-http", "--scope", "orders").strip()
    assert installation.environment()["SHOP_API_URL"] == installation.api_url
    shop = HttpShop(installation.api_url, key, prefix="HTTP")
    assert shop.ask("order.paid", shop.order()).json()["type"] == "order.held"


@pytest.fixture(scope="module")
def market(installation):
    terms = ("--reference-prefix", "MKT", "--period-starts", "funding", "--accept-overpayments")
    installation.run_command("shop", "create", *PLAIN, "market", *terms)
    installation.run_command("provider", "add", "market-cards", "--shop", "market", "--format", "stripe")
    key = installation.run_command("shop", "api-key", "add", "market", "--scope", "orders").strip()
    return HttpShop(installation.api_url, key, prefix="MKT")


@pytest.mark.parametrize("method", ["transfer", "card"])
def test_the_simulated_buyer_pays_in_parts_and_charges_back(installation, market, method):
    order = market.order(splits={"s-1": 10_000})
    if method == "card":
        order |= {"provider": "market-cards", "provider_reference": "pi_1"}
    named = {"order_id": order["order_id"]}

    def post(action, **fields):
        return market.http.post(f"/v1/sandbox/{action}", json=named | fields)

    def run(action, *options):
        return installation.run_command("sandbox", action, "market", order["order_id"], *options)

    def is_funded():
        return market.get("order", **named).json()["data"]["funded"]

    assert "no accepted order" in problem(post("pay"), 422)["detail"]
    market.ask("order.paid", order).raise_for_status()
    assert "pay it first" in problem(post("chargeback"), 422)["detail"]
    receipt = named | {"currency": "CNY", "method": method, "booked": True}
    assert post("pay", amount=3_000).json() == receipt | {"amount": 3_000}
    assert not is_funded()
    assert run("pay") == f"paid 70.00 CNY for order {order['order_id']} by {method}\n"
    wait_until(is_funded, "the parts are combined", poll_seconds=0.5)
    assert "nothing is due" in problem(post("pay"), 422)["detail"]

    assert run("chargeback", "--amount", "20.00 CNY").startswith("charged back 20.00 CNY")
    assert "only 80.00 CNY" in problem(post("chargeback", amount=8_001), 422)["detail"]
    assert post("chargeback").json() == receipt | {"amount": 8_000}
    assert not is_funded()
    totals = httpx.get(f"{installation.bank_url}/journal/counts", trust_env=False).json()["totals"]
    assert totals["credited"] == totals["debited"]
    assert json.loads(installation.run_command("suspense", "list", "--json")) == []


def test_simulated_provider_reports_declared_refunds_and_others(installation, market):
    order = market.order(splits={"s-1": 10_000}) | {"provider": "market-cards", "provider_reference": "pi_3"}
    named = {"order_id": order["order_id"]}

    def refuse(fields):
        return problem(market.http.post("/v1/sandbox/refund", json=fields), 422)["detail"]

    market.ask("order.paid", order).raise_for_status()
    assert "pay it first" in refuse(named)
    market.post("sandbox/pay", named).raise_for_status()
    assert "give an amount" in refuse(named)
    request = named | {"refund_id": "r-1", "refunds": [{"seller_id": "s-1", "amount": 3_000}]}
    market.ask("refund.requested", request).raise_for_status()
    receipt = named | {"amount": 3_000, "currency": "CNY", "method": "card", "booked": True}
    assert [market.post("sandbox/refund", named, "refund-1").json() for _ in range(2)] == [receipt] * 2
    assert "r-1" in installation.run_command("refund", "list", "--shop", "market", "--state", "settled")

    assert "only 70.00 CNY" in refuse(named | {"amount": 7_001})
    printed = installation.run_command("sandbox", "refund", "market", order["order_id"], "--amount", "70 CNY")
    assert printed.startswith("refunded 70.00 CNY")
    [hold] = market.get("order", **named).json()["data"]["holds"]
    assert hold["kept"] == 0
    market.ask("order.paid", transfer := market.order()).raise_for_status()
    assert "refunds a transfer itself" in refuse({"order_id": transfer["order_id"]})


def _bank_total_minor(installation, side):
    totals = httpx.get(f"{installation.bank_url}/journal/counts", trust_env=False).json()["totals"]
    return sum(totals[side].values())


@pytest.mark.parametrize("method", ["transfer", "card"])
def test_sandbox_requests_move_money_once_for_each_idempotency_key(installation, market, method):
    order = market.order(splits={"s-1": 10_000})
    if method == "card":
        order |= {"provider": "market-cards", "provider_reference": "pi_2"}
    market.ask("order.paid", order).raise_for_status()
    named = {"order_id": order["order_id"]}
    requests = [
        ("pay", "credited", {"amount": 3_000}, 3_000),
        # Once it is booked, nothing is due, or left to charge back.
        ("pay", "credited", {}, 7_000),
        ("chargeback", "debited", {"amount": 2_000}, 2_000),
        ("chargeback", "debited", {}, 8_000),
    ]
    for action, side, fields, amount_minor in requests:
        before_minor = _bank_total_minor(installation, side)
        request = (f"sandbox/{action}", named | fields, f"{method}-{amount_minor}")
        with ThreadPoolExecutor() as pool:
            concurrent = [pool.submit(market.post, *request) for _ in range(4)]
        responses = [*(future.result() for future in concurrent), market.post(*request)]
        receipt = named | {"amount": amount_minor, "currency": "CNY", "method": method, "booked": True}
        assert [response.json() for response in responses] == [receipt] * 5
        assert _bank_total_minor(installation, side) == before_minor + amount_minor

    before_minor = _bank_total_minor(installation, "credited")
    for action, amount_minor in (("pay", 3_001), ("chargeback", 3_000)):
        reused = market.post(f"sandbox/{action}", named | {"amount": amount_minor}, f"{method}-3000")
        assert problem(reused, 422)["reason"] == "conflicting_duplicate"
    assert _bank_total_minor(installation, "credited") == before_minor


def test_payment_is_reported_although_the_database_fails_afterwards(installation, market):
    order = market.order(splits={"s-1": 10_000})
    market.ask("order.paid", order).raise_for_status()
    before_minor = _bank_total_minor(installation, "credited")
    engine = create_engine(
        "postgresql+psycopg://", creator=lambda: psycopg.connect(installation.database_url)
    )

    @event.listens_for(engine, "engine_connect")
    def fail_once_paid(_connection):
        if _bank_total_minor(installation, "credited") > before_minor:
            raise PoolTimeout

    receipt = Buyer(engine, installation.bank_url).pay("market", order["order_id"], None, key="slow")
    engine.dispose()
    assert receipt.amount == 10_000
    assert not receipt.booked
    # Another process answers the repeat.
    repeat = market.post("sandbox/pay", {"order_id": order["order_id"]}, "slow")
    assert repeat.json()["booked"]
    assert _bank_total_minor(installation, "credited") == before_minor + 10_000


def test_the_simulated_buyer_needs_a_key_and_a_valid_body(market):
    post = market.http.post
    problem(post("/v1/sandbox/pay", json={"order_id": "o-1"}, headers={"Authorization": ""}), 401)
    for body in (b"", b"[]", b'{"order_id": "o-1", "amount": 0}', b'{"order_id": "\xff"}'):
        problem(post("/v1/sandbox/pay", content=body, headers={"Content-Type": "application/json"}), 400)


def test_only_the_seller_page_has_its_signing_key_and_links_load(installation):
    variables = _variables(installation, "sellers")
    assert not variables["HOLDFAST_ENCRYPTION_KEY"]
    users = [urlsplit(variables[f"HOLDFAST_{name}_URL"]).username for name in ("DATABASE", "BROKER")]
    assert users == ["hf_sellers", "holdfast-sellers"]
    seed = variables["HOLDFAST_SELLERS_SIGNING_KEY"]
    others = [installation.environment(), *(_variables(installation, name) for name in ("api", "approvals"))]
    assert not any(seed in environment.values() for environment in others)
    installation.run_command("shop", "create", *PLAIN, "with-page", "--reference-prefix", "PAGE")
    enabled = installation.run_command("shop", "page", "enable", "with-page", "--name", "Acme", "--json")
    assert json.loads(enabled)["public_key"] == public_page_key(seed)
    key = installation.run_command("shop", "api-key", "add", "with-page", "--scope", "sellers").strip()
    request = {"seller_id": "s-1", "return_url": "https://acme.example.com"}
    link = HttpShop(installation.api_url, key).http.post("/v1/seller-links", json=request).json()
    page_url = _variables(installation, "payout")["HOLDFAST_SELLERS_URL"]
    assert urlsplit(page_url).hostname == "localhost"
    assert link["url"].startswith(f"{page_url}/#")
    for url in (link["url"], link["url"].replace("localhost", "127.0.0.1")):
        assert httpx.get(url, trust_env=False).status_code == 200
    assert f"SHOP_API_URL={installation.api_url}" in installation.env_file.read_text()


def test_password_files_are_readable_only_by_their_owner(installation: Installation) -> None:
    folder = installation.folder
    files = [folder / "env", folder / "owner-env", folder / "run" / "plan.json", *folder.glob("secrets/*")]
    assert {path.stat().st_mode & 0o777 for path in files} == {0o600}
    assert len({path.read_text() for path in folder.glob("secrets/*.password")}) == 28


def test_the_operator_runs_commands_and_only_the_owner_migrates(installation: Installation) -> None:
    assert json.loads(installation.run_command("doctor", "--json"))["ok"]
    # No migration is pending, so the operator's `migrate` succeeds.
    assert json.loads(installation.run_command("migrate", "--json"))["roles_granted"] is False
    with pytest.raises(LocalServiceError, match="belong to another database user"):
        installation.run_command("database", "roles")
    installation.run_command("migrate", as_owner=True)


def test_a_new_installation_passes_the_audit(installation):
    assert json.loads(installation.run_command("audit", "--json"))["ok"]


def test_simulated_shop_has_only_a_shops_permissions(
    installation: Installation,
) -> None:
    installation.run_command("shop", "create", *PLAIN, "acme")
    for url in (installation.shops_broker_url, installation.shop_broker_url("acme")):
        connection = BrokerConnection(pika.URLParameters(url))
        try:
            _publish(connection, INBOUND_EXCHANGE, "order.paid")
            connection.channel().basic_get("events.acme")
            _is_refused(lambda channel: channel.basic_get(PAYMENT_INTAKE), connection)
            _is_refused(lambda channel: channel.queue_delete("events.acme"), connection)
            for exchange, key in ((INBOUND_EXCHANGE, "bank.credited"), ("", PAYMENT_INTAKE)):
                with pytest.raises(ChannelClosedByBroker, match="ACCESS_REFUSED"):
                    _publish(connection, exchange, key)
        finally:
            connection.close()


def _is_refused(what: Callable[[Any], object], connection: BrokerConnection) -> None:
    with pytest.raises(ChannelClosedByBroker, match="ACCESS_REFUSED"):
        what(connection.channel())


def _publish(connection: BrokerConnection, exchange: str, key: str) -> None:
    channel = connection.channel()
    channel.basic_publish(exchange, key, b"not signed", mandatory=True)


def test_up_again_keeps_users_passwords_and_processes(installation: Installation) -> None:
    before = {path: path.read_text() for path in installation.folder.glob("secrets/*")}
    payment = _variables(installation, "payment")
    installation.up()
    assert {path: path.read_text() for path in installation.folder.glob("secrets/*")} == before
    assert _variables(installation, "payment") == payment


def test_relay_checks_the_api(installation):
    assert _variables(installation, "relay")["HOLDFAST_API_CHECK_URL"] == installation.api_url
    assert "relays check the API" in installation.run_command("doctor")
