"""Refunds that the bank rejected are retried or paid another way, once in total."""

from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from threading import Event
from typing import Any
from uuid import UUID

import pytest

from tests.integration.command_support.command_runs import (
    Holdfast,
    books_are_right,
    event_types,
    outbox_mark,
    relay_since,
)
from tests.workflow_support.banks import NEVER_SEEN, NO_ANSWER, PENDING, REJECTED, SETTLED, ScriptedBank
from tests.workflow_support.books import balance
from tests.workflow_support.child_processes import TIMEOUT_SECONDS
from tests.workflow_support.events import (
    bank_credited,
    bank_debited,
    credit_data,
    debit_data,
    fresh,
    order_data,
    order_paid,
    refund_requested,
)
from tests.workflow_support.harness import Harness
from workers.messages import CheckRefund
from workers.payout.instructions import TransferAnswer
from workers.payout.refunds import handlers as refund_handlers

HarnessFactory = Callable[[ScriptedBank], Harness]
WHY = ("--why", "the buyer sent proof", "--operator", "ada")


def _failed_refund(
    harness: Harness, amount: int = 4_000, *, total: int = 10_000
) -> tuple[str, str, dict[str, Any]]:
    shop = harness.a_shop()
    order = order_data(splits={"s-1": total})
    harness.send_orders(order_paid(shop, order))
    harness.send_bank_events(bank_credited(credit_data(order)))
    refund = fresh("r")
    harness.send_buyer_requests(refund_requested(shop, order, {"s-1": amount}, refund_id=refund))
    return shop, refund, order


def _state(harness: Harness, refund: str) -> str:
    return str(harness.value("SELECT state FROM refunds WHERE refund_id = :it", it=refund))


def test_failed_refund_is_retried_under_a_new_id_and_settles_once(
    cli: Holdfast, make_harness: HarnessFactory
) -> None:
    bank = ScriptedBank(submit=[REJECTED, SETTLED])
    harness = make_harness(bank)
    shop, refund, order = _failed_refund(harness)
    [listed] = cli("refund", "list", "--shop", shop, "--state", "failed", "--json").json
    assert (listed["refund_id"], listed["reason"]) == (refund, "AC04")
    mark = outbox_mark(harness)
    ran = cli("refund", "retry", "--shop", shop, "--refund", refund, *WHY, "--json")
    assert (ran.exit_code, ran.json["state"], ran.json["attempt"]) == (0, "ready", 1)
    relay_since(harness, mark)
    first, second = bank.submitted
    assert first.end_to_end_id != second.end_to_end_id
    assert (second.amount_minor, second.destination) == (first.amount_minor, first.destination)
    assert _state(harness, refund) == "settled"
    assert balance(harness.engine, shop, "s-1").get("refundable", 0) == 0
    assert balance(harness.engine, shop, "s-1")["bank_cash"] == 4_000
    assert event_types(harness, shop)[-2:] == ["refund.failed", "refund.settled"]
    books_are_right(cli)
    actions = cli("trace", "--shop", shop, "--order", order["order_id"], "--json").json["actions"]
    assert [action["action"] for action in actions] == ["refund_retried"]
    # It has settled: there is nothing to try.
    assert cli("refund", "retry", "--shop", shop, "--refund", refund, *WHY).exit_code == 1


def test_refund_returned_twice_is_booked_each_time(cli: Holdfast, make_harness: HarnessFactory) -> None:
    """
    Each attempt needs its own posting ids. If the second attempt reused the ids of the first, its
    postings would be skipped as duplicates.
    """
    bank = ScriptedBank(submit=[SETTLED])
    harness = make_harness(bank)
    shop, refund, _ = _failed_refund(harness)
    for attempt in (0, 1):
        bank.sends_back(bank.submitted[attempt].end_to_end_id)
        harness.collect_returns()
        assert _state(harness, refund) == "failed"
        assert balance(harness.engine, shop, "s-1")["refundable"] == 4_000
        mark = outbox_mark(harness)
        assert cli("refund", "retry", "--shop", shop, "--refund", refund, *WHY).exit_code == 0
        relay_since(harness, mark)
        assert _state(harness, refund) == "settled"
        assert balance(harness.engine, shop, "s-1").get("refundable", 0) == 0
    assert len({instruction.end_to_end_id for instruction in bank.submitted}) == 3
    assert event_types(harness, shop).count("refund.settled") == 3
    books_are_right(cli)


