"""Operators resolve payouts and refunds of unknown status; a later bank status is still processed."""

from collections.abc import Callable
from dataclasses import dataclass
from datetime import timedelta
from typing import Any
from uuid import UUID

import pytest
from prometheus_client import REGISTRY
from structlog.testing import capture_logs

from accounting.audit.run import run_audit
from accounting.errors import CommandFailed
from holdfast.office.payouts.commands import ResolveWithdrawal
from holdfast.office.refunds.commands import ResolveRefund, retry_refund
from holdfast.office.suspense.return_commands import ResolveCreditReturn
from ledger.states import EndVerdict
from tests.integration.workers.escrow.disputes.dispute_support import SELLER, held_order
from tests.workflow_support.banks import NO_ANSWER, PENDING, REJECTED, SETTLED, ScriptedBank
from tests.workflow_support.books import balance, find_violations
from tests.workflow_support.commands import execute
from tests.workflow_support.events import (
    SellersPlatform,
    bank_credited,
    credit_data,
    fresh,
    order_data,
    order_paid,
    refund_requested,
)
from tests.workflow_support.harness import Harness, ask_about_ended
from tests.workflow_support.shop_books import assert_books_agree
from workers.payment.statement_entries.suspense import combine_credits
from workers.payout.instructions import BankStatus, ListedTransfer
from workers.payout.refunds.sending_back import send_credit_back
from workers.recovery.decisions import compare_transfers
from workers.recovery.store import find_known_transfers

HarnessFactory = Callable[[ScriptedBank], Harness]
MADE = EndVerdict.MADE
NOT_MADE = EndVerdict.NOT_MADE


def resolve(harness, kind, verdict, *, unknown_for=timedelta(), **named):
    command = kind(made=verdict is EndVerdict.MADE, evidence="letter 4711", **named)
    execute(harness, command, end_unknown_after_seconds=unknown_for.total_seconds())


@dataclass(frozen=True, slots=True)
class Payout:
    """A payout of 40.00, out of a balance of 100.00, whose bank status is unknown."""

    harness: Harness
    platform: SellersPlatform
    seller: str

    @property
    def id(self) -> UUID:
        return self.harness.value("SELECT payout_id FROM withdrawals WHERE seller_id = :s", s=self.seller)

    @property
    def state(self) -> str:
        return self.harness.value("SELECT state FROM transfers WHERE payout_id = :id", id=self.id)

    @property
    def money(self) -> dict[str, int]:
        accounts = balance(self.harness.engine, self.platform.shop, self.seller)
        del accounts["received"]
        return accounts

    @property
    def emitted(self) -> list[str]:
        return [emitted.type for emitted in self.harness.emitted]

    def end(self, verdict: EndVerdict, *, unknown_for: timedelta = timedelta()) -> None:
        row = "SELECT shop_id AS shop, withdrawal_id AS withdrawal FROM withdrawals WHERE payout_id = :id"
        [named] = self.harness.execute(row, id=self.id)
        resolve(self.harness, ResolveWithdrawal, verdict, unknown_for=unknown_for, **named._asdict())

    def query_bank(self) -> None:
        ask_about_ended(self.harness)


@pytest.fixture
def an_unknown_payout(make_harness: HarnessFactory) -> Callable[..., Payout]:
    def withdraw(*find: Any) -> Payout:
        harness = make_harness(ScriptedBank(submit=[NO_ANSWER], find=[*find] or [NO_ANSWER]))
        platform = harness.platform(harness.a_shop())
        seller = harness.a_seller(platform, available=10_000)
        harness.seller_withdraws(platform.withdraws(seller, 4_000))
        harness.delayed.clear()
        return Payout(harness, platform, seller)

    return withdraw


Unknown = Callable[..., Payout]

_ABOUT_PAYOUTS = (
    "payouts_follow_the_bank",
    "debts_are_repaid_by_what_came_back",
    "refunds_add_up",
    "credits_go_back_once",
    "suspense_is_explained",
)


def assert_books_hold(harness: Harness) -> None:
    assert find_violations(harness.engine) == {}
    with harness.engine.connect().execution_options(isolation_level="REPEATABLE READ") as connection:
        found = {finding.check.name: finding for finding in run_audit(connection)}
    assert [name for name in (*_ABOUT_PAYOUTS, "every_fact_has_its_event") if not found[name].ok] == []


def late_status_count() -> float:
    return REGISTRY.get_sample_value("holdfast_bank_surprises_total", {"what": "late"}) or 0


def test_payout_resolved_as_made_is_settled(an_unknown_payout: Unknown) -> None:
    payout = an_unknown_payout()
    payout.end(MADE)
    assert (payout.state, payout.money) == ("settled", {"available": 6_000, "bank_cash": 4_000})
    assert payout.emitted[-2:] == ["payout.submitted", "payout.settled"]
    assert_books_hold(payout.harness)
    assert_books_agree(payout.harness.engine, payout.platform.shop)


