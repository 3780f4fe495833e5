"""`holdfast shop carry-over` divides one bank credit among sellers; the books agree after each step."""

import csv
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime, timedelta
from uuid import UUID

import pytest

from accounting.actions.context import CommandSession
from accounting.actions.fields import RawFile
from accounting.errors import CommandFailed
from holdfast.office.sellers.clawback_commands import AddClawback
from holdfast.office.sellers.credit_commands import CreditSeller
from holdfast.office.sellers.erasure.commands import EraseSeller
from holdfast.office.shops.carry_over.commands import CarryOverBalances
from holdfast.office.suspense.commands import BookFunding, RepayDebt, ResolveDebit, ReturnCredit
from infra.settings import Settings
from tests.integration.command_support.client_accounts import BY_TWO, an_account, reconciled, safeguarded
from tests.integration.command_support.command_runs import books_are_right
from tests.workflow_support.banks import SETTLED, ScriptedBank
from tests.workflow_support.books import find_violations
from tests.workflow_support.commands import execute
from tests.workflow_support.days import today
from tests.workflow_support.events import fresh, statement_closed, statement_data
from tests.workflow_support.shop_books import assert_books_agree
from tests.workflow_support.shops import HandlerShop
from workers.query.sellers.balances import read_movements
from workers.recovery.store import find_open_credits


class MovingShop(HandlerShop):
    def list_of(self, **amounts):
        rows = "".join(f"{seller};{amount};{self.currency}\n" for seller, amount in amounts.items())
        return f"seller_id;amount;currency\n{rows}"

    def carrying(self, entry, **amounts):
        file = RawFile("balances.csv", self.list_of(**amounts))
        return CarryOverBalances(shop=self.id, bank="sim", line=entry, file=file, why="moving in")

    def carry_over(self, entry, **amounts):
        return self.command(self.carrying(entry, **amounts)).data

    def claw_back(self, seller, amount):
        self.command(AddClawback(shop=self.id, seller=seller, amount=amount, currency=self.currency, why="x"))

    def events(self, type_):
        query = "SELECT event_id, data FROM events WHERE (shop_id, type) = (:shop, :type)"
        return {row.data["seller_id"]: row for row in self.harness.execute(query, shop=self.id, type=type_)}

    def statement(self, seller):
        start = datetime(2000, 1, 1, tzinfo=UTC)
        end = datetime(2200, 1, 1, tzinfo=UTC)
        period = {"start": start, "end": end, "after": (start, UUID(int=0)), "limit": 10}
        with self.harness.engine.connect() as connection:
            found = read_movements(connection, self.id, seller, self.currency, **period)
        return [(balance.kind, balance.amount_minor) for balance in found]


@pytest.fixture
def cli(unmigrated_cli):
    return unmigrated_cli


@pytest.fixture
def shop(cli, make_harness):
    shop = MovingShop(make_harness(ScriptedBank(submit=[SETTLED])), fee_bps=1_000)
    yield shop
    assert find_violations(shop.harness.engine) == {}
    assert_books_agree(shop.harness.engine, shop.id)


def test_carry_over_credits_each_seller_once_and_the_shop_nothing(cli, shop, tmp_path):
    entry = shop.entry(130_050, "MOVE IN")
    file = tmp_path / "balances.csv"
    file.write_text(shop.list_of(ann="1.200,50", bob="100"))
    command = ("shop", "carry-over", shop.id, "sim", entry, "--file", str(file))
    assert cli(*command, *BY_TWO[:4]).exit_code == 2
    assert "1300.50 CNY" in cli(*command, *BY_TWO).out
    assert cli(*command, *BY_TWO, "--json").json["again"] is True
    assert shop.carry_over(entry, bob="100.00", ann="1200.5")["again"] is True
    with pytest.raises(CommandFailed, match="another list, which differs for seller ann"):
        shop.carry_over(entry, ann="100", bob="1200.50")
    with pytest.raises(CommandFailed, match="to another shop"):
        MovingShop(shop.harness).carry_over(entry, ann="1200.50", bob="100")
    with pytest.raises(CommandFailed, match="carry_over"):
        shop.command(ReturnCredit(bank="sim", line=entry, why="x"))
    assert shop.balances() == {"available": 130_050, "bank_cash": -130_050}
    credited = {
        seller: (row.data["amount"], row.data["carried_over"])
        for seller, row in shop.events("credit.accepted").items()
    }
    assert credited == {"ann": (120_050, True), "bob": (10_000, True)}
    with shop.harness.engine.connect() as connection:
        assert "MOVE IN" not in {credit.bank_reference for credit in find_open_credits(connection)}
    books_are_right(cli)