def test_a_refund_paid_in_another_way_is_settled_and_never_sent(
    cli: Holdfast, make_harness: HarnessFactory
) -> None:
    bank = ScriptedBank(submit=[REJECTED])
    harness = make_harness(bank)
    shop, refund, _ = _failed_refund(harness)
    mark = outbox_mark(harness)
    ran = cli("refund", "settle", "--shop", shop, "--refund", refund, *WHY)
    assert ran.exit_code == 0, ran.err
    relay_since(harness, mark)
    assert _state(harness, refund) == "settled"
    assert len(bank.submitted) == 1
    assert balance(harness.engine, shop, "s-1").get("refundable", 0) == 0
    assert balance(harness.engine, shop, "s-1")["bank_cash"] == 4_000
    assert event_types(harness, shop)[-1] == "refund.settled"
    books_are_right(cli)
    assert cli("refund", "settle", "--shop", shop, "--refund", refund, *WHY).exit_code == 1
    assert cli("refund", "retry", "--shop", shop, "--refund", refund, *WHY).exit_code == 1


def test_retry_waits_while_the_orders_credit_is_charged_back(
    cli: Holdfast, make_harness: HarnessFactory
) -> None:
    """The chargeback has already repaid the buyer, so a retry would pay twice."""
    bank = ScriptedBank(submit=[REJECTED, SETTLED])
    harness = make_harness(bank)
    shop, refund, order = _failed_refund(harness)
    harness.send_bank_events(bank_debited(debit_data(order)))
    mark = outbox_mark(harness)
    assert cli("refund", "retry", "--shop", shop, "--refund", refund, *WHY).exit_code == 0
    relay_since(harness, mark)
    assert _state(harness, refund) == "waiting"
    assert len(bank.submitted) == 1
    harness.send_bank_events(bank_credited(credit_data(order)))
    assert _state(harness, refund) == "settled"
    assert len(bank.submitted) == 2
    books_are_right(cli)


def _charge_back(harness: Harness, order: dict[str, Any], amount: int) -> None:
    """Have the bank reverse this amount of the order's credit."""
    credit = "SELECT statement_line FROM bank_credits WHERE bank_reference = :it"
    line = harness.value(credit, it=order["bank_reference"])
    data = debit_data(order, amount=amount, takes_back=line, statement_line=fresh("debit"))
    harness.send_bank_events(bank_debited(data))


def test_reversed_part_of_a_failed_refund_is_not_resent(cli: Holdfast, make_harness: HarnessFactory) -> None:
    """The chargeback has already repaid that part to the buyer; the retry would pay it a second time."""
    bank = ScriptedBank(submit=[REJECTED, REJECTED, SETTLED])
    harness = make_harness(bank)
    shop, refund, order = _failed_refund(harness, 10_000)
    _charge_back(harness, order, 4_000)
    [listed] = cli("refund", "list", "--shop", shop, "--json").json
    assert (listed["amount_minor"], listed["open_minor"]) == (10_000, 6_000)
    for left in (6_000, 5_000):
        mark = outbox_mark(harness)
        ran = cli("refund", "retry", "--shop", shop, "--refund", refund, *WHY, "--json")
        assert (ran.exit_code, ran.json["amount"]) == (0, left)
        relay_since(harness, mark)
        assert bank.submitted[-1].amount_minor == left
        if left == 6_000:
            _charge_back(harness, order, 1_000)
    assert _state(harness, refund) == "settled"
    assert balance(harness.engine, shop, "s-1")["bank_cash"] == 5_000
    assert balance(harness.engine, shop, "s-1").get("refundable", 0) == 0
    books_are_right(cli)


