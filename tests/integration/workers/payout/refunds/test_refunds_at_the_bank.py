"""A refund is sent to the bank once, whether it is then settled, refused, unknown or returned."""

from collections.abc import Callable, Iterable, MutableMapping, Sequence
from typing import Any
from uuid import UUID

import pytest
from prometheus_client import REGISTRY
from sqlalchemy import Connection
from structlog.testing import capture_logs

from accounting.actions.store import Action, record_actions
from infra.messaging.outbox import StoredEvent
from tests.integration.workers.escrow.disputes.dispute_support import (
    SELLER,
    charged_back,
    credited_again,
    held_order,
    only_event,
    refund_state,
    types,
)
from tests.workflow_support.banks import NEVER_SEEN, NO_ANSWER, PENDING, REJECTED, SETTLED, ScriptedBank
from tests.workflow_support.books import balance
from tests.workflow_support.events import bank_credited, credit_data, fresh, refund_requested
from tests.workflow_support.harness import Harness
from workers.messages import CheckRefund
from workers.payment.statement_entries.suspense import assign_credit
from workers.payout.instructions import BankStatus, TransferAnswer
from workers.payout.refunds import handlers as refund_handlers
from workers.relay.reconciler import sweep

HarnessFactory = Callable[[ScriptedBank], Harness]


def a_refund(
    harness: Harness, *, funded: bool = True, amount: int = 4_000
) -> tuple[str, dict[str, str], str]:
    """Request a refund and submit it to the bank; return the shop, the order and the refund's id."""
    shop = harness.a_shop()
    order = held_order(harness, shop, funded=funded)
    refund_id = fresh("r")
    harness.send_buyer_requests(refund_requested(shop, order, {SELLER: amount}, refund_id=refund_id))
    return shop, order, refund_id


def refundable(harness: Harness, shop: str) -> int:
    return balance(harness.engine, shop, SELLER).get("refundable", 0)


def test_bank_is_instructed_to_return_the_original_credit(make_harness: HarnessFactory) -> None:
    bank = ScriptedBank(submit=[SETTLED])
    harness = make_harness(bank)
    _, order, refund_id = a_refund(harness)
    [instruction] = bank.submitted
    assert (instruction.amount_minor, instruction.currency) == (4_000, "CNY")
    assert instruction.destination == {
        "type": "return_of_credit",
        "bank_id": "sim",
        "statement_line": line_of(harness, order),
        "bank_reference": order["bank_reference"],
        "credit_amount": 10_000,
    }
    assert refund_state(harness, refund_id) == "settled"


def line_of(harness: Harness, order: dict[str, str]) -> str:
    return str(
        harness.value(
            "SELECT statement_line FROM bank_credits JOIN payments USING (payment_id) WHERE order_id = :o",
            o=order["order_id"],
        )
    )


def test_refund_instruction_names_the_credit_assigned_to_the_order(
    make_harness: HarnessFactory,
) -> None:
    """
    The buyer quoted another order's reference by mistake. The instruction must repeat that
    reference, because the bank knows the credit only by it.
    """
    bank = ScriptedBank(submit=[SETTLED])
    harness = make_harness(bank)
    shop = harness.a_shop()
    order = held_order(harness, shop, funded=False)
    other = held_order(harness, shop)
    misquoted = credit_data(order, bank_reference=other["bank_reference"], account="A1")
    harness.send_bank_events(bank_credited(misquoted))
    with harness.transactions.begin() as work:
        assigned = assign_credit(
            work,
            bank_id="sim",
            statement_line=misquoted["statement_line"],
            shop_id=shop,
            order_id=order["order_id"],
        )
        details = {"credit_id": assigned.credit_id}
        record_actions(
            work.connection,
            [Action(operator="ada", action="credit_assigned", subject="x", why="proof", details=details)],
        )
    harness.send_buyer_requests(refund_requested(shop, order, {SELLER: 4_000}))
    [instruction] = bank.submitted
    assert instruction.destination == {
        "type": "return_of_credit",
        "bank_id": "sim",
        "statement_line": misquoted["statement_line"],
        "account": "A1",
        "bank_reference": other["bank_reference"],
        "credit_amount": 10_000,
    }


def test_resent_refund_keeps_its_destination_despite_later_credit_details(
    make_harness: HarnessFactory,
) -> None:
    bank = ScriptedBank(submit=[NO_ANSWER, SETTLED], find=[NEVER_SEEN])
    harness = make_harness(bank)
    _, order, _ = a_refund(harness)
    harness.send_bank_events(
        bank_credited(credit_data(order, statement_line=line_of(harness, order), account="told later"))
    )
    harness.fire_timers("check_refund")
    first, again = bank.submitted
    assert first.destination == again.destination


