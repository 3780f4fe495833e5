"""A lost payout with an unknown withdrawal id, at a bank that cannot compare accounts: 200.00 of 1,000.00."""

from datetime import timedelta

import pytest

from infra.postgres.revisions import PREVIOUS_REVISION
from ledger.ids import key_id
from tests.integration.command_support.client_accounts import an_account, record_closed_days
from tests.integration.command_support.command_runs import books_are_right, outbox_mark, relay_since
from tests.integration.command_support.lost_transfers import WHY, lost_payout, reported
from tests.workflow_support.books import balance
from tests.workflow_support.days import today
from tests.workflow_support.events import (
    WRONG_PASSWORD,
    bank_credited,
    bank_debited,
    credit_data,
    debit_data,
    fresh,
    order_data,
    order_paid,
    refund_requested,
    statement_closed,
    statement_data,
)
from tests.workflow_support.schedules import a_run, allow_schedules
from workers.payout.instructions import BankStatus
from workers.relay.reconciler import sweep

BY_TWO = (*WHY, "--second-operator", "bob")
TO_D_1 = ("--destination", "d-1")
SALES = 100_000
LOST = 20_000


class Market:
    """A seller's released sale, and the client account that has its money, one statement a day."""

    def __init__(self, holdfast, harness, currency):
        self.holdfast = holdfast
        self.harness = harness
        self.currency = currency
        self.account = an_account(holdfast, harness, currency)
        self.shop = harness.a_shop()
        self.platform = harness.platform(self.shop)
        self.seller = harness.a_seller(self.platform, available=0)
        self.day = today()
        self.opening = 0
        self.amounts = []
        self.statement_id = fresh("st")
        order = order_data(splits={self.seller: SALES}, currency=currency)
        harness.send_orders(order_paid(self.shop, order))
        self.enter(SALES, bank_reference=order["bank_reference"])
        harness.pass_protection(self.shop, order["order_id"])
        harness.fire_timers()

    def enter(self, amount, **details):
        """Have the bank report an entry of the current day, and return its id."""
        entry = credit_data(
            order_data(currency=self.currency),
            amount=abs(amount),
            account=self.account,
            statement_id=self.statement_id,
            booked_at=f"{self.day}T12:00:00Z",
            **details,
        )
        self.harness.send_bank_events(bank_credited(entry) if amount > 0 else bank_debited(entry))
        self.amounts.append(amount)
        return entry["statement_line"]

    def debit(self, end_to_end_id, amount):
        return self.enter(-amount, end_to_end_id=end_to_end_id, kind="transfer", reason="payout")

    def close_day(self):
        """Return whether payouts are paused after the day's check."""
        closed = statement_data(
            self.account, str(self.day), self.opening, *self.amounts, currency=self.currency
        )
        self.harness.send_bank_events(statement_closed(closed | {"statement_id": self.statement_id}))
        record_closed_days(self.harness)
        self.day += timedelta(days=1)
        self.opening += sum(self.amounts)
        self.amounts = []
        self.statement_id = fresh("st")
        return bool(self.holdfast("payouts", "status", "--json").json)

    def run(self, *arguments, **more):
        ran = self.holdfast(*arguments, **more)
        assert ran.exit_code == 0, ran.err
        return ran

    def cover(self):
        self.run("book", "funding", "sim", self.enter(LOST), *BY_TWO)

    def charge_seller(self):
        charge = ("--shop", self.shop, "--seller", self.seller, "--amount", f"200.00 {self.currency}")
        self.run("clawback", "add", *charge, *BY_TWO)

    def write_off(self, entry):
        return self.run("book", "write-off", "sim", entry, "--no-payout", *BY_TWO)

    def import_transfer(self, transfer_id):
        mark = outbox_mark(self.harness)
        named = ("--shop", self.shop, "--transfer", transfer_id, "--seller", self.seller)
        imported = self.run("recover", "import", "payout", *named, *TO_D_1, "--json", *BY_TWO)
        relay_since(self.harness, mark)
        return imported.json

    def available(self):
        return balance(self.harness.engine, self.shop, self.seller, currency=self.currency)["available"]