def test_chargeback_reduces_a_failed_refund_until_the_order_is_paid_again(
    cli: Holdfast, make_harness: HarnessFactory
) -> None:
    bank = ScriptedBank(submit=[SETTLED])
    harness = make_harness(bank)
    shop, refund, order = _failed_refund(harness)
    first = bank.submitted[0].end_to_end_id
    bank.sends_back(first)
    harness.collect_returns()
    # The reversal takes all that is held, and all but one cent of the refund.
    _charge_back(harness, order, 9_999)
    named = ("--shop", shop, "--refund", refund, *WHY)
    assert harness.value("SELECT open_minor FROM refunds WHERE refund_id = :it", it=refund) == 1
    harness.send_bank_events(bank_credited(credit_data(order, amount=9_999)))
    assert harness.value("SELECT open_minor FROM refunds WHERE refund_id = :it", it=refund) == 4_000
    mark = outbox_mark(harness)
    assert cli("refund", "retry", *named).exit_code == 0
    relay_since(harness, mark)
    assert [transfer.amount_minor for transfer in bank.submitted] == [4_000, 4_000]
    books_are_right(cli)


def test_amount_reversed_while_the_refund_was_at_the_bank_is_not_resent(
    cli: Holdfast, make_harness: HarnessFactory
) -> None:
    """The reversal was booked as the shop's loss because the refund was in flight. Then the refund failed."""
    bank = ScriptedBank(submit=[PENDING, SETTLED], find=[REJECTED])
    harness = make_harness(bank)
    shop, refund, order = _failed_refund(harness, 10_000)
    _charge_back(harness, order, 4_000)
    harness.fire_timers("check_refund")
    assert _state(harness, refund) == "failed"
    named = ("--shop", shop, "--refund", refund, *WHY)
    ran = cli("refund", "settle", *named)
    assert ran.exit_code == 1
    assert "40.00 CNY of the order was charged back" in ran.err
    mark = outbox_mark(harness)
    assert cli("refund", "retry", *named).exit_code == 0
    relay_since(harness, mark)
    assert [transfer.amount_minor for transfer in bank.submitted] == [10_000, 6_000]
    assert _state(harness, refund) == "settled"
    books_are_right(cli)


def test_manually_settling_a_partly_charged_back_refund_books_only_the_remainder(
    cli: Holdfast, make_harness: HarnessFactory
) -> None:
    harness = make_harness(ScriptedBank(submit=[REJECTED]))
    shop, refund, order = _failed_refund(harness, 10_000)
    _charge_back(harness, order, 4_000)
    mark = outbox_mark(harness)
    ran = cli("refund", "settle", "--shop", shop, "--refund", refund, *WHY, "--json")
    assert (ran.exit_code, ran.json["amount"]) == (0, 6_000)
    relay_since(harness, mark)
    assert balance(harness.engine, shop, "s-1")["bank_cash"] == 6_000
    books_are_right(cli)


def test_fully_charged_back_refund_cannot_be_settled_manually(
    cli: Holdfast, make_harness: HarnessFactory
) -> None:
    harness = make_harness(ScriptedBank(submit=[REJECTED]))
    shop, refund, order = _failed_refund(harness)
    named = ("--shop", shop, "--refund", refund, *WHY)
    # Nobody knows yet whether it is this order's.
    harness.send_bank_events(bank_debited(debit_data(order, amount=1_000, statement_line=fresh("debit"))))
    ran = cli("refund", "settle", *named)
    assert ran.exit_code == 1
    assert "not known yet" in ran.err
    _charge_back(harness, order, 10_000)
    ran = cli("refund", "settle", *named)
    assert ran.exit_code == 1
    assert "buyer already has the money" in ran.err
    assert _state(harness, refund) == "failed"


