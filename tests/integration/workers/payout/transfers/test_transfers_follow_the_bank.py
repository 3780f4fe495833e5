"""Transfers settle only on the bank's confirmation, and are never sent twice or lost."""

from collections.abc import Callable
from dataclasses import dataclass

import pytest
from prometheus_client import REGISTRY
from structlog.testing import capture_logs

from tests.workflow_support.banks import NEVER_SEEN, NO_ANSWER, PENDING, REJECTED, SETTLED, ScriptedBank
from tests.workflow_support.books import balance
from tests.workflow_support.events import DESTINATION
from tests.workflow_support.harness import EmittedEvent, Harness
from tests.workflow_support.races import side_by_side
from workers.messages import CollectReturns
from workers.payout.transfers import handlers as transfer_handlers

OpenHarness = Callable[[ScriptedBank], Harness]


@dataclass(frozen=True, slots=True)
class Payout:
    """A withdrawal of 40.00 out of 100.00, processed against a scripted bank."""

    harness: Harness
    bank: ScriptedBank
    shop: str
    seller: str
    emitted: list[EmittedEvent]

    @property
    def events(self) -> list[str]:
        return [event.type for event in self.harness.emitted]

    @property
    def state(self) -> str:
        return self.harness.value(
            "SELECT t.state FROM transfers AS t JOIN withdrawals USING (payout_id) WHERE seller_id = :s",
            s=self.seller,
        )

    @property
    def money(self) -> dict[str, int]:
        """The seller's ledger balances, without the `received` account."""
        accounts = balance(self.harness.engine, self.shop, self.seller)
        del accounts["received"]
        return accounts


ON_ITS_WAY = {"available": 6_000, "in_payout": 4_000}
PAID_OUT = {"available": 6_000, "bank_cash": 4_000}
BACK = {"available": 10_000}


@pytest.fixture
def pay_out(make_harness: OpenHarness) -> Callable[[ScriptedBank], Payout]:
    def withdraw(bank: ScriptedBank) -> Payout:
        harness = make_harness(bank)
        platform = harness.platform(harness.a_shop())
        seller = harness.a_seller(platform, available=10_000)
        emitted = harness.seller_withdraws(platform.withdraws(seller, 4_000))
        return Payout(harness=harness, bank=bank, shop=platform.shop, seller=seller, emitted=emitted)

    return withdraw


PayOut = Callable[[ScriptedBank], Payout]


def test_a_settled_transfer_is_paid_out(pay_out: PayOut) -> None:
    payout = pay_out(ScriptedBank(submit=[SETTLED]))
    assert payout.events == ["withdrawal.accepted", "payout.submitted", "payout.settled"]
    assert payout.money == PAID_OUT
    assert not any(row.command == "check_transfer" for row in payout.harness.delayed), "nothing left to ask"


def test_bank_instruction_has_the_requested_amount_and_destination(pay_out: PayOut) -> None:
    payout = pay_out(ScriptedBank())
    [instruction] = payout.bank.submitted
    assert (instruction.amount_minor, instruction.currency) == (4_000, "CNY")
    assert instruction.destination_id == "d-1"
    assert dict(instruction.destination) == DESTINATION
    assert instruction.end_to_end_id == payout.emitted[-1].data["end_to_end_id"]
    assert len(instruction.end_to_end_id) <= 35, "ISO 20022 allows no more"


def test_rejected_transfer_restores_the_available_balance(pay_out: PayOut) -> None:
    payout = pay_out(ScriptedBank(submit=[REJECTED]))
    assert payout.events == ["withdrawal.accepted", "payout.failed"]
    assert payout.emitted[-1].data["reason"] == "AC04"
    assert payout.money == BACK


def test_pending_transfer_is_polled_until_it_settles(pay_out: PayOut) -> None:
    payout = pay_out(ScriptedBank(submit=[PENDING], find=[PENDING, PENDING, SETTLED]))
    assert payout.events == ["withdrawal.accepted", "payout.submitted"]
    assert payout.money == ON_ITS_WAY
    waits: list[int] = []
    while payout.state == "submitted":
        [question] = [row for row in payout.harness.delayed if row.command == "check_transfer"]
        waits.append(question.delay_ms)
        payout.harness.fire_timers("check_transfer")
    assert waits == [1_000, 2_000, 5_000], "it is asked less often as time goes by"
    assert payout.events == ["withdrawal.accepted", "payout.submitted", "payout.settled"]
    assert payout.money == PAID_OUT
    assert len(payout.bank.submitted) == 1


def test_pending_transfer_that_is_rejected_restores_the_balance(pay_out: PayOut) -> None:
    payout = pay_out(ScriptedBank(submit=[PENDING], find=[REJECTED]))
    payout.harness.fire_timers("check_transfer")
    assert payout.events[-1] == "payout.failed"
    assert payout.money == BACK