def test_payout_imported_by_its_transfer_is_charged_once_and_closes_the_day(cli, make_harness, bank):
    market = Market(cli, make_harness(bank), "CNY")
    market.run("bank", "account", "payouts", "sim", market.account)
    lost = lost_payout(bank, market.shop, "w-1", LOST)
    market.debit(lost, LOST)
    assert market.import_transfer(lost.upper())["again"] is False
    assert market.import_transfer(lost)["again"] is True
    named = ("--shop", market.shop, "--withdrawal", "w-1", "--seller", market.seller, "--destination", "d-1")
    assert market.run("recover", "import", "payout", *named, "--json", *BY_TWO).json["again"] is True
    sweep(market.harness.transactions, grace_seconds=0, queue_depth=lambda _queue: 0)
    market.harness.run()

    assert reported(cli, bank) == {}
    assert market.available() == SALES - LOST
    assert not market.close_day()
    report = ("report", "sellers", "--shop", market.shop, "--year", str(today().year), "--json")
    [totals] = market.run(*report).json
    assert [totals[name] for name in ("gross", "clawbacks", "net")] == [SALES, 0, SALES]
    traced = market.run("trace", "--shop", market.shop, "--withdrawal", f"imported-{lost}", "--json").json
    assert [action["action"] for action in traced["actions"]] == ["payout_adopted"]
    books_are_right(cli)


class Lost:
    """The payout, in a market without statements."""

    def __init__(self, cli, harness, bank):
        self.cli = cli
        self.harness = harness
        self.platform = harness.platform(harness.a_shop(fee_bps=0))
        self.shop = self.platform.shop
        self.seller = harness.a_seller(self.platform, available=SALES)
        self.id = lost_payout(bank, self.shop, "w-1", LOST)

    def run_import(self, *options):
        mark = outbox_mark(self.harness)
        named = ("--shop", self.shop, "--transfer", self.id, "--seller", self.seller)
        ran = self.cli("recover", "import", "payout", *named, *options)
        relay_since(self.harness, mark)
        return ran

    def request(self, amount):
        return self.platform.withdraws(self.seller, amount, withdrawal_id="w-1")

    def available(self):
        return balance(self.harness.engine, self.shop, self.seller)["available"]


@pytest.fixture
def lost(cli, make_harness, bank):
    return Lost(cli, make_harness(bank), bank)


def test_later_request_for_an_imported_transfer_is_a_repeat(cli, bank, lost):
    assert lost.run_import(*TO_D_1, *BY_TWO).exit_code == 0
    request = lost.request(LOST)
    for _ in range(2):
        answers = lost.harness.seller_withdraws(request)
        assert {answer.type for answer in answers} == {"withdrawal.accepted"}
        assert {answer.data["withdrawal_id"] for answer in answers} == {f"imported-{lost.id}"}
        assert request.envelope.id in {answer.data.get("asked_again_by") for answer in answers}
    [conflict] = lost.harness.seller_withdraws(lost.request(LOST + 1))
    assert conflict.data["reason"] == "conflicting_duplicate"
    assert lost.available() == SALES - LOST
    assert bank.amounts == {lost.id: (LOST, "CNY")}
    books_are_right(cli)


def test_later_scheduled_run_for_an_imported_transfer_is_a_repeat(cli, bank, lost):
    allow_schedules(lost.harness, lost.shop)
    lost.harness.send_seller_requests(lost.platform.sets_schedule(lost.seller))
    run = a_run(lost.shop, lost.seller, SALES - LOST)
    lost.id = lost_payout(bank, lost.shop, run.data.withdrawal_id, LOST)
    assert lost.run_import(*TO_D_1, *BY_TWO).exit_code == 0
    assert lost.harness.seller_withdraws(run) == []
    assert lost.available() == SALES - LOST
    answer = "SELECT e.type FROM inbox AS i JOIN events AS e ON e.event_id = answer_id WHERE i.event_id = :id"
    assert lost.harness.value(answer, id=run.envelope.id) == "withdrawal.accepted"
    books_are_right(cli)


