"""One credit pays several orders or a seller's debt; the books are right after each step."""

import os
from concurrent.futures import ThreadPoolExecutor

import pytest

from accounting.actions.store import Action, record_actions
from accounting.errors import CommandFailed
from holdfast.approvals.store import approve
from holdfast.launcher.catalogue import PROCESSES
from holdfast.office.sellers.clawback_commands import AddClawback
from holdfast.office.suspense.commands import RepayDebt, ResolveDebit, SplitCredit, UndoMatch
from infra.failpoints import CRASH_EXIT_CODE
from tests.integration.command_support.client_accounts import an_account, safeguarded
from tests.integration.command_support.command_runs import books_are_right
from tests.workflow_support.banks import SETTLED, ScriptedBank
from tests.workflow_support.books import find_violations
from tests.workflow_support.child_processes import start_process, wait_until
from tests.workflow_support.commands import execute
from tests.workflow_support.days import today
from tests.workflow_support.events import (
    bank_credited,
    bank_debited,
    credit_data,
    debit_data,
    fresh,
    order_data,
    refund_requested,
    statement_closed,
    statement_data,
)
from tests.workflow_support.harness import database_engine
from tests.workflow_support.shop_books import assert_books_agree
from tests.workflow_support.shops import HandlerShop
from workers.payment.statement_entries.handlers import receive_bank_events
from workers.payment.statement_entries.splitting import split_credit

BY_TWO = ("--why", "the payer wrote", "--operator", "ada", "--second-operator", "grace")


class Books(HandlerShop):
    """A shop, and the bank's entries for it."""

    def __init__(self, holdfast, harness, bank):
        super().__init__(harness)
        self.holdfast = holdfast
        self.bank = bank

    def credit(self, amount, **changes):
        entry = {"bank_reference": fresh("T"), "amount": amount, "currency": self.currency}
        credit = credit_data(entry, **self.on_entries | changes)
        self.harness.send_bank_events(bank_credited(credit))
        return credit

    def debit(self, credit, **changes):
        debit = debit_data(credit, **self.on_entries | changes)
        self.harness.send_bank_events(bank_debited(debit))
        return debit

    def run(self, command, entry, **fields):
        result = execute(self.harness, command(bank="sim", line=entry["statement_line"], why="x", **fields))
        self.harness.relay()
        return result.data

    def split(self, credit, *orders):
        return self.run(SplitCredit, credit, shop=self.id, order=[order["order_id"] for order in orders])

    def repay(self, credit, seller="s-1"):
        return self.run(RepayDebt, credit, shop=self.id, seller=seller)

    def incur_debt(self, amount):
        """Claw back a released order of 100.00 and `amount` more."""
        self.earn(10_000)
        fields = {"shop": self.id, "seller": "s-1", "currency": self.currency, "why": "x"}
        execute(self.harness, AddClawback(**fields, amount=10_000 + amount, name=fresh("c")))

    def earn(self, amount):
        order = self.order(amount)
        self.credit(amount, bank_reference=order["bank_reference"])
        self.harness.pass_protection(self.id, order["order_id"])
        self.harness.fire_timers()

    def balance(self, account):
        return self.balances().get(account, 0)

    def events(self, type_, *names):
        query = "SELECT data FROM events WHERE (shop_id, type) = (:shop, :type)"
        rows = self.harness.execute(query, shop=self.id, type=type_)
        return sorted(tuple(row.data[name] for name in names) for row in rows)


@pytest.fixture
def cli(unmigrated_cli):
    return unmigrated_cli


@pytest.fixture
def books(cli, make_harness):
    bank = ScriptedBank(submit=[SETTLED])
    books = Books(cli, make_harness(bank), bank)
    yield books
    assert find_violations(books.harness.engine) == {}