def test_timed_out_transfer_is_polled_and_never_resent(pay_out: PayOut) -> None:
    payout = pay_out(ScriptedBank(submit=[NO_ANSWER], find=[NO_ANSWER, SETTLED]))
    assert payout.state == "unknown"
    assert payout.money == ON_ITS_WAY, "a time-out is no failure: the money may have gone"
    payout.harness.fire_timers("check_transfer")
    assert payout.state == "unknown"
    payout.harness.fire_timers("check_transfer")
    assert payout.events == ["withdrawal.accepted", "payout.submitted", "payout.settled"]
    assert payout.money == PAID_OUT
    assert len(payout.bank.submitted) == 1


def test_transfer_the_bank_never_saw_is_resent_under_the_same_id(pay_out: PayOut) -> None:
    payout = pay_out(ScriptedBank(submit=[NO_ANSWER, SETTLED], find=[NEVER_SEEN]))
    payout.harness.fire_timers("check_transfer")
    assert payout.money == PAID_OUT
    first, second = payout.bank.submitted
    assert first == second


def test_accepted_transfer_is_not_resent_if_the_bank_later_denies_it(pay_out: PayOut) -> None:
    payout = pay_out(ScriptedBank(submit=[PENDING], find=[NEVER_SEEN]))
    payout.harness.fire_timers("check_transfer")
    assert len(payout.bank.submitted) == 1
    assert (payout.state, payout.money) == ("submitted", ON_ITS_WAY)
    assert any(row.command == "check_transfer" for row in payout.harness.delayed)


def test_redelivered_submission_queries_the_bank_instead_of_resending(pay_out: PayOut) -> None:
    payout = pay_out(ScriptedBank(submit=[NO_ANSWER], find=[PENDING]))
    _submit_again(payout)
    assert len(payout.bank.submitted) == 1
    assert payout.state == "submitted"