@pytest.mark.parametrize("enrols_first", [False, True])
def test_carried_over_seller_is_paid_after_the_enrolments_cooling_off(shop, enrols_first):
    steps = [lambda: shop.carry_over(shop.entry(10_000), bob="100"), lambda: shop.enrol("bob")]
    for step in reversed(steps) if enrols_first else steps:
        step()
    shop.harness.seller_withdraws(shop.platform.withdraws("bob", 10_000, withdrawal_id=(id_ := fresh("w"))))
    assert shop.harness.bank.submitted == []
    shop.harness.end_cooling_off(id_)
    shop.harness.fire_timers()
    assert [transfer.amount_minor for transfer in shop.harness.bank.submitted] == [10_000]


def test_carry_over_repays_debt_first_and_is_reported_separately(cli, shop):
    shop.sell(ann=1_000, bob=1_000)
    shop.claw_back("ann", 3_900)
    shop.claw_back("bob", 3_900)
    assert shop.carry_over(shop.entry(7_000), ann="50", bob="20")["repaid"] == 5_000
    assert shop.has("ann") == 2_000
    assert shop.has("bob") == -1_000
    assert shop.statement("ann")[2:] == [("carried_over", 2_000), ("debt_paid", 3_000)]
    assert shop.statement("bob")[2:] == [("debt_paid", 2_000)]

    totals = csv.DictReader(
        cli("report", "sellers", "--shop", shop.id, "--year", str(today().year)).out.splitlines()
    )
    assert [
        [row[name] for name in ("seller", "orders", "gross", "credits", "carried_over")] for row in totals
    ] == [
        ["ann", "1", "10.00", "0.00", "50.00"],
        ["bob", "1", "10.00", "0.00", "20.00"],
    ]
    journal = csv.DictReader(cli("report", "journal", "--shop", shop.id).out.splitlines())
    carried = {(row["seller"], row["credit_id"]) for row in journal if row["kind"] == "carried_over"}
    assert carried == {
        (seller, row.data["credit_id"]) for seller, row in shop.events("credit.accepted").items()
    }
    books_are_right(cli)


def test_a_wrong_amount_is_corrected_with_a_clawback_and_a_credit(shop):
    shop.carry_over(shop.entry(10_000), ann="60", bob="40")
    shop.claw_back("ann", 2_000)
    shop.command(CreditSeller(shop=shop.id, seller="bob", credit="c-1", amount="20.00 CNY", why="x"))
    assert shop.has("ann") == 4_000
    assert shop.has("bob") == 6_000
    assert shop.balances() == {"available": 10_000, "bank_cash": -10_000}


def test_bank_credit_with_wrong_amount_or_another_possible_owner_is_refused(shop):
    other = HandlerShop(shop.harness, prefix="THEIRS")
    unpaid = shop.order(bank_reference="INV-4711")
    paid = shop.order()
    shop.order(bank_reference="2026")
    shop.entry(10_000, paid["bank_reference"])
    shop.harness.execute(
        "INSERT INTO providers (provider, shop_id, format, payer_account)"
        " VALUES ('psp', :shop, 'generic', 'PSP1')",
        shop=shop.id,
    )
    shop.sell(debtor=1_000)
    shop.claw_back("debtor", 1_000)
    repaid = shop.command(
        RepayDebt(bank="sim", line=shop.entry(5_100), shop=shop.id, seller="debtor", why="x")
    )
    shop.entry(-100, takes_back=(doubted := shop.entry(5_000, "TWICE")), currency="EUR")
    refused = {
        "0.01 CNY more than the 49.99 CNY": shop.entry(4_999),
        "0.01 CNY less than the 50.01 CNY": shop.entry(5_001),
        "is in EUR, but balances.csv is in CNY": shop.entry(5_000, currency="EUR"),
        f"belongs to shop {other.id}": shop.entry(5_000, "THEIRS-1"),
        "is from provider psp": shop.entry(5_000, counter_account="PSP1"),
        f"names order {unpaid['order_id']}": shop.entry(5_000, "inv 4711"),
        f"names order {unpaid['order_id']} of": shop.entry(5_000, text="for INV-4711, thanks"),
        f"names order {paid['order_id']}": shop.entry(5_000, paid["bank_reference"]),
        "only a part of a transfer": repaid.data["rest_statement_line"],
        "may reverse credit": doubted,
        "has reported no credit": shop.entry(-5_000),
    }
    for problem, entry in refused.items():
        with pytest.raises(CommandFailed, match=problem):
            shop.carry_over(entry, ann="50")
    assert shop.has("ann") == 0
    shop.carry_over(shop.entry(5_000, "BALANCES 2026"), ann="50")
    assert shop.has("ann") == 5_000