def test_one_credit_funds_two_orders_once(books):
    first = books.order(3_000)
    second = books.order(2_000)
    credit = books.credit(5_000)
    named = ("sim", credit["statement_line"], "--shop", books.id)
    command = ("suspense", "split", *named, "--order", first["order_id"], "--order", second["order_id"])
    assert books.holdfast(*command, *BY_TWO[:4]).exit_code == 2
    done = books.holdfast(*command, *BY_TWO, "--json").json
    assert ([part["amount"] for part in done["parts"]], done["rest"]) == ([3_000, 2_000], 0)
    assert books.split(credit, second, first)["again"] is True
    books.harness.send_bank_events(bank_credited(credit))
    assert books.events("order.funded", "amount") == [(2_000,), (3_000,)]
    traced = books.holdfast("trace", "--bank-entry", "sim", credit["statement_line"]).out
    assert first["order_id"] in traced
    assert second["order_id"] in traced
    books_are_right(books.holdfast)


def test_invalid_split_is_refused_and_funds_nothing(books):
    first = books.order(3_000)
    second = books.order(2_000)
    paid = books.order(500)
    books.credit(500, bank_reference=paid["bank_reference"])
    credit = books.credit(4_999)
    with pytest.raises(CommandFailed, match=r"the orders need 50\.00 CNY"):
        books.split(credit, first, second)
    with pytest.raises(CommandFailed, match="already confirmed"):
        books.split(credit, first, paid)
    with pytest.raises(CommandFailed, match="no accepted order"):
        books.split(credit, first, order_data())
    with pytest.raises(CommandFailed, match="the credit is in EUR"):
        books.split(books.credit(5_000, currency="EUR"), first, second)
    disputed = books.credit(5_000)
    books.debit(disputed, amount=100)
    with pytest.raises(CommandFailed, match="may reverse credit"):
        books.split(disputed, first, second)
    assert books.credited(first, second) == [0, 0]


@pytest.mark.parametrize("names_it", [True, False], ids=["by entry", "by reference"])
def test_a_reversal_undoes_every_part(books, names_it):
    released = books.order(3_000)
    held = books.order(splits={"s-2": 2_000})
    credit = books.credit(5_500)
    assert books.split(credit, released, held)["rest"] == 500
    books.harness.pass_protection(books.id, released["order_id"])
    books.harness.fire_timers()
    assert books.balance("available") == 3_000
    debit = books.debit(credit, **{"takes_back": credit["statement_line"]} if names_it else {})
    books.harness.send_bank_events(bank_debited(debit))
    assert books.events("order.unfunded", "amount", "remaining") == [(2_000, 0), (3_000, 0)]
    assert books.credited(released, held) == [0, 0]
    assert books.balance("available") == 0


def test_partial_reversals_take_the_unassigned_remainder_first_and_then_each_order(books):
    first = books.order(3_000)
    second = books.order(2_000)
    credit = books.credit(5_500)
    books.split(credit, first, second)
    debits = [debit_data(credit, amount=750, takes_back=credit["statement_line"]) for _ in range(2)]
    books.harness.send_bank_events(*map(bank_debited, debits))
    assert books.credited(first, second) == [2_400, 1_600]
    again = books.split(books.credit(1_000), first, second)
    assert [part["amount"] for part in again["parts"]] == [600, 400]
    assert books.credited(first, second) == [3_000, 2_000]
    assert books.balance("held") == 5_000
    books_are_right(books.holdfast)


def test_debit_equal_to_part_of_a_split_credit_blocks_release_until_assigned(books):
    first = books.order(3_000)
    second = books.order(2_000)
    credit = books.credit(5_000)
    books.split(credit, first, second)
    debit = books.debit(credit, amount=2_000)
    books.harness.pass_protection(books.id, first["order_id"])
    books.harness.fire_timers()
    assert books.credited(first, second) == [3_000, 2_000]
    assert books.balance("available") == 0
    assert books.run(ResolveDebit, debit, takes_back=credit["statement_line"])["again"] is False
    assert books.run(ResolveDebit, debit, takes_back=credit["statement_line"])["again"] is True
    assert books.credited(first, second) == [1_800, 1_200]