def test_a_crash_after_sending_and_before_booking_sends_nothing_twice(
    make_harness: OpenHarness, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The bank has the transfer, the worker dies before booking it, and the command is redelivered."""

    class Killed(BaseException):
        pass

    def die(*_arguments: object, **_named: object) -> None:
        raise Killed

    bank = ScriptedBank(submit=[SETTLED], find=[SETTLED])
    harness = make_harness(bank)
    platform = harness.platform(harness.a_shop())
    seller = harness.a_seller(platform, available=10_000)
    with monkeypatch.context() as dying:
        dying.setattr(transfer_handlers, "book_answers", die)
        with pytest.raises(Killed):
            harness.seller_withdraws(platform.withdraws(seller, 4_000))
    payout = Payout(harness=harness, bank=bank, shop=platform.shop, seller=seller, emitted=[])
    assert len(bank.submitted) == 1
    assert payout.state == "sending"
    assert payout.money == ON_ITS_WAY
    _submit_again(payout)
    assert len(bank.submitted) == 1
    assert bank.asked == [bank.submitted[0].end_to_end_id]
    assert payout.money == PAID_OUT


def test_repeated_final_bank_status_is_booked_and_counted_once(pay_out: PayOut) -> None:
    before = _counted("settled")
    payout = pay_out(ScriptedBank(submit=[PENDING], find=[SETTLED]))
    questions = [row for row in payout.harness.delayed if row.command == "check_transfer"]
    side_by_side(*[lambda: payout.harness.handle(*questions) for _ in range(4)])
    payout.harness.run()
    assert payout.events.count("payout.settled") == 1
    assert payout.money == PAID_OUT
    assert _counted("settled") == before + 1


def test_concurrent_workers_given_conflicting_final_bank_statuses_emit_only_one_outcome(
    make_harness: OpenHarness,
) -> None:
    """
    A bank should never report one transfer as both settled and rejected. If it does, only one of
    the two statuses is booked.
    """
    harness = make_harness(ScriptedBank(submit=[PENDING], find=[SETTLED, REJECTED]))
    platform = harness.platform(harness.a_shop())
    seller = harness.a_seller(platform, available=10_000)
    harness.seller_withdraws(platform.withdraws(seller, 4_000))
    questions = [row for row in harness.delayed if row.command == "check_transfer"]
    side_by_side(*[lambda: harness.handle(*questions) for _ in range(2)])
    final_events = [
        emitted.type for emitted in harness.emitted if emitted.type in {"payout.settled", "payout.failed"}
    ]
    assert len(final_events) == 1
    accounts = balance(harness.engine, platform.shop, seller)
    del accounts["received"]
    assert accounts == (PAID_OUT if final_events == ["payout.settled"] else BACK)


def test_contradicting_final_status_moves_nothing_and_is_reported(pay_out: PayOut) -> None:
    """
    The bank first rejects the transfer and then reports it as returned, which implies that it was
    paid. The seller's balance is already restored, so operators are only alerted.
    """
    payout = pay_out(ScriptedBank(submit=[REJECTED]))
    payout.bank.sends_back(payout.bank.submitted[0].end_to_end_id)
    with capture_logs() as logged:
        _collect_returns(payout)
    assert (payout.state, payout.money) == ("failed", BACK)
    assert [(line["event"], line["state"], line["word"]) for line in logged if "word" in line] == [
        ("bank_contradicts_itself", "failed", "returned")
    ]


def test_transfer_returned_after_settlement_restores_the_available_balance(
    pay_out: PayOut,
) -> None:
    payout = pay_out(ScriptedBank())
    payout.bank.sends_back(payout.bank.submitted[0].end_to_end_id)
    _collect_returns(payout)
    assert payout.events[-1] == "payout.returned"
    assert payout.harness.emitted[-1].data["reason"] == "AC04"
    assert payout.money == BACK
    assert payout.state == "returned"


def test_concurrent_workers_book_a_return_once(pay_out: PayOut) -> None:
    payout = pay_out(ScriptedBank())
    payout.bank.sends_back(payout.bank.submitted[0].end_to_end_id)
    side_by_side(*[lambda: _collect_returns(payout) for _ in range(4)])
    _collect_returns(payout)
    assert payout.events.count("payout.returned") == 1
    assert payout.money == BACK


def test_return_before_settlement_books_and_counts_both_settlement_and_return(pay_out: PayOut) -> None:
    before = _counted("settled"), _counted("returned")
    payout = pay_out(ScriptedBank(submit=[NO_ANSWER]))
    payout.bank.sends_back(payout.bank.submitted[0].end_to_end_id)
    _collect_returns(payout)
    assert payout.events == ["withdrawal.accepted", "payout.submitted", "payout.settled", "payout.returned"]
    assert payout.money == BACK
    assert _counted("settled") == before[0] + 1
    assert _counted("returned") == before[1] + 1


def test_return_of_an_unknown_transfer_does_not_block_later_returns(pay_out: PayOut) -> None:
    payout = pay_out(ScriptedBank())
    payout.bank.sends_back("f" * 32)
    payout.bank.sends_back(payout.bank.submitted[0].end_to_end_id)
    _collect_returns(payout)
    assert payout.money == BACK


def test_return_is_booked_although_the_feed_cursor_was_tampered_with(pay_out: PayOut) -> None:
    """
    The database owner can move the cursor of the bank's returns feed but cannot forge its MAC, so
    the change is detected and the skipped return is still read.
    """
    payout = pay_out(ScriptedBank())
    payout.bank.sends_back(payout.bank.submitted[0].end_to_end_id)
    payout.harness.execute("""
        INSERT INTO bank_cursors (feed, position) VALUES ('returns', 1000000)
        ON CONFLICT (feed) DO UPDATE SET position = 1000000
    """)
    for _ in range(2):
        _collect_returns(payout)
    assert payout.money == BACK
    assert payout.harness.value("SELECT position FROM bank_cursors") == payout.bank.returned[-1].position


def test_bank_outage_loses_no_return(pay_out: PayOut) -> None:
    payout = pay_out(ScriptedBank())
    payout.bank.sends_back(payout.bank.submitted[0].end_to_end_id)
    payout.bank.is_away = True
    _collect_returns(payout)
    payout.bank.is_away = False
    _collect_returns(payout)
    assert payout.money == BACK


def test_returned_money_can_be_withdrawn_again(pay_out: PayOut) -> None:
    payout = pay_out(ScriptedBank())
    payout.bank.sends_back(payout.bank.submitted[0].end_to_end_id)
    _collect_returns(payout)
    platform = payout.harness.platform(payout.shop)
    emitted = payout.harness.seller_withdraws(platform.withdraws(payout.seller, 10_000))
    assert emitted[-1].type == "payout.settled"


def _counted(result: str) -> float:
    return REGISTRY.get_sample_value("holdfast_payouts_total", {"result": result}) or 0


def _submit_again(payout: Payout) -> None:
    [row] = payout.harness.execute("SELECT payout_id FROM withdrawals WHERE seller_id = :s", s=payout.seller)
    transfer_handlers.submit_transfers(
        payout.harness.transactions,
        [transfer_handlers.SubmitTransfer(payout_ids=(row.payout_id,))],
        tools=payout.harness.transfer_tools,
    )


def _collect_returns(payout: Payout) -> None:
    with payout.harness.transactions.begin() as work:
        work.command("payout.bank", CollectReturns())
    payout.harness.run()