def test_settled_refund_is_booked_as_paid_out(make_harness: HarnessFactory) -> None:
    harness = make_harness(ScriptedBank(submit=[SETTLED]))
    shop, _, refund_id = a_refund(harness)
    assert balance(harness.engine, shop, SELLER) == {"received": -10_000, "held": 6_000, "bank_cash": 4_000}
    assert only_event(harness.emitted, "refund.settled").data["refund_id"] == refund_id


def test_a_refused_refund_fails_and_stays_refundable(make_harness: HarnessFactory) -> None:
    """
    The money does not return to the hold, which may already be closed. It stays refundable until
    operators retry the refund or settle it manually.
    """
    harness = make_harness(ScriptedBank(submit=[REJECTED]))
    shop, _, refund_id = a_refund(harness)
    failed = only_event(harness.emitted, "refund.failed").data
    assert (failed["refund_id"], failed["reason"]) == (refund_id, "AC04")
    assert refund_state(harness, refund_id) == "failed"
    assert refundable(harness, shop) == 4_000
    assert harness.fire_timers("check_refund") == []


def test_pending_refund_is_polled_until_it_settles(make_harness: HarnessFactory) -> None:
    bank = ScriptedBank(submit=[PENDING], find=[PENDING, SETTLED])
    harness = make_harness(bank)
    shop, _, refund_id = a_refund(harness)
    assert refund_state(harness, refund_id) == "submitted"
    assert refundable(harness, shop) == 4_000
    assert harness.fire_timers("check_refund") == []
    assert types(harness.fire_timers("check_refund")) == ["refund.settled"]
    assert refund_state(harness, refund_id) == "settled"
    assert refundable(harness, shop) == 0
    assert len(bank.submitted) == 1


def test_timed_out_refund_is_polled_and_never_resent(make_harness: HarnessFactory) -> None:
    bank = ScriptedBank(submit=[NO_ANSWER], find=[NO_ANSWER, SETTLED])
    harness = make_harness(bank)
    shop, _, refund_id = a_refund(harness)
    assert refund_state(harness, refund_id) == "unknown"
    assert refundable(harness, shop) == 4_000
    assert harness.fire_timers("check_refund") == []
    assert types(harness.fire_timers("check_refund")) == ["refund.settled"]
    assert len(bank.submitted) == 1


def test_refund_the_bank_certainly_never_saw_is_resent_under_the_same_id(
    make_harness: HarnessFactory,
) -> None:
    bank = ScriptedBank(submit=[NO_ANSWER, SETTLED], find=[NEVER_SEEN])
    harness = make_harness(bank)
    _, _, refund_id = a_refund(harness)
    assert types(harness.fire_timers("check_refund")) == ["refund.settled"]
    assert refund_state(harness, refund_id) == "settled"
    first, second = bank.submitted
    assert first == second


def test_refund_that_the_bank_accepted_and_lost_is_not_resent(make_harness: HarnessFactory) -> None:
    bank = ScriptedBank(submit=[PENDING], find=[NEVER_SEEN])
    harness = make_harness(bank)
    _, _, refund_id = a_refund(harness)
    harness.fire_timers("check_refund")
    assert len(bank.submitted) == 1
    assert refund_state(harness, refund_id) == "submitted"


def test_repeated_submit_command_queries_the_bank_instead_of_resending(make_harness: HarnessFactory) -> None:
    bank = ScriptedBank(submit=[PENDING], find=[PENDING])
    harness = make_harness(bank)
    _, _, refund_id = a_refund(harness)
    key = harness.value("SELECT refund_key FROM refunds WHERE refund_id = :id", id=refund_id)
    refund_handlers.send_refunds(harness.transactions, [key, key], tools=harness.transfer_tools)
    assert len(bank.submitted) == 1
    assert len(bank.asked) == 1


def test_a_settled_refund_is_not_settled_twice(make_harness: HarnessFactory) -> None:
    bank = ScriptedBank(submit=[SETTLED], find=[SETTLED])
    harness = make_harness(bank)
    shop, _, refund_id = a_refund(harness)
    key = harness.value("SELECT refund_key FROM refunds WHERE refund_id = :id", id=refund_id)
    harness.emitted.clear()
    refund_handlers.send_refunds(harness.transactions, [key], tools=harness.transfer_tools)
    refund_handlers.check_refunds(
        harness.transactions, [CheckRefund(refund_keys=(key,))], tools=harness.transfer_tools
    )
    assert harness.emitted == []
    assert len(bank.submitted) == 1
    assert refundable(harness, shop) == 0


