"""The connector's split batches and accounts with several currencies reconcile with the ledger."""

import threading
from contextlib import closing

import pytest

from banks.iso20022.profile import read_profile
from banks.iso20022.statements.feed import JournalFeed
from holdfast.sandbox.bank_accounts import find_commands
from tests.integration.command_support.client_accounts import broker_url, reconciled
from tests.workflow_support.days import today
from tests.workflow_support.events import an_event, fresh, order_data, order_paid
from tests.workflow_support.iso_connector import PROFILE, BankOfFiles, Connector
from tests.workflow_support.iso_files import DAY, OURS
from tests.workflow_support.statement_files import block, camt053, camt054, entry, tag, tx

pytestmark = pytest.mark.release

__all__ = ["broker_url"]


def receive(content, connector, harness, holdfast):
    """Read a file as today's, pass its events to the payment worker, and register its accounts."""
    connector.receive(fresh("file"), content.replace(f"{DAY}".encode(), f"{today()}".encode()))
    feed = JournalFeed(connector.engine)
    while events := feed.wait(threading.Event(), 100, 0):
        harness.send_bank_events(
            *(an_event("/banks/haus", event.type, dict(event.data), event_id=event.id) for event in events)
        )
        feed.mark_published(events, "")
    with connector.engine.begin() as connection:
        commands = [*find_commands(connection, connector.profile)]
    for command in commands:
        if command[4].startswith(connector.profile.accounts[0].id):
            assert holdfast.approved(*command).exit_code == 0


@pytest.mark.parametrize("is_late", [True, False])
def test_batches_of_credits_and_payouts_reconcile(cli, make_harness, engine, tmp_path, is_late):
    account = {True: "DE02100500000054540402", False: "DE02300209000106531065"}[is_late]
    (tmp_path / "bank.toml").write_text(PROFILE.replace(OURS, account))
    connector = Connector(engine, read_profile(tmp_path / "bank.toml"))
    connector.forget_everything()
    harness = make_harness(BankOfFiles(connector))
    harness.execute("INSERT INTO banks (bank_id) VALUES ('haus') ON CONFLICT DO NOTHING")
    harness.execute("UPDATE bank_accounts SET pays_out = false WHERE currency = 'EUR'")
    platform = harness.platform(harness.a_shop())
    seller = harness.a_seller(platform)
    orders = [order_data(splits={seller: amount}, currency="EUR") for amount in (1_000, 2_000)]

    def deliver(opening, closing, amount, parts):
        name = fresh("N")
        batch = entry(amount, more=tag("AddtlInfInd/MsgId", name))
        files = [
            camt054(entry(amount, *parts), id_=name, account=account),
            camt053(block(opening, closing, batch, id_=name, account=account)),
        ]
        for content in files[:: -1 if is_late else 1]:
            receive(content, connector, harness, cli)
        found = reconciled(cli, account)
        return found["closing"], found["ledger"], found["in_transit"], found["open"]

    with closing(connector.kept):
        harness.send_orders(*(order_paid(platform.shop, order) for order in orders))
        paid = [tx("10.00", orders[0]["bank_reference"]), tx("20.00", orders[1]["bank_reference"])]
        assert deliver("5", "35", "30.00", paid) == (3_500, 3_500, [], [])
        assert [event.type for event in harness.emitted].count("order.funded") == 2
        for order in orders:
            harness.pass_protection(platform.shop, order["order_id"])
        harness.fire_timers()
        for amount in (1_200, 1_300):
            harness.seller_withdraws(platform.withdraws(seller, amount, currency="EUR"))
        connector.write()
        payouts = [
            tx(amount, e2e=id_) for amount, id_ in zip(("12.00", "13.00"), connector.paid(), strict=True)
        ]
        assert deliver("35", "10", "-25.00", payouts) == (1_000, 1_000, [], [])
    emitted = [event.type for event in harness.emitted]
    assert emitted.count("payout.settled") == 2
    assert emitted.count("order.unfunded") == 0


def test_each_currency_of_one_iban_reconciles(cli, harness, engine, tmp_path):
    account = "DE02100100100006820101"
    dollars = f'[[accounts]]\nid = "{account}"\ncurrency = "USD"\nholder = "The House"\n'
    (tmp_path / "bank.toml").write_text(PROFILE.replace(OURS, account) + dollars)
    connector = Connector(engine, read_profile(tmp_path / "bank.toml"))
    connector.forget_everything()
    harness.execute("INSERT INTO banks (bank_id) VALUES ('haus') ON CONFLICT DO NOTHING")
    blocks = [
        block("0", amount, entry(amount, currency=currency), account=account, currency=currency)
        for amount, currency in (("10", "EUR"), ("7", "USD"))
    ]
    with closing(connector.kept):
        receive(camt053(*blocks), connector, harness, cli)
    found = [reconciled(cli, name) for name in (account, f"{account}/USD")]
    assert [(row["currency"], row["ledger"], row["ok"]) for row in found] == [
        ("EUR", 1000, True),
        ("USD", 700, True),
    ]
