"""Five days of one client account, whose statements the connector reads next morning. Commission is 10 %."""

from contextlib import ExitStack, closing
from datetime import timedelta

import pytest

from holdfast.office.cards.commands import AddProvider
from infra.settings import DAY_SECONDS
from tests.integration.banks.iso20022.connector_process import Running, environment
from tests.integration.command_support.client_accounts import BY_TWO, record_closed_days, safeguarded
from tests.integration.command_support.connected_bank import STRIPE, Bank, major, stripe_report
from tests.integration.holdfast.console.office import Office
from tests.workflow_support import iso_files as iso
from tests.workflow_support.cards import CardShop
from tests.workflow_support.days import today
from tests.workflow_support.events import fresh
from tests.workflow_support.inbound import Inbound
from tests.workflow_support.shops import HandlerShop

pytestmark = pytest.mark.release

__all__ = ["environment"]

NOTE = "opening balance counts as your company's money and covers shortfalls, so sellers' money must come by"


def day(number):
    return today() + timedelta(days=number)


@pytest.fixture
def bank(clock, cli, harness, environment, broker_url, tmp_path):  # noqa: PLR0917
    clock.run()
    harness.execute("INSERT INTO banks (bank_id) VALUES ('haus')")
    with closing(Inbound(broker_url)) as inbound:
        running = Running(environment, tmp_path, None, inbound)
        running.start()
        yield Bank(harness, inbound, tmp_path / "in")
        running.child.terminate()


@pytest.fixture
def console(bank, harness, database_url):
    with ExitStack() as leaving:
        office = Office(database_url, leaving)
        office.harness = harness
        login = office.a_login("sam", roles=["support"])
        with office.another_console() as url, office.logged_in(login, url) as browser:
            yield browser


def statement(bank, number, amount, text, **details):
    """Deliver a statement of that day with one entry, and return the entry's name."""
    direction = "CRDT" if amount > 0 else "DBIT"
    entry = iso.Entry(
        major(abs(amount)), direction, text=[text], day=day(number), servicer_reference=fresh("R"), **details
    )
    opening, bank.balance, bank.days = bank.balance, bank.balance + amount, bank.days + 1
    file = iso.statement(
        [entry],
        major(opening),
        major(bank.balance),
        day=day(number),
        sequence=bank.days,
        message_id=fresh("M"),
    )
    published = bank.deliver({f"{bank.days}.xml": file}, events=2)
    return next(data["statement_line"] for data in published if "statement_line" in data)


def test_daily_safeguarding_neither_invents_nor_hides_a_shortfall(clock, cli, harness, bank, console):
    an_opening_balance_is_named_beside_the_surplus(cli, harness, bank, console)
    a_recall_that_the_seller_bears_is_no_shortfall(clock, cli, harness, bank)
    a_won_chargeback_of_an_erased_seller_is_a_to_do(cli, harness, bank, console)

    assert "EUR: yes." in console.read("/")
    statement(bank, 0, -1_250, "Account fee", code="ACMT/MDOP/CHRG")
    answer = console.read("/").partition("Is it all at the bank? ")[2]
    assert answer.startswith(
        f"EUR: no. 12.50 EUR is missing now, by the ledger. Up to {day(-1)} the statements"
    )
    assert "yes" not in answer


def an_opening_balance_is_named_beside_the_surplus(holdfast, harness, bank, console):
    add = ("bank", "account", "add", "haus", iso.OURS, "--currency", "EUR", "--purpose", "clients")
    added = holdfast(*add, "--opening", "5000.00 EUR", "--as-of", str(day(-5)), *BY_TWO)
    assert added.exit_code == 0
    assert NOTE in added.err
    assert NOTE in console.read(f"/proposal?id={harness.value('SELECT max(proposal_id) FROM proposals')}")
    assert NOTE in " ".join(holdfast(*add[:3], "--help").out.split())
    bank.balance = 500_000
    statement(bank, -4, -17_000, "Direct debit", code="ACMT/MDOP/CHRG")
    record_closed_days(harness)
    found = safeguarded(holdfast, "EUR")
    assert found["ok"] is True
    assert found["difference"] == 483_000
    assert found["opening"] == 500_000
    for text in (holdfast("safeguarding").out, *map(console.read, ("/bank", f"/bank/day?day={day(-4)}"))):
        assert "opening balance of 5000.00 EUR" in text.replace("5,", "5")
        assert NOTE in text
    assert "opening balance of 5,000.00 EUR" in console.read("/")
    # Without a buffer, every shortfall below shows.
    rest = statement(bank, -3, -483_000, "Our money", code="PMNT/ICDT/ESCT")
    assert holdfast("book", "funding", "haus", rest, *BY_TWO).exit_code == 0


def a_recall_that_the_seller_bears_is_no_shortfall(clock, holdfast, harness, bank):
    clock.step(-DAY_SECONDS)
    shop = HandlerShop(harness, currency="EUR", fee_bps=1_000)
    order = shop.order(20_000)
    statement(bank, -2, 20_000, order["bank_reference"])
    shop.release(order)
    assert shop.has("s-1") == 18_000
    clock.run()
    statement(bank, -1, -20_000, order["bank_reference"], reversal=True, return_reason="FOCR")
    record_closed_days(harness)
    recorded = holdfast("safeguarding", "--records", "--day", str(day(-1)), "--json").json
    assert [(record["verdict"], record["requirement"], record["resource"]) for record in recorded] == [
        ("ok", 0, 0)
    ]
    assert shop.has("s-1") == 0
    assert holdfast("payouts", "status", "--json").json == []


def a_won_chargeback_of_an_erased_seller_is_a_to_do(holdfast, harness, bank, console):
    def payout(category, gross):
        name = fresh("po")
        bank.deliver(
            {f"{shop.provider}_{name}.csv": stripe_report(name, [(category, order, gross, 0)])}, events=1
        )
        debit = {"code": "PMNT/RDDT/ESDD", "payer": iso.OURS, "payee": STRIPE}
        statement(bank, 0, gross, name, **{"payer": STRIPE} if gross > 0 else debit)

    shop = CardShop(harness, currency="EUR", fee_bps=1_000)
    shop.command(AddProvider(name=shop.provider, shop=shop.id, format="stripe", payer_account=STRIPE))
    order = shop.order()
    payout("charge", 10_000)
    shop.release(order)
    payout("dispute", -10_000)
    assert holdfast("seller", "erase", shop.id, "s-1", *BY_TWO).exit_code == 0
    assert "erased sellers" not in console.read("/")
    payout("dispute_reversal", 10_000)
    assert "1 Return money to erased sellers" in console.read("/")
    assert f"{shop.id} Seller s-1 withdrawable 90.00 EUR" in console.read("/todo?kind=erased_sellers")