def test_refund_returned_after_settlement_is_refundable_again(make_harness: HarnessFactory) -> None:
    bank = ScriptedBank(submit=[SETTLED])
    harness = make_harness(bank)
    shop, _, refund_id = a_refund(harness)
    bank.sends_back(bank.submitted[0].end_to_end_id, "AC06")
    harness.emitted.clear()
    for _ in range(2):
        harness.collect_returns()
    [emitted] = harness.emitted
    assert (emitted.type, emitted.data["reason"]) == ("refund.failed", "AC06")
    assert refund_state(harness, refund_id) == "failed"
    assert refundable(harness, shop) == 4_000


def test_refund_returned_before_settlement_is_known_books_settlement_and_return(
    make_harness: HarnessFactory,
) -> None:
    bank = ScriptedBank(submit=[PENDING], find=[TransferAnswer(BankStatus.RETURNED, "AC06")])
    harness = make_harness(bank)
    shop, _, refund_id = a_refund(harness)
    assert types(harness.fire_timers("check_refund")) == ["refund.failed"]
    assert refund_state(harness, refund_id) == "failed"
    assert refundable(harness, shop) == 4_000
    assert [
        row.kind
        for row in harness.execute(
            "SELECT kind FROM postings WHERE shop_id = :shop AND kind LIKE 'refund%' ORDER BY kind", shop=shop
        )
    ] == ["refund_reserved", "refund_returned", "refund_settled"]


def alerts_in(logged: Iterable[MutableMapping[str, Any]]) -> list[tuple[Any, ...]]:
    return [
        (line["event"], line.get("state"), line.get("word"))
        for line in logged
        if line["event"] in {"bank_contradicts_itself", "refund_failed"}
    ]


def test_contradicting_final_refund_status_moves_nothing_and_is_reported(
    make_harness: HarnessFactory,
) -> None:
    """The money is still refundable, so operators must be alerted if the buyer was paid anyway."""
    bank = ScriptedBank(submit=[REJECTED])
    harness = make_harness(bank)
    shop, _, refund_id = a_refund(harness)
    bank.sends_back(bank.submitted[0].end_to_end_id, "AC06")
    with capture_logs() as logged:
        harness.collect_returns()
    assert refund_state(harness, refund_id) == "failed"
    assert refundable(harness, shop) == 4_000
    assert alerts_in(logged) == [("bank_contradicts_itself", "failed", "returned")]


def test_refund_return_reported_twice_is_booked_once_and_raises_no_alert(
    make_harness: HarnessFactory,
) -> None:
    """
    Rejected and returned refunds both have the state `failed`. Only the return of a rejected refund
    is a contradiction, so the ledger is used to tell the two apart.
    """
    bank = ScriptedBank(submit=[SETTLED])
    harness = make_harness(bank)
    shop, _, refund_id = a_refund(harness)
    for _ in range(2):
        bank.sends_back(bank.submitted[0].end_to_end_id, "AC06")
        with capture_logs() as logged:
            harness.collect_returns()
        emitted = alerts_in(logged)
    assert emitted == []
    assert refund_state(harness, refund_id) == "failed"
    assert refundable(harness, shop) == 4_000


def test_refunds_are_counted_once_by_final_bank_status(make_harness: HarnessFactory) -> None:
    def counted(result: str) -> float:
        return REGISTRY.get_sample_value("holdfast_refunds_total", {"result": result}) or 0

    before = counted("settled"), counted("failed"), counted("returned")
    bank = ScriptedBank(submit=[SETTLED, REJECTED])
    harness = make_harness(bank)
    a_refund(harness)
    a_refund(harness)
    for _ in range(2):
        bank.sends_back(bank.submitted[0].end_to_end_id, "AC06")
        harness.collect_returns()
    after = counted("settled"), counted("failed"), counted("returned")
    assert [now - then for now, then in zip(after, before, strict=True)] == [1, 1, 1]