def test_payout_resolved_as_not_made_restores_the_balance(an_unknown_payout: Unknown) -> None:
    payout = an_unknown_payout()
    payout.end(NOT_MADE)
    assert (payout.state, payout.money) == ("failed", {"available": 10_000})
    assert_books_hold(payout.harness)
    assert_books_agree(payout.harness.engine, payout.platform.shop)


def recovery_findings(harness: Harness, status: BankStatus | None = None) -> list[str]:
    """Return what a recovery finds if the bank lists the only transfer with this status, or not at all."""
    bank: Any = harness.bank
    [sent] = bank.submitted
    listed = (
        [ListedTransfer(1, sent.end_to_end_id, status, sent.amount_minor, sent.currency)] if status else []
    )
    with harness.engine.connect() as connection:
        findings = compare_transfers(find_known_transfers(connection), listed)
    return [finding.what for finding in findings if finding.subject == sent.end_to_end_id]


@pytest.mark.parametrize(
    ("verdict", "agreeing", "contradicting"),
    [(MADE, BankStatus.PENDING, BankStatus.REJECTED), (NOT_MADE, BankStatus.REJECTED, BankStatus.PENDING)],
)
def test_recovery_reports_a_resolved_payout_only_if_the_bank_contradicts_it(
    an_unknown_payout: Unknown, verdict: EndVerdict, agreeing: BankStatus, contradicting: BankStatus
) -> None:
    payout = an_unknown_payout()
    payout.end(verdict)
    assert recovery_findings(payout.harness) == []
    assert recovery_findings(payout.harness, agreeing) == []
    assert recovery_findings(payout.harness, contradicting) == ["transfer_ended_otherwise"]


def test_manual_resolution_is_refused_until_a_payouts_status_has_been_unknown_long_enough(
    an_unknown_payout: Unknown,
) -> None:
    payout = an_unknown_payout()
    with pytest.raises(CommandFailed, match="the bank may still report it"):
        payout.end(MADE, unknown_for=timedelta(hours=1))
    assert payout.state == "unknown"


def test_pending_or_final_transfer_cannot_be_resolved(make_harness: HarnessFactory) -> None:
    harness = make_harness(ScriptedBank(submit=[PENDING, SETTLED]))
    platform = harness.platform(harness.a_shop())
    for _ in range(2):
        seller = harness.a_seller(platform, available=10_000)
        harness.seller_withdraws(platform.withdraws(seller, 4_000))
        with pytest.raises(CommandFailed):
            Payout(harness, platform, seller).end(NOT_MADE)


def test_resolved_payout_is_never_resent_and_is_polled_for_ninety_days(an_unknown_payout: Unknown) -> None:
    payout = an_unknown_payout()
    payout.end(NOT_MADE)
    bank: Any = payout.harness.bank
    asked = len(bank.asked)
    payout.query_bank()
    assert len(bank.asked) - asked == 1
    assert len(bank.submitted) == 1
    payout.harness.execute(
        "UPDATE ended_instructions SET ended_at = ended_at - interval '91 days' WHERE payout_id = :id",
        id=payout.id,
    )
    payout.query_bank()
    assert len(bank.asked) - asked == 1


def test_late_settlement_of_a_payout_resolved_as_not_made_debits_the_balance(
    an_unknown_payout: Unknown,
) -> None:
    before = late_status_count()
    payout = an_unknown_payout(SETTLED)
    payout.end(NOT_MADE)
    with capture_logs() as logged:
        for _ in range(2):
            payout.query_bank()
    assert (payout.state, payout.money) == ("settled", {"available": 6_000, "bank_cash": 4_000})
    assert [line["event"] for line in logged if line["log_level"] == "error"] == [
        "bank_says_otherwise_than_people"
    ]
    assert late_status_count() == before + 1
    assert payout.emitted.count("payout.settled") == 1
    assert_books_hold(payout.harness)
    assert_books_agree(payout.harness.engine, payout.platform.shop)


def test_late_settlement_becomes_a_debt_if_the_balance_was_withdrawn(an_unknown_payout: Unknown) -> None:
    payout = an_unknown_payout(SETTLED)
    payout.end(NOT_MADE)
    bank: Any = payout.harness.bank
    bank._submit = [SETTLED]
    payout.harness.seller_withdraws(payout.platform.withdraws(payout.seller, 9_000))
    ask_about_ended(payout.harness)
    assert payout.money == {"bank_cash": 13_000, "receivable": -3_000}
    owed = payout.harness.value("SELECT owed_minor FROM receivables WHERE seller_id = :s", s=payout.seller)
    assert owed == 3_000
    assert_books_hold(payout.harness)
    assert_books_agree(payout.harness.engine, payout.platform.shop)