@pytest.mark.parametrize("since", ["taken back", "come again"])
def test_late_settlement_is_not_booked_if_the_refund_amount_changed(
    cli: Holdfast, make_harness: HarnessFactory, monkeypatch: pytest.MonkeyPatch, since: str
) -> None:
    """
    Booking the settlement would use the refund's current amount, which is no longer the amount that
    the bank sent.
    """
    monkeypatch.setenv("HOLDFAST_END_UNKNOWN_AFTER_SECONDS", "1")
    taken_first = since == "come again"
    harness = make_harness(
        ScriptedBank(submit=[REJECTED, NO_ANSWER] if taken_first else [NO_ANSWER], find=[SETTLED])
    )
    shop, refund, order = _failed_refund(harness, 10_000)
    if taken_first:
        _charge_back(harness, order, 3_000)
        mark = outbox_mark(harness)
        assert cli("refund", "retry", "--shop", shop, "--refund", refund, *WHY).exit_code == 0
        relay_since(harness, mark)
    harness.execute(
        "UPDATE refunds SET sent_at = sent_at - interval '1 minute' WHERE refund_id = :it", it=refund
    )
    by_two = ("--evidence", "letter 4711", "--operator", "ada", "--second-operator", "grace")
    assert cli("refund", "resolve", shop, refund, "--not-paid", *by_two).exit_code == 0
    if taken_first:
        harness.send_bank_events(bank_credited(credit_data(order, amount=3_000)))
    else:
        _charge_back(harness, order, 3_000)
    question = CheckRefund(refund_keys=(_key(harness, refund),))
    refund_handlers.check_refunds(harness.transactions, [question], tools=harness.transfer_tools)
    assert _state(harness, refund) == "failed"
    left = 10_000 if taken_first else 7_000
    assert balance(harness.engine, shop, "s-1")["refundable"] == left
    books_are_right(cli)


def test_second_retry_of_a_refund_is_refused(cli: Holdfast, make_harness: HarnessFactory) -> None:
    bank = ScriptedBank(submit=[REJECTED, SETTLED])
    harness = make_harness(bank)
    shop, refund, _ = _failed_refund(harness)
    mark = outbox_mark(harness)
    codes = [cli("refund", "retry", "--shop", shop, "--refund", refund, *WHY).exit_code for _ in range(2)]
    assert codes == [0, 1]
    relay_since(harness, mark)
    assert len(bank.submitted) == 2


def test_manually_settling_a_large_refund_needs_an_approver(
    cli: Holdfast, make_harness: HarnessFactory
) -> None:
    harness = make_harness(ScriptedBank(submit=[REJECTED, SETTLED]))
    shop, refund, _ = _failed_refund(harness, 150_000, total=200_000)
    settle = ("refund", "settle", "--shop", shop, "--refund", refund, *WHY)
    assert cli(*settle).exit_code == 2
    assert cli(*settle, "--second-operator", "grace").exit_code == 0


def test_only_a_failed_refund_can_be_retried(cli: Holdfast, make_harness: HarnessFactory) -> None:
    harness = make_harness(ScriptedBank(submit=[SETTLED]))
    shop, refund, _ = _failed_refund(harness)
    settled = cli("refund", "retry", "--shop", shop, "--refund", refund, *WHY)
    assert settled.exit_code == 1
    assert "settled" in settled.err
    assert cli("refund", "retry", "--shop", shop, "--refund", "nobody", *WHY).exit_code == 1
    assert cli("refund", "retry", "--shop", shop, "--dispute", refund, *WHY).exit_code == 1
    assert cli("refund", "retry", "--shop", shop, *WHY).exit_code == 2