def test_rejected_request_is_imported_under_its_own_id_and_not_written_off(cli, lost):
    wrong = lost.platform.withdraws(lost.seller, LOST, withdrawal_id="w-1", password=WRONG_PASSWORD)
    assert lost.harness.seller_withdraws(wrong)[-1].type == "withdrawal.rejected"
    entry = debit_data(order_data(), amount=LOST, end_to_end_id=lost.id, kind="transfer")
    lost.harness.send_bank_events(bank_debited(entry))
    assert "--no-payout" in cli("book", "write-off", "sim", entry["statement_line"], *BY_TWO).err
    assert "payout of w-1" in lost.run_import(*TO_D_1, *BY_TWO).out
    assert lost.available() == SALES - LOST
    books_are_right(cli)


def test_import_that_no_account_confirms_needs_a_destination_and_two_operators(lost):
    assert "--destination" in lost.run_import(*BY_TWO).err
    assert "cannot compare" in lost.run_import(*TO_D_1, *WHY).err
    assert lost.available() == SALES


def test_transfer_is_not_imported_by_its_id_beside_the_previous_release(lost):
    oldest_code = lost.harness.value("SELECT oldest_code FROM deployment")
    lost.harness.execute("UPDATE deployment SET oldest_code = :revision", revision=PREVIOUS_REVISION)
    refused = lost.run_import(*TO_D_1, *BY_TWO)
    lost.harness.execute("UPDATE deployment SET oldest_code = :revision", revision=oldest_code)
    assert "migrate --finalize" in refused.err
    assert lost.available() == SALES


def test_refund_is_not_imported_as_a_payout(bank, lost):
    order = lost.harness.released_order(lost.shop, splits={"s-1": LOST})
    lost.harness.send_buyer_requests(refund_requested(lost.shop, order, {"s-1": LOST}, refund_id="r-1"))
    lost.id = key_id("refund", lost.shop, "refund", "r-1").hex
    bank.statuses[lost.id] = BankStatus.SETTLED
    bank.amounts[lost.id] = (LOST, "CNY")
    assert "is a refund" in lost.run_import(*TO_D_1, *BY_TWO).err
    assert lost.available() == SALES


def test_payouts_pause_each_day_until_the_shortfall_is_covered(cli, make_harness, bank):
    market = Market(cli, make_harness(bank), "EUR")
    market.charge_seller()
    market.write_off(market.debit("e" * 32, LOST))
    for _ in range(2):
        assert market.close_day()
        market.run("payouts", "resume", "--shortfall", *BY_TWO)
    market.cover()
    assert not market.close_day()


@pytest.mark.parametrize(("currency", "debited"), [("SEK", LOST), ("NOK", LOST - 1)])
def test_a_write_off_ends_only_the_finding_with_its_id_and_amount(cli, make_harness, bank, currency, debited):
    market = Market(cli, make_harness(bank), currency)
    first = lost_payout(bank, market.shop, "w-1", LOST)
    second = lost_payout(bank, market.shop, "w-2", LOST)
    bank.amounts = dict.fromkeys((first, second), (LOST, currency))
    market.debit(second, LOST)
    assert "holdfast clawback add" in market.write_off(market.debit(first, debited)).err
    assert set(reported(cli, bank)) == ({second} if debited == LOST else {first, second})

    named = ("--shop", market.shop, "--withdrawal", "w-2", "--seller", market.seller, "--destination", "d-1")
    market.run("recover", "import", "payout", *named, *BY_TWO)
    left = balance(market.harness.engine, market.shop, market.seller, currency=currency)
    assert left["available"] == SALES - LOST