@pytest.mark.parametrize("statuses", [[SETTLED], []], ids=["told before", "told at once"])
def test_returned_transfer_repays_the_debt_from_its_late_settlement(
    an_unknown_payout: Unknown, statuses: Any
) -> None:
    """Otherwise the seller could withdraw the returned money and still owe it."""
    payout = an_unknown_payout(*statuses)
    payout.end(NOT_MADE)
    bank: Any = payout.harness.bank
    bank._submit = [SETTLED]
    payout.harness.seller_withdraws(payout.platform.withdraws(payout.seller, 9_000))
    if statuses:
        ask_about_ended(payout.harness)
        assert payout.money == {"bank_cash": 13_000, "receivable": -3_000}
    bank.sends_back(bank.submitted[0].end_to_end_id)
    payout.harness.collect_returns()
    assert payout.money == {"available": 1_000, "bank_cash": 9_000}
    assert_books_hold(payout.harness)
    assert_books_agree(payout.harness.engine, payout.platform.shop)


@pytest.mark.parametrize("status", [REJECTED, "returned"])
def test_transfer_wrongly_resolved_as_made_restores_the_money(
    an_unknown_payout: Unknown, status: Any
) -> None:
    before = late_status_count()
    payout = an_unknown_payout(*([status] if status is REJECTED else []))
    payout.end(MADE)
    if status is REJECTED:
        payout.query_bank()
    else:
        bank: Any = payout.harness.bank
        bank.sends_back(bank.submitted[0].end_to_end_id)
        payout.harness.collect_returns()
    assert (payout.state, payout.money) == ("returned", {"available": 10_000})
    assert late_status_count() == before + 1
    assert payout.emitted[-1] == "payout.returned"
    assert_books_hold(payout.harness)
    assert_books_agree(payout.harness.engine, payout.platform.shop)


def a_refund(harness: Harness) -> tuple[str, str]:
    shop = harness.a_shop()
    refund_id = fresh("r")
    harness.send_buyer_requests(
        refund_requested(shop, held_order(harness, shop), {SELLER: 4_000}, refund_id=refund_id)
    )
    harness.delayed.clear()
    return shop, refund_id


def end(harness: Harness, shop: str, refund_id: str, verdict: EndVerdict) -> None:
    resolve(harness, ResolveRefund, verdict, shop=shop, refund=refund_id)


def refund_of(harness: Harness, shop: str) -> tuple[str, int]:
    state = harness.value("SELECT state FROM refunds WHERE shop_id = :shop", shop=shop)
    return state, balance(harness.engine, shop, SELLER).get("refundable", 0)


@pytest.mark.parametrize(
    ("verdict", "status", "first", "then"),
    [
        (MADE, REJECTED, ("settled", 0), ("failed", 4_000)),
        (NOT_MADE, SETTLED, ("failed", 4_000), ("settled", 0)),
    ],
)
def test_manually_resolved_refund_follows_a_later_bank_status(
    make_harness: HarnessFactory,
    verdict: EndVerdict,
    status: Any,
    first: tuple[str, int],
    then: tuple[str, int],
) -> None:
    before = late_status_count()
    harness = make_harness(ScriptedBank(submit=[NO_ANSWER], find=[status]))
    shop, refund_id = a_refund(harness)
    end(harness, shop, refund_id, verdict)
    assert refund_of(harness, shop) == first
    assert recovery_findings(harness) == []
    for _ in range(2):
        ask_about_ended(harness)
    assert refund_of(harness, shop) == then
    assert late_status_count() == before + 1
    assert_books_hold(harness)


def a_credit_on_its_way_back(harness: Harness) -> dict[str, Any]:
    """Send an unmatched credit back to its payer; return the order that it could have paid."""
    order = order_data()
    harness.send_bank_events(bank_credited(credit_data(order, statement_line=order["order_id"])))
    with harness.transactions.begin("send_credit_back") as work:
        send_credit_back(work, bank_id="sim", statement_line=order["order_id"])
    harness.run()
    harness.delayed.clear()
    return order


def resolve_credit_return(harness: Harness, order: dict[str, Any], verdict: EndVerdict) -> None:
    resolve(harness, ResolveCreditReturn, verdict, bank="sim", line=order["order_id"])


def booked_as(harness: Harness, order: dict[str, Any]) -> str | None:
    booking: str | None = harness.value(
        "SELECT booked_as FROM bank_credits WHERE statement_line = :line", line=order["order_id"]
    )
    return booking


