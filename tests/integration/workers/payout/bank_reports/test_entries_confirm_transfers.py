"""`transfer` and `transfer_return` entries confirm our transfers; each is booked once."""

from collections.abc import Callable, Iterator

import pytest

from holdfast.office.refunds.commands import retry_refund
from tests.integration.workers.payout.bank_reports.transfer_entries import line
from tests.workflow_support.banks import NO_ANSWER, PENDING, REJECTED, SETTLED, ScriptedBank
from tests.workflow_support.books import balance
from tests.workflow_support.events import (
    bank_credited,
    bank_debited,
    credit_data,
    fresh,
    order_data,
    order_paid,
    refund_requested,
)
from tests.workflow_support.harness import EmittedEvent, Harness
from workers.payout.bank_reports.handlers import collect_returns

HOUSE = "_house"


@pytest.fixture
def account(harness: Harness) -> Iterator[str]:
    """An operating account from which payouts are made."""
    account = fresh("ACC")
    _register(harness, account, pays_out=True)
    yield account
    harness.execute("UPDATE bank_accounts SET pays_out = false")


def _register(harness: Harness, account: str, *, pays_out: bool = False) -> None:
    harness.execute("INSERT INTO banks (bank_id) VALUES ('sim') ON CONFLICT DO NOTHING")
    harness.execute(
        "INSERT INTO bank_accounts (bank_id, account_key, account, currency, purpose, is_iban, pays_out)"
        " VALUES ('sim', upper(:a), :a, 'CNY', 'clients', false, :pays)",
        a=account,
        pays=pays_out,
    )


def cash_on(harness: Harness, account: str | None) -> int:
    return int(
        harness.value(
            "SELECT coalesce(sum(net_minor), 0) FROM cash_lines WHERE account IS NOT DISTINCT FROM :a",
            a=account and f"sim/{account.upper()}",
        )
    )


def report_transfer(harness: Harness, account: str, end_to_end_id: str, amount: int) -> list[EmittedEvent]:
    return harness.send_bank_events(
        bank_debited(line("transfer", account, end_to_end_id, amount, reason="payout"))
    )


def report_return(harness: Harness, account: str, end_to_end_id: str, amount: int) -> list[EmittedEvent]:
    return harness.send_bank_events(bank_credited(line("transfer_return", account, end_to_end_id, amount)))


@pytest.mark.parametrize("first", ["the bank's answer", "the statement"])
def test_payout_is_booked_once_whichever_source_reports_it_first(
    make_harness: Callable[[ScriptedBank], Harness], account: str, first: str
) -> None:
    bank = ScriptedBank(submit=[SETTLED if first == "the bank's answer" else NO_ANSWER], find=[SETTLED])
    harness = make_harness(bank)
    platform = harness.platform(harness.a_shop())
    seller = harness.a_seller(platform, available=10_000)
    before = cash_on(harness, account)
    suspense_before = balance(harness.engine, HOUSE).get("suspense", 0)
    harness.seller_withdraws(platform.withdraws(seller, 5_000))
    [instruction] = bank.submitted
    assert instruction.from_account == account
    emitted = [event.type for event in report_transfer(harness, account, instruction.end_to_end_id, 5_000)]
    assert emitted == ([] if first == "the bank's answer" else ["payout.submitted", "payout.settled"])
    harness.fire_timers()
    assert cash_on(harness, account) == before - 5_000
    # A second entry for the same transfer, or one with an unknown id, goes to suspense.
    other = fresh("ACC")
    _register(harness, other)
    report_transfer(harness, account, instruction.end_to_end_id, 5_000)
    report_transfer(harness, account, fresh("nobody"), 5_000)
    assert balance(harness.engine, HOUSE).get("suspense", 0) == suspense_before - 10_000
    # It comes back with less: that part is the seller's.
    [back, *_] = report_return(harness, account, instruction.end_to_end_id, 4_750)
    assert (back.type, back.data["amount"], back.data["sent"]) == ("payout.returned", 4_750, 5_000)
    assert balance(harness.engine, platform.shop, seller)["available"] == 9_750
    assert balance(harness.engine, HOUSE).get("suspense", 0) == suspense_before - 10_000


@pytest.mark.parametrize("is_feed_away", [False, True])
def test_payout_return_on_a_statement_gets_its_reason_from_the_returns_feed(
    make_harness, account, is_feed_away
):
    bank = ScriptedBank()
    harness = make_harness(bank)
    platform = harness.platform(harness.a_shop())
    harness.seller_withdraws(platform.withdraws(harness.a_seller(platform, available=10_000), 5_000))
    [instruction] = bank.submitted
    bank.sends_back(instruction.end_to_end_id, "AC04")
    bank.is_away = is_feed_away
    [back] = report_return(harness, account, instruction.end_to_end_id, 5_000)
    assert (back.type, back.data.get("reason")) == ("payout.returned", None if is_feed_away else "AC04")
    bank.is_away = False
    collect_returns(harness.transactions, [], tools=harness.transfer_tools)
    stored = harness.execute(
        """
        SELECT t.reason, d.closed_at IS NOT NULL FROM transfers AS t JOIN withdrawals USING (payout_id)
        JOIN destinations AS d USING (shop_id, seller_id, destination_id) WHERE shop_id = :shop
        """,
        shop=platform.shop,
    )
    assert list(map(tuple, stored)) == [("AC04", True)]