def test_erased_seller_in_the_list_is_refused_with_the_line_number(shop):
    shop.enrol("bob")
    shop.command(EraseSeller(shop=shop.id, seller="bob", why="x"))
    with pytest.raises(CommandFailed, match=r"erased sellers \(bob in line 3\)"):
        shop.carry_over(shop.entry(300), ann="1", bob="2")
    assert shop.has("ann") == 0


def test_check_carry_over_reports_lost_leading_zeros_erased_sellers_and_invalid_amounts(cli, shop, tmp_path):
    shop.order(splits={"0123": 100, "00124": 100, "1000": 100})
    shop.enrol("0007", "gone")
    shop.command(EraseSeller(shop=shop.id, seller="gone", why="x"))
    shop.carry_over(shop.entry(100), **{"0500": "1"})
    HandlerShop(shop.harness).order(splits={"0009": 100, "9": 100})

    def check(*sellers, options=(), **amounts):
        file = tmp_path / "balances.csv"
        file.write_text(shop.list_of(**dict.fromkeys(sellers, "1,50"), **amounts))
        return cli("shop", "check-carry-over", shop.id, "--file", str(file), *options)

    damaged = check("123", "124", "7", "500", "9", "1000", options=["--json"])
    assert (damaged.exit_code, damaged.json["known"], damaged.json["amount"]) == (1, 1, 900)
    assert {row["seller"]: row["line"] for row in damaged.json["doubtful"]} == {
        "123": 2,
        "124": 3,
        "7": 4,
        "500": 5,
    }
    assert "line 2: 123 differs from the known seller 0123 only by leading zeros" in check("123").out

    intact = check("0123", "00124", "0007", "0500", "0009", "1000", gone="0")
    assert (intact.exit_code, intact.err) == (0, "")
    assert intact.out.splitlines()[:5] == [
        "sum: 9.00 CNY",
        "sellers: 6",
        "  have had an order or enrolled: 4",
        "  carried over before: 1",
        "balances of 0, skipped: 1",
    ]
    erased = check("gone")
    bad = check(ann="-1", bob="x")
    assert erased.exit_code == 1
    assert "erased sellers (gone in line 2)" in erased.err
    assert bad.exit_code == 2
    assert len(bad.err.splitlines()) == 2
    assert bad.out == ""


def test_total_row_is_refused_and_a_zero_balance_is_skipped(shop):
    entry = shop.entry(300)
    with pytest.raises(CommandFailed, match="line 4 looks like a total row"):
        shop.carry_over(entry, ann="1", bob="2", everyone="3")
    assert shop.carry_over(entry, ann="1", bob="2", cy="0")["skipped"] == 1
    assert shop.events("credit.accepted").keys() == {"ann", "bob"}