@pytest.mark.parametrize(
    ("verdict", "status", "first", "then"),
    [(MADE, REJECTED, "sent_back", None), (NOT_MADE, SETTLED, None, "sent_back")],
)
def test_manually_resolved_credit_return_follows_a_later_bank_status(
    make_harness: HarnessFactory, verdict: EndVerdict, status: Any, first: str | None, then: str | None
) -> None:
    before = late_status_count()
    harness = make_harness(ScriptedBank(submit=[NO_ANSWER], find=[status]))
    order = a_credit_on_its_way_back(harness)
    resolve_credit_return(harness, order, verdict)
    assert booked_as(harness, order) == first
    for _ in range(2):
        ask_about_ended(harness)
    assert booked_as(harness, order) == then
    assert late_status_count() == before + 1
    assert_books_hold(harness)


def test_late_return_of_a_credit_that_funds_an_order_is_reported(
    make_harness: HarnessFactory,
) -> None:
    """
    Operators resolved the return as not made, and the credit then funded an order. When the bank
    later confirms the return, a discrepancy is counted and nothing is booked.
    """
    before = late_status_count()
    harness = make_harness(ScriptedBank(submit=[NO_ANSWER], find=[SETTLED]))
    order = a_credit_on_its_way_back(harness)
    resolve_credit_return(harness, order, NOT_MADE)
    assert "order.funded" in [
        emitted.type for emitted in harness.send_orders(order_paid(harness.a_shop(), order))
    ]
    ask_about_ended(harness)
    assert booked_as(harness, order) is None
    assert late_status_count() == before + 1
    assert_books_hold(harness)


def a_refund_by_two_credits(harness: Harness) -> tuple[str, str]:
    shop = harness.a_shop()
    order = order_data()
    refund_id = fresh("r")
    harness.send_orders(order_paid(shop, order))
    lines = [credit_data(order, amount=minor, bank_reference=fresh("part")) for minor in (6_000, 4_000)]
    harness.send_bank_events(*(bank_credited(line) for line in lines))
    with harness.transactions.begin("combine") as work:
        named = [line["statement_line"] for line in lines]
        combine_credits(work, bank_id="sim", statement_lines=named, shop_id=shop, order_id=order["order_id"])
    harness.run()
    harness.send_buyer_requests(refund_requested(shop, order, {SELLER: 10_000}, refund_id=refund_id))
    harness.delayed.clear()
    return shop, refund_id


def test_resolving_a_refund_with_several_unknown_transfers_requires_the_entry_option(
    make_harness: HarnessFactory,
) -> None:
    harness = make_harness(ScriptedBank(submit=[NO_ANSWER], find=[NO_ANSWER]))
    shop, refund_id = a_refund_by_two_credits(harness)
    with pytest.raises(CommandFailed, match="select one with --entry"):
        end(harness, shop, refund_id, MADE)


@pytest.mark.parametrize("again", [False, True])
def test_resolving_a_refund_of_two_credits_fails_only_the_unanswered_one(
    make_harness: HarnessFactory, *, again: bool
) -> None:
    before = late_status_count()
    bank = ScriptedBank(submit=[SETTLED, NO_ANSWER, SETTLED], find=[SETTLED])
    harness = make_harness(bank)
    shop, refund_id = a_refund_by_two_credits(harness)
    assert refund_of(harness, shop)[0] == "sending"
    end(harness, shop, refund_id, NOT_MADE)
    settled, unanswered = (transfer.amount_minor for transfer in bank.submitted)
    assert {settled, unanswered} == {4_000, 6_000}
    assert refund_of(harness, shop) == ("failed", unanswered)
    if again:
        with harness.transactions.begin("retry") as work:
            retry_refund(work, shop_id=shop, origin="refund", refund_id=refund_id)
        harness.run()
        assert refund_of(harness, shop) == ("settled", 0)
    ask_about_ended(harness)
    assert refund_of(harness, shop) == ("settled", 0)
    assert late_status_count() == before + 1
    if not again:  # No operator is on record here for the further attempt.
        assert_books_hold(harness)


def test_late_settlement_of_an_already_resent_refund_is_reported(
    make_harness: HarnessFactory,
) -> None:
    """
    The bank confirms the first attempt after the retry has settled, so the buyer was paid twice. A
    discrepancy is counted for operators, and the refund is not booked again.
    """
    before = late_status_count()
    harness = make_harness(ScriptedBank(submit=[NO_ANSWER, SETTLED], find=[SETTLED]))
    shop, refund_id = a_refund(harness)
    end(harness, shop, refund_id, NOT_MADE)
    with harness.transactions.begin("retry") as work:
        retry_refund(work, shop_id=shop, origin="refund", refund_id=refund_id)
    harness.run()
    assert refund_of(harness, shop) == ("settled", 0)
    ask_about_ended(harness)
    assert refund_of(harness, shop) == ("settled", 0)
    assert late_status_count() == before + 1