def test_refund_failure_is_logged_only_after_the_commit(
    make_harness: HarnessFactory, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Operators would search in vain for a failure that was rolled back."""

    def fail(_: Connection, events: Sequence[StoredEvent], **named: Any) -> set[UUID]:
        if events:
            raise RuntimeError("the event can't be written")
        return set()

    bank = ScriptedBank(submit=[REJECTED], find=[REJECTED])
    harness = make_harness(bank)
    shop = harness.a_shop()
    order = held_order(harness, shop)
    refund_id = fresh("r")
    harness.receive_escrow_events(refund_requested(shop, order, {SELLER: 4_000}, refund_id=refund_id))
    command = next(row for row in harness.commands if row.command == "submit_refund")
    with monkeypatch.context() as failing, capture_logs() as logged:
        failing.setattr("accounting.journal.unit_of_work.write_events", fail)
        with pytest.raises(RuntimeError):
            harness.handle(command)
    assert alerts_in(logged) == []
    with capture_logs() as logged:
        harness.handle(command)
    assert alerts_in(logged) == [("refund_failed", None, None)]


def test_refund_of_an_unfunded_order_is_not_sent_by_any_command(make_harness: HarnessFactory) -> None:
    bank = ScriptedBank()
    harness = make_harness(bank)
    _, order, refund_id = a_refund(harness, funded=False)
    key = harness.value("SELECT refund_key FROM refunds WHERE refund_id = :id", id=refund_id)
    refund_handlers.send_refunds(harness.transactions, [key], tools=harness.transfer_tools)
    refund_handlers.check_refunds(
        harness.transactions, [CheckRefund(refund_keys=(key,))], tools=harness.transfer_tools
    )
    assert (bank.submitted, bank.asked) == ([], [])
    harness.send_bank_events(bank_credited(credit_data(order)))
    assert len(bank.submitted) == 1
    assert refund_state(harness, refund_id) == "settled"


def test_refund_is_not_sent_after_the_credit_is_charged_back(make_harness: HarnessFactory) -> None:
    """The chargeback has already repaid the buyer, so the refund would pay twice."""
    bank = ScriptedBank()
    harness = make_harness(bank)
    shop = harness.a_shop()
    order = held_order(harness, shop)
    refund_id = fresh("r")
    harness.receive_escrow_events(refund_requested(shop, order, {SELLER: 4_000}, refund_id=refund_id))
    assert refund_state(harness, refund_id) == "ready"
    charged_back(harness, order)
    assert bank.submitted == []
    assert refund_state(harness, refund_id) == "waiting"
    credited_again(harness, order)
    assert len(bank.submitted) == 1
    assert refund_state(harness, refund_id) == "settled"


def test_refund_the_bank_never_saw_is_not_resent_after_a_chargeback(
    make_harness: HarnessFactory,
) -> None:
    bank = ScriptedBank(submit=[NO_ANSWER, SETTLED], find=[NEVER_SEEN])
    harness = make_harness(bank)
    _, order, refund_id = a_refund(harness)
    charged_back(harness, order)
    harness.fire_timers("check_refund")
    assert len(bank.submitted) == 1
    assert refund_state(harness, refund_id) == "unknown"
    credited_again(harness, order)
    harness.fire_timers("check_refund")
    assert len(bank.submitted) == 2
    assert refund_state(harness, refund_id) == "settled"


@pytest.mark.parametrize(
    ("state", "bank_status"), [("ready", SETTLED), ("sending", SETTLED), ("unknown", NO_ANSWER)]
)
def test_overdue_scan_finds_a_refund_whose_command_was_lost(
    make_harness: HarnessFactory, state: str, bank_status: TransferAnswer
) -> None:
    bank = ScriptedBank(submit=[bank_status], find=[SETTLED])
    harness = make_harness(bank)
    shop = harness.a_shop()
    order = held_order(harness, shop)
    refund_id = fresh("r")
    harness.receive_escrow_events(refund_requested(shop, order, {SELLER: 4_000}, refund_id=refund_id))
    harness.commands.clear()
    harness.execute(
        "UPDATE refunds SET state = :state, touched_at = touched_at - interval '1 day' WHERE refund_id = :id",
        state=state,
        id=refund_id,
    )
    assert sweep(harness.transactions, grace_seconds=60, queue_depth=lambda _: 0)["resting_refunds"] == 1
    harness.run()
    assert refund_state(harness, refund_id) == "settled"
    assert len(bank.submitted) == (state == "ready")


def test_a_chargeback_after_a_settled_refund_leaves_it_settled(make_harness: HarnessFactory) -> None:
    """
    The buyer receives both the refund and the chargeback. The whole chargeback is booked to the
    `incoming` account, and the seller's remaining hold is unchanged.
    """
    harness = make_harness(ScriptedBank(submit=[SETTLED]))
    shop, order, refund_id = a_refund(harness)
    charged_back(harness, order)
    assert refund_state(harness, refund_id) == "settled"
    assert refundable(harness, shop) == 0
    assert balance(harness.engine, shop)["incoming"] == -10_000
    assert balance(harness.engine, shop, SELLER)["held"] == 6_000