def test_statement_debit_for_a_rejected_transfer_goes_to_suspense(
    make_harness: Callable[[ScriptedBank], Harness], account: str
) -> None:
    bank = ScriptedBank(submit=[REJECTED])
    harness = make_harness(bank)
    platform = harness.platform(harness.a_shop())
    seller = harness.a_seller(platform, available=10_000)
    harness.seller_withdraws(platform.withdraws(seller, 5_000))
    suspense_before = balance(harness.engine, HOUSE).get("suspense", 0)
    assert report_transfer(harness, account, bank.submitted[0].end_to_end_id, 5_000) == []
    assert balance(harness.engine, HOUSE).get("suspense", 0) == suspense_before - 5_000
    assert balance(harness.engine, platform.shop, seller)["available"] == 10_000


def test_payout_without_a_paying_account_is_booked_to_its_statement_entrys_account(
    make_harness: Callable[[ScriptedBank], Harness], account: str
) -> None:
    """No registered account is marked for payouts, so only the bank knows which one it debited."""
    harness = make_harness(ScriptedBank(submit=[SETTLED]))
    harness.execute("UPDATE bank_accounts SET pays_out = false")
    platform = harness.platform(harness.a_shop())
    seller = harness.a_seller(platform, available=10_000)
    before = cash_on(harness, account)
    unnamed = cash_on(harness, None)
    withdrawal = platform.withdraws(seller, 5_000)
    emitted = harness.seller_withdraws(withdrawal)
    assert cash_on(harness, None) == unnamed - 5_000
    report_transfer(harness, account, emitted[-1].data["end_to_end_id"], 5_000)
    assert cash_on(harness, account) == before - 5_000
    assert cash_on(harness, None) == unnamed
    report_return(harness, account, emitted[-1].data["end_to_end_id"], 5_000)
    assert cash_on(harness, account) == before
    assert cash_on(harness, None) == unnamed


def test_refund_is_paid_from_the_account_that_received_its_credit(
    make_harness: Callable[[ScriptedBank], Harness], account: str
) -> None:
    bank = ScriptedBank(submit=[PENDING], find=[SETTLED])
    harness = make_harness(bank)
    shop = harness.a_shop()
    collecting = fresh("ACC")
    _register(harness, collecting)
    order = order_data()
    harness.send_orders(order_paid(shop, order))
    harness.send_bank_events(bank_credited(credit_data(order, account=collecting)))
    assert cash_on(harness, collecting) == 10_000
    harness.send_buyer_requests(refund_requested(shop, order, {"s-1": 4_000}))
    [instruction] = bank.submitted
    assert instruction.from_account == collecting
    assert report_transfer(harness, account, instruction.end_to_end_id, 4_000) == [], "from another account"
    assert [
        event.type for event in report_transfer(harness, collecting, instruction.end_to_end_id, 4_000)
    ] == ["refund.settled"]
    assert cash_on(harness, collecting) == 6_000


def test_statement_entries_match_each_refund_attempt_even_after_a_partial_return(
    make_harness: Callable[[ScriptedBank], Harness], account: str
) -> None:
    """Statements arrive days after the bank's responses, when the refund has already been sent again."""
    bank = ScriptedBank(submit=[SETTLED])
    harness = make_harness(bank)
    shop = harness.a_shop()
    order = order_data()
    refund_id = fresh("r")
    harness.send_orders(order_paid(shop, order))
    harness.send_bank_events(bank_credited(credit_data(order, account=account)))
    harness.send_buyer_requests(refund_requested(shop, order, {"s-1": 4_000}, refund_id=refund_id))
    first = bank.submitted[0].end_to_end_id
    bank.sends_back(first, returned_minor=3_900)
    harness.collect_returns()
    suspense = balance(harness.engine, HOUSE).get("suspense", 0)
    report_transfer(harness, account, first, 4_000)
    with harness.transactions.begin("retry") as work:
        retry_refund(work, shop_id=shop, origin="refund", refund_id=refund_id)
    harness.run()
    second = bank.submitted[1].end_to_end_id
    report_return(harness, account, first, 3_900)
    report_transfer(harness, account, second, 3_900)
    assert balance(harness.engine, HOUSE).get("suspense", 0) == suspense
    assert cash_on(harness, account) == 10_000 - 4_000
    # An entry that contradicts the booked amount goes to suspense.
    report_transfer(harness, account, first, 3_900)
    assert balance(harness.engine, HOUSE).get("suspense", 0) == suspense - 3_900


def test_own_transfers_and_late_account_details_move_cash_between_accounts(
    harness: Harness, account: str
) -> None:
    other = fresh("ACC")
    _register(harness, other)
    suspense = balance(harness.engine, HOUSE).get("suspense", 0)
    unnamed = cash_on(harness, None)
    first = cash_on(harness, account)
    out = line("own_transfer", account, "", 700, counter_account=other, reason="sweep")
    harness.send_bank_events(bank_debited(out))
    assert cash_on(harness, account) == first - 700
    assert cash_on(harness, other) == 0
    assert balance(harness.engine, HOUSE)["cash_transit"] == -700
    harness.send_bank_events(bank_credited(line("own_transfer", other, "", 700, counter_account=account)))
    assert "cash_transit" not in balance(harness.engine, HOUSE)
    assert cash_on(harness, other) == 700
    assert balance(harness.engine, HOUSE).get("suspense", 0) == suspense
    # The bank says later on which account a credit is.
    credit = credit_data(order_data())
    harness.send_bank_events(bank_credited(credit))
    assert cash_on(harness, None) == unnamed + 10_000
    harness.send_bank_events(bank_credited(credit | {"account": other}))
    assert cash_on(harness, None) == unnamed
    assert cash_on(harness, other) == 10_700