def test_carry_over_in_production_needs_a_shop_wide_daily_limit(shop):
    entry = shop.entry(100)

    def carry_over_with(scope, currency, column):
        with shop.harness.transactions.begin() as work, work.connection.begin_nested() as undone:
            work.connection.exec_driver_sql(
                f"UPDATE deployment SET production = true; INSERT INTO withdrawal_limits (shop_id, scope,"
                f" seller_id, currency, {column}) VALUES ('{shop.id}', '{scope}', '', '{currency}', 100)"
            )
            result = run_within(shop, work.connection, shop.carrying(entry, ann="1"))
            undone.rollback()
        return result

    for limit in [
        ("sellers", "CNY", "per_day_minor"),
        ("shop", "EUR", "per_day_minor"),
        ("shop", "CNY", "per_withdrawal_minor"),
    ]:
        with pytest.raises(CommandFailed, match="no daily withdrawal limit in CNY"):
            carry_over_with(*limit)
    assert carry_over_with("shop", "CNY", "per_day_minor").data["amount"] == 100


def run_within(shop, connection, command):
    session = CommandSession(
        engine=shop.harness.engine,
        settings=Settings.model_construct(),
        policy=command.policy,
        why="x",
        operator="ada",
        approver="ben",
    )
    return command.run(session, within=connection)


def test_carry_over_repeated_after_rollback_gets_same_event_and_posting_ids(shop):
    command = shop.carrying(shop.entry(300), ann="1", bob="2")
    ids = f"""
        SELECT event_id, data ->> 'credit_id' FROM events WHERE shop_id = '{shop.id}'
        UNION ALL SELECT posting_id, seller_id FROM postings WHERE shop_id = '{shop.id}' ORDER BY 1
    """
    with shop.harness.engine.connect() as connection, connection.begin() as lost:
        run_within(shop, connection, command)
        before = connection.exec_driver_sql(ids).all()
        lost.rollback()
    assert shop.balances() == {}
    shop.command(command)
    assert shop.harness.execute(ids) == before
    assert len(before) == 5


def test_a_credit_id_that_the_shop_has_used_is_refused(shop):
    shop.sell(ann=10_000)
    command = shop.carrying(shop.entry(100), ann="1")
    used = command._credit_id("ann")
    shop.command(CreditSeller(shop=shop.id, seller="ann", credit=used, amount="1.00 CNY", why="x"))
    with pytest.raises(CommandFailed, match=f"has used the id {used}"):
        shop.command(command)


def test_concurrent_carry_overs_book_once(shop):
    command = shop.carrying(shop.entry(300), ann="1", bob="2")
    with ThreadPoolExecutor(2) as pool:
        results = [*pool.map(execute, [shop.harness] * 2, [command] * 2)]
    assert sorted(result.data["again"] for result in results) == [False, True]
    assert shop.has("ann") == 100
    assert shop.has("bob") == 200


@pytest.mark.parametrize(("currency", "days"), [("SEK", -2), ("DKK", 0), ("PLN", 1)])
def test_carried_over_money_is_safeguarded_and_its_reversal_is_a_shortfall(cli, shop, currency, days):
    """The bank books the incoming transfer before, on or after the day on which the carry-over is run."""
    shop.currency = currency
    day = today() + timedelta(days)
    account = an_account(cli, shop.harness, currency)

    def bank_day(day, opening, amount, **more):
        on_statement = {"account": account, "statement_id": fresh("st")}
        entry = shop.entry(amount, f"MOVE {day}", booked_at=f"{day}T12:00:00Z", **on_statement, **more)
        closed = statement_data(account, str(day), opening, amount, currency=currency)
        shop.harness.send_bank_events(statement_closed(closed | on_statement))
        return entry

    def surplus(day):
        assert reconciled(cli, account, "--day", str(day))
        return safeguarded(cli, currency, "--day", str(day))["difference"]

    entry = bank_day(day, 0, 10_000)
    shop.carry_over(entry, ann="60", bob="40")
    assert surplus(day) == 0
    debit = bank_day(day + timedelta(1), 10_000, -10_000, takes_back=entry)
    assert surplus(day) == 0
    assert surplus(day + timedelta(1)) == -10_000
    with pytest.raises(CommandFailed, match="pay the amount in again"):
        shop.command(ResolveDebit(bank="sim", line=debit, takes_back=entry, why="x"))
    for line in (bank_day(day + timedelta(2), 0, 10_000), debit):
        shop.command(BookFunding(bank="sim", line=line, why="x"))
    assert surplus(day + timedelta(2)) == 0
    assert shop.has("ann") == 6_000
    assert shop.has("bob") == 4_000
    books_are_right(cli)