def test_refund_cites_the_whole_split_credit_but_cannot_exceed_its_order(books):
    first = books.order(3_000)
    second = books.order(2_000)
    credit = books.credit(5_000)
    books.split(credit, first, second)
    for amount in (2_001, 2_000):
        books.harness.send_buyer_requests(refund_requested(books.id, second, {"s-1": amount}))
    [sent] = books.bank.submitted
    named = sent.destination["statement_line"], sent.destination["credit_amount"]
    assert (sent.amount_minor, named) == (2_000, (credit["statement_line"], 5_000))


def test_one_part_of_a_split_credit_can_be_unmatched(books):
    first = books.order(3_000)
    second = books.order(2_000)
    credit = books.credit(5_000)
    books.run(UndoMatch, books.split(credit, first, second)["parts"][1])
    assert books.credited(first, second) == [3_000, 0]
    books.debit(credit)
    assert books.credited(first, second) == [0, 0]


def test_unmatched_part_of_a_split_credit_is_not_automatically_rematched(books):
    first = books.order(3_000)
    second = books.order(3_000)
    credit = books.credit(6_000, bank_reference=first["bank_reference"])
    for part in books.split(credit, first, second)["parts"]:
        books.run(UndoMatch, part)
    assert books.credited(first, second) == [0, 0]


def test_debit_matching_both_an_order_and_a_repayment_reverses_neither(books):
    books.incur_debt(4_000)
    order = books.order(4_000)
    books.credit(4_000, bank_reference=order["bank_reference"])
    repayment = books.credit(4_000, bank_reference=order["bank_reference"])
    books.repay(repayment)
    books.debit(repayment)
    assert books.credited(order) == [4_000]
    assert books.balance("receivable") == 0


def test_reversal_racing_the_split_of_a_credit_leaves_both_orders_unfunded(books):
    harness = books.harness
    first = books.order(3_000)
    second = books.order(2_000)
    credit = books.credit(5_000)
    line = credit["statement_line"]
    orders = [first["order_id"], second["order_id"]]
    debit = bank_debited(debit_data(credit, takes_back=line))
    waiting = """
        SELECT count(*) FROM pg_stat_activity WHERE datname = current_database() AND wait_event_type = 'Lock'
    """
    with ThreadPoolExecutor(1) as pool, harness.transactions.begin("suspense split") as work:
        split = split_credit(work, bank_id="sim", statement_line=line, shop_id=books.id, order_ids=orders)
        action = Action(
            operator="ada",
            action="credit_split",
            subject=line,
            why="",
            details={"credit_id": split.credit_id},
        )
        record_actions(work.connection, [action])
        reversing = pool.submit(receive_bank_events, harness.transactions, [debit])
        wait_until(lambda: harness.value(waiting) > 0, what="the reversal waits for the credit")
    reversing.result()
    harness.relay()
    assert books.credited(first, second) == [0, 0]


def test_transfer_repays_a_debt_once_and_its_excess_stays_in_suspense(books):
    books.incur_debt(4_000)
    credit = books.credit(1_500)
    named = ("sim", credit["statement_line"], "--shop", books.id, "--seller", "s-1")
    assert books.holdfast("suspense", "repay", *named, *BY_TWO[:4]).exit_code == 2
    assert books.holdfast("suspense", "repay", *named, *BY_TWO, "--json").json["owed"] == 2_500
    assert books.repay(credit)["again"] is True
    with pytest.raises(CommandFailed, match="booked as repayment"):
        books.repay(credit, "s-2")
    larger = books.credit(3_000)
    assert books.repay(larger)["rest"] == 500
    assert books.repay(larger)["again"] is True
    with pytest.raises(CommandFailed, match="owes nothing"):
        books.repay(books.credit(100))
    assert books.events("seller.debt_paid", "amount", "owed") == [(1_500, 2_500), (2_500, 0)]
    assert books.balance("receivable") == 0
    assert books.balance("available") == 0
    books_are_right(books.holdfast)