def test_doctor_reports_failed_refunds_and_suspense_entries(
    cli: Holdfast, make_harness: HarnessFactory
) -> None:
    harness = make_harness(ScriptedBank(submit=[REJECTED]))
    _failed_refund(harness)
    shop = harness.a_shop()
    order = order_data(splits={"s-1": 10_000})
    harness.send_orders(order_paid(shop, order))
    harness.send_bank_events(bank_credited(credit_data(order, bank_reference=fresh("MISSPELT"))))
    found = {check["name"]: check for check in cli("doctor", "--json").json["checks"]}
    assert "holdfast refund list" in found["refunds"]["remedy"]
    assert "holdfast suspense list" in found["suspense"]["remedy"]


class _SlowBank(ScriptedBank):
    """A bank that runs `meanwhile` before it answers a status query."""

    meanwhile: Callable[[], object] | None = None

    def find(self, end_to_end_id: str) -> TransferAnswer:
        answer = super().find(end_to_end_id)
        meanwhile, self.meanwhile = self.meanwhile, None
        if meanwhile is not None:
            meanwhile()
        return answer


def test_late_bank_status_of_an_earlier_attempt_does_not_fail_the_retry(
    cli: Holdfast, make_harness: HarnessFactory
) -> None:
    """
    If the retry were marked as failed while the bank executes it, the refund could be retried again
    and paid twice.
    """
    bank = _SlowBank(submit=[NO_ANSWER, PENDING], find=[REJECTED, REJECTED, SETTLED])
    harness = make_harness(bank)
    shop, refund, _ = _failed_refund(harness)
    question = CheckRefund(refund_keys=(_key(harness, refund),))

    asked = Event()
    retried = Event()

    def answer_late() -> None:
        asked.set()
        assert retried.wait(TIMEOUT_SECONDS)

    bank.meanwhile = answer_late
    with ThreadPoolExecutor(1) as pool:
        late_check = pool.submit(
            refund_handlers.check_refunds, harness.transactions, [question], tools=harness.transfer_tools
        )
        assert asked.wait(TIMEOUT_SECONDS)
        refund_handlers.check_refunds(harness.transactions, [question], tools=harness.transfer_tools)
        assert _state(harness, refund) == "failed"
        mark = outbox_mark(harness)
        assert cli("refund", "retry", "--shop", shop, "--refund", refund, *WHY).exit_code == 0
        relay_since(harness, mark)
        assert _state(harness, refund) == "submitted"
        retried.set()
        late_check.result()
    assert _state(harness, refund) == "submitted"
    assert len(bank.submitted) == 2
    refund_handlers.check_refunds(harness.transactions, [question], tools=harness.transfer_tools)
    assert _state(harness, refund) == "settled"
    assert balance(harness.engine, shop, "s-1")["bank_cash"] == 4_000
    assert event_types(harness, shop).count("refund.failed") == 1
    books_are_right(cli)


def test_status_query_for_a_refunds_previous_attempt_does_not_submit_the_retry(
    cli: Holdfast, make_harness: HarnessFactory
) -> None:
    """
    A status query would submit the retry without recording it as sent. A chargeback could then put
    the refund on hold although it was paid, and it would later be paid twice.
    """
    bank = ScriptedBank(submit=[REJECTED, NO_ANSWER], find=[NEVER_SEEN])
    harness = make_harness(bank)
    shop, refund, order = _failed_refund(harness)
    assert cli("refund", "retry", "--shop", shop, "--refund", refund, *WHY).exit_code == 0
    question = CheckRefund(refund_keys=(_key(harness, refund),))
    refund_handlers.check_refunds(harness.transactions, [question], tools=harness.transfer_tools)
    assert _state(harness, refund) == "ready"
    assert len(bank.submitted) == 1
    harness.send_bank_events(bank_debited(debit_data(order)))
    assert _state(harness, refund) == "waiting"
    assert len(bank.submitted) == 1


def _key(harness: Harness, refund: str) -> UUID:
    return UUID(str(harness.value("SELECT refund_key FROM refunds WHERE refund_id = :it", it=refund)))