@pytest.mark.parametrize("amount", [4_000, 4_500], ids=["exact", "with an excess"])
def test_a_reversed_repayment_is_owed_again(books, amount):
    books.incur_debt(4_000)
    credit = books.credit(amount)
    books.repay(credit)
    books.earn(1_000)
    books.run(ResolveDebit, books.debit(credit), takes_back=credit["statement_line"])
    assert books.balance("receivable") == -3_000
    assert books.balance("available") == 0
    assert books.events("seller.debt_incurred", "amount", "owed") == [(4_000, 4_000)]
    assert_books_agree(books.harness.engine, books.id)


def approve_and_crash(books, logins, folder, *arguments):
    """Approve a `suspense` command, and let `approvals` die in it, before and after it has booked."""
    command = ("suspense", *arguments, "--shop", books.id, "--why", "the payer wrote", "--json")
    number = books.holdfast.as_operator("ada", *command).json["proposal"]
    with database_engine(logins.url_of("grace")) as engine, engine.begin() as connection:
        approve(connection, number, why="", as_json=False)
    environment = {name: value for name, value in os.environ.items() if name.startswith("HOLDFAST_")}
    for place in ("before commit", "committed"):
        log = folder / place
        child = start_process(
            [PROCESSES["approvals"].module], environment, log, die_at=[f"suspense {arguments[0]}: {place}"]
        )
        assert child.wait() == CRASH_EXIT_CODE, log.read_text()
    books.harness.relay()


def test_a_split_that_crashes_funds_all_orders_or_none(books, logins, tmp_path):
    orders = [books.order(3_000), books.order(2_000)]
    credit = books.credit(5_500)
    arguments = (
        "split",
        "sim",
        credit["statement_line"],
        *(f"--order={order['order_id']}" for order in orders),
    )
    approve_and_crash(books, logins, tmp_path, *arguments)
    assert books.credited(*orders) == [0, 0]
    logins.execute_requests()
    books.harness.relay()
    assert books.credited(*orders) == [3_000, 2_000]
    assert books.split(credit, *orders)["again"]
    assert books.events("order.funded", "amount") == [(2_000,), (3_000,)]


def test_a_repayment_that_crashes_is_booked_once(books, logins, tmp_path):
    books.incur_debt(4_000)
    credit = books.credit(1_500)
    approve_and_crash(books, logins, tmp_path, "repay", "sim", credit["statement_line"], "--seller", "s-1")
    assert books.balance("receivable") == -4_000
    logins.execute_requests()
    assert books.balance("receivable") == -2_500
    assert books.repay(credit)["again"]
    assert books.balance("receivable") == -2_500


def test_statement_with_a_split_credit_still_reconciles(books):
    books.currency = "NOK"
    account = an_account(books.holdfast, books.harness, "NOK")
    details = {"account": account, "statement_id": fresh("st"), "booked_at": f"{today()}T00:00:00Z"}
    # The bank names the account and the statement only after the split.
    credit = books.credit(5_500, booked_at=details["booked_at"])
    books.split(credit, books.order(splits={"s-2": 3_000}), books.order(splits={"s-2": 2_000}))
    books.harness.send_bank_events(bank_credited(credit | details))
    books.on_entries = details
    books.debit(credit, amount=1_000, takes_back=credit["statement_line"])
    books.incur_debt(4_000)
    books.repay(books.credit(4_200))
    lines = (5_500, -1_000, 10_000, 4_200)
    closed = statement_data(account, str(today()), 0, *lines, statement_id=details["statement_id"])
    books.harness.send_bank_events(statement_closed(closed | {"currency": "NOK"}))
    assert books.holdfast("reconcile", "--account", account).exit_code == 0
    found = safeguarded(books.holdfast, "NOK")
    assert found["ok"] is True
    assert found["requirement"] == sum(lines)
