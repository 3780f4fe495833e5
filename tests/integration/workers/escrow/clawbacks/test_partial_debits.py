"""`bank.debited` for part of a credit: what it reduces, and what happens when that part is paid again."""

from typing import Any

import pytest

from accounting.errors import CommandFailed
from holdfast.office.refunds.commands import retry_refund
from holdfast.office.sellers.clawback_commands import AddClawback, UndoClawback
from tests.integration.workers.escrow.disputes.dispute_support import (
    SELLER,
    comes_again,
    held_order,
    is_funded,
    make_due,
    only_event,
    owed_by,
    paid_order,
    released_now,
    state_of,
    taken,
    types,
)
from tests.workflow_support.banks import PENDING, REJECTED, SETTLED, ScriptedBank
from tests.workflow_support.books import balance
from tests.workflow_support.commands import execute
from tests.workflow_support.events import (
    bank_credited,
    bank_debited,
    credit_data,
    debit_data,
    fresh,
    refund_requested,
)
from tests.workflow_support.harness import Harness, command_of
from tests.workflow_support.races import met_at_a_lock
from workers.payment.statement_entries import handlers as payment
from workers.payment.statement_entries.suspense import decide_debit
from workers.relay.reconciler import sweep


def test_partial_debit_reduces_open_holds_and_the_remainder_is_released(harness: Harness) -> None:
    shop = harness.a_shop(fee_bps=250)
    order, line = paid_order(harness, shop, splits={"a": 6_000, "b": 4_000})
    emitted = only_event(taken(harness, order, line, 4_001), "order.unfunded").data
    assert (emitted["amount"], emitted["remaining"]) == (4_001, 5_999)
    assert is_funded(harness, order)
    released = {event.data["seller_id"]: event.data for event in released_now(harness, shop, order)}
    # By largest remainder: 2400.6 and 1600.4.
    assert {
        seller: (event["taken_back"], event["amount"], event["fee"]) for seller, event in released.items()
    } == {
        "a": (2_401, 3_509, 90),
        "b": (1_600, 2_340, 60),
    }


def test_hold_reduced_and_restored_events_report_each_sellers_amount(harness: Harness) -> None:
    def changes(emitted, type_):
        data = [event.data for event in emitted if event.type == type_]
        assert {(event["order_id"], event["currency"]) for event in data} == {(order["order_id"], "CNY")}
        return sorted((event["seller_id"], event["amount"]) for event in data)

    order, line = paid_order(harness, harness.a_shop(), splits={"a": 6_000, "b": 4_000})
    assert changes(taken(harness, order, line, 4_001), "hold.reduced") == [("a", 2_401), ("b", 1_600)]
    assert changes(taken(harness, order, line, 1_000), "hold.reduced") == [("a", 600), ("b", 400)]
    restored = changes(comes_again(harness, order, 5_001), "hold.restored")
    assert restored == [("a", 600), ("a", 2_401), ("b", 400), ("b", 1_600)]


def test_reversed_part_repaid_before_the_release_restores_the_hold(harness: Harness) -> None:
    shop = harness.a_shop()
    order, line = paid_order(harness, shop)
    taken(harness, order, line, 4_000)
    taken(harness, order, line, 1_000)
    assert types(comes_again(harness, order, 4_000)) == ["order.payment_differs"]
    emitted = comes_again(harness, order, 5_000)
    assert types(emitted) == ["hold.restored", "hold.restored", "order.funded"]
    released = only_event(released_now(harness, shop, order), "hold.released").data
    assert released["amount"] == 10_000
    assert "taken_back" not in released
    assert balance(harness.engine, shop) == {"bank_cash": -10_000, "received": 10_000}


def test_reversed_part_repaid_after_the_release_is_withdrawable(harness: Harness) -> None:
    shop = harness.a_shop(fee_bps=250)
    order, line = paid_order(harness, shop)
    taken(harness, order, line, 4_000)
    released_now(harness, shop, order)
    assert balance(harness.engine, shop, SELLER)["available"] == 5_850
    emitted = only_event(comes_again(harness, order, 4_000), "seller.debit_reversed").data
    assert (emitted["amount"], emitted["owed"]) == (3_900, 0)
    assert balance(harness.engine, shop, SELLER)["available"] == 9_750


def test_partial_debit_after_release_is_clawed_back_and_restored_on_repayment(harness: Harness) -> None:
    shop = harness.a_shop(fee_bps=250)
    order, line = paid_order(harness, shop)
    released_now(harness, shop, order)
    emitted = only_event(taken(harness, order, line, 4_000), "seller.debited").data
    assert (emitted["amount"], emitted["taken"], emitted["cause"]) == (3_900, 3_900, "chargeback")
    taken(harness, order, line, 1_000)
    assert balance(harness.engine, shop, SELLER)["available"] == 4_875
    assert types(comes_again(harness, order, 5_000)).count("seller.debit_reversed") == 2
    assert balance(harness.engine, shop, SELLER)["available"] == 9_750


def test_manual_clawback_cannot_be_undone_while_it_covers_a_partial_debit(harness: Harness) -> None:
    """
    Operators have already clawed back the whole order, so the bank's partial debit takes nothing
    more from the seller. Undoing the clawback would leave that debit uncovered.
    """
    shop = harness.a_shop()
    order, line = paid_order(harness, shop)
    released_now(harness, shop, order)
    execute(
        harness,
        AddClawback(
            shop=shop, seller=SELLER, amount="100 CNY", order=order["order_id"], name="c-1", why="fraud"
        ),
    )
    undo = UndoClawback(shop=shop, claim="c-1", why="a mistake")
    assert types(taken(harness, order, line, 3_000)) == ["order.unfunded"]
    with pytest.raises(CommandFailed, match="the clawback covers the chargeback"):
        execute(harness, undo)
    comes_again(harness, order, 3_000)
    execute(harness, undo)
    assert balance(harness.engine, shop, SELLER)["available"] == 10_000


def test_fully_reversed_order_needs_a_new_credit_of_the_whole_amount(harness: Harness) -> None:
    shop = harness.a_shop()
    order, line = paid_order(harness, shop, splits={"a": 6_000, "b": 4_000})
    taken(harness, order, line, 4_000)
    assert only_event(taken(harness, order, line, 6_000), "order.unfunded").data["remaining"] == 0
    assert not is_funded(harness, order)
    assert released_now(harness, shop, order) == []
    assert types(comes_again(harness, order, 6_000)) == ["order.payment_differs"]
    assert types(comes_again(harness, order, 10_000)) == [
        "hold.released",
        "hold.released",
        "hold.restored",
        "hold.restored",
        "order.funded",
    ]
    assert balance(harness.engine, shop, "a")["available"] == 6_000


def test_debit_reduces_an_unsent_refund_but_afterwards_is_the_shops_loss(
    make_harness: Any,
) -> None:
    """
    The bank has already returned the debited amount to the buyer, so the refund must not pay it
    again.
    """
    bank = ScriptedBank(submit=[PENDING, SETTLED], find=[SETTLED])
    harness: Harness = make_harness(bank)
    shop = harness.a_shop()
    order, line = paid_order(harness, shop)
    harness.receive_escrow_events(refund_requested(shop, order, {SELLER: 10_000}))
    sent, harness.commands = harness.commands, []
    payment.receive_bank_events(
        harness.transactions, [bank_debited(debit_data(order, amount=4_000, takes_back=line))]
    )
    harness.handle(*sent)
    assert bank.submitted == [], "nothing goes out while nobody has said what the part is off"
    harness.run()
    assert [transfer.amount_minor for transfer in bank.submitted] == [6_000]
    harness.fire_timers("check_refund")
    # The remainder has already been refunded to the buyer.
    taken(harness, order, line, 1_000)
    assert harness.value("SELECT count(*) FROM claims WHERE shop_id = :s", s=shop) == 0
    assert balance(harness.engine, shop)["incoming"] == -5_000
    # The bank repays the reversed part. The buyer is owed it again, and operators resend it.
    comes_again(harness, order, 5_000)
    refund = harness.execute("SELECT state, open_minor FROM refunds WHERE shop_id = :s", s=shop)
    assert [tuple(row) for row in refund] == [("failed", 4_000)]


def test_clawback_is_not_reversed_while_order_is_underfunded_with_pending_refund(
    make_harness: Any,
) -> None:
    """
    A clawback that is reversed too early would have to be repeated, when the seller may already
    have withdrawn the money.
    """
    harness: Harness = make_harness(ScriptedBank(submit=[PENDING], find=[PENDING]))
    shop = harness.a_shop()
    order, line = paid_order(harness, shop, splits={"a": 6_000, "b": 4_000})
    harness.receive_escrow_events(refund_requested(shop, order, {"a": 6_000}))
    sent, harness.commands = harness.commands, []
    released_now(harness, shop, order)
    taken(harness, order, line, 3_000)
    harness.handle(*sent)
    harness.run()
    # The refund is at the bank, so this part is clawed back.
    taken(harness, order, line, 2_000)
    assert balance(harness.engine, shop, "b")["available"] == 2_000
    again = fresh("line")
    for event in (
        bank_credited(credit_data(order, amount=5_000, statement_line=again)),
        bank_debited(debit_data(order, amount=1_000, takes_back=again)),
    ):
        payment.receive_bank_events(harness.transactions, [event])
    harness.run()
    assert balance(harness.engine, shop, "b")["available"] == 2_000


@pytest.mark.parametrize(("refunded", "clawed_back"), [(6_000, 0), (2_000, 1_000)])
def test_retried_refund_omits_the_reversed_part_and_repays_the_seller(
    make_harness: Any, refunded: int, clawed_back: int
) -> None:
    """
    While a refund is in flight, the bank reverses 30.00 of the payment, which is clawed back from a
    seller whose hold was released. The refund then fails. Because the buyer already has the 30.00,
    the retry sends up to that much less, and the seller is repaid the amount saved.
    """
    bank = ScriptedBank(submit=[PENDING, SETTLED], find=[REJECTED])
    harness: Harness = make_harness(bank)
    shop = harness.a_shop()
    refund_id = fresh("r")
    order, line = paid_order(harness, shop, splits={"a": refunded, "b": 10_000 - refunded})
    harness.send_buyer_requests(refund_requested(shop, order, {"a": refunded}, refund_id=refund_id))
    released_now(harness, shop, order)
    taken(harness, order, line, 3_000)
    available = 10_000 - refunded
    assert balance(harness.engine, shop, "b")["available"] == available - 3_000
    harness.fire_timers("check_refund")
    with harness.transactions.begin("retry") as work:
        retry_refund(work, shop_id=shop, origin="refund", refund_id=refund_id)
    harness.run()
    assert [transfer.amount_minor for transfer in bank.submitted][1:] == (
        [refunded - 3_000] if not clawed_back else []
    )
    assert balance(harness.engine, shop, "b")["available"] == available - clawed_back


def test_ambiguous_debit_blocks_the_order_until_its_credit_is_identified(harness: Harness) -> None:
    shop = harness.a_shop()
    order, line = paid_order(harness, shop)
    other = held_order(harness, shop)
    debit = debit_data(order, amount=4_000, statement_line=fresh("debit"))
    harness.send_bank_events(bank_debited(debit))
    assert released_now(harness, shop, order) == []
    assert types(harness.send_buyer_requests(refund_requested(shop, order, {SELLER: 100}))) == [
        "hold.refunded",
        "refund.accepted",
    ]
    assert types(released_now(harness, shop, other)) == ["hold.released"]
    # The bank later names the credit: nothing is booked twice, and the remainder is released.
    emitted = harness.send_bank_events(bank_debited(debit | {"takes_back": line}))
    assert types(emitted) == ["hold.reduced", "hold.released", "order.unfunded", "refund.settled"]
    assert only_event(emitted, "hold.released").data["amount"] == 5_900


def test_debit_ruled_not_a_reversal_is_not_matched_when_reported_again(
    harness: Harness,
) -> None:
    shop = harness.a_shop()
    order, line = paid_order(harness, shop)
    debit = debit_data(order, amount=4_000, statement_line=fresh("debit"))
    harness.send_bank_events(bank_debited(debit))
    bank = harness.value(
        "SELECT bank_id FROM bank_debits WHERE statement_line = :l", l=debit["statement_line"]
    )
    with harness.transactions.begin("decide") as work:
        decide_debit(work, bank_id=bank, statement_line=debit["statement_line"], takes_back=None)
    # This leaves a remainder of the credit that equals the first debit.
    taken(harness, order, line, 6_000)
    assert types(harness.send_bank_events(bank_debited(debit | {"text": "as in the day's statement"}))) == []
    assert is_funded(harness, order)


def test_overdue_scan_applies_a_partial_debit_whose_command_was_lost(harness: Harness) -> None:
    shop = harness.a_shop()
    order, line = paid_order(harness, shop)
    payment.receive_bank_events(
        harness.transactions, [bank_debited(debit_data(order, amount=4_000, takes_back=line))]
    )
    harness.commands.clear()
    make_due(harness, shop, order)
    harness.fire_timers()
    assert state_of(harness, order) == "held", "it is not known yet how much of it is left"
    harness.execute(
        "UPDATE bank_debits SET received_at = received_at - interval '1 hour' WHERE bank_reference = :r",
        r=order["bank_reference"],
    )
    found = sweep(harness.transactions, grace_seconds=60, queue_depth=lambda _: 0)["unsettled_claims"]
    # An earlier test's order waits for its refund, and is also found once it is a minute old.
    resumed = [
        id_
        for row in harness.commands
        if row.command == "settle_claims"
        for id_ in command_of(row).payment_ids
    ]
    own = harness.value("SELECT payment_id FROM payments WHERE shop_id = :s", s=shop)
    assert resumed.count(own) == 1
    assert len(resumed) == found
    harness.run()
    assert balance(harness.engine, shop, SELLER)["available"] == 6_000
    assert owed_by(harness, shop) == 0


def test_partial_debit_racing_a_release_or_refund_is_deducted_once(harness: Harness) -> None:
    """
    Whichever transaction locks the hold first, the seller gets the order amount less the debit, any
    refund and the fee.
    """
    shop = harness.a_shop(fee_bps=250)
    for beside in ("a release", "a refund"):
        order, line = paid_order(harness, shop)
        before = balance(harness.engine, shop, SELLER).get("available", 0)
        make_due(harness, shop, order)
        payment.receive_bank_events(
            harness.transactions, [bank_debited(debit_data(order, amount=4_000, takes_back=line))]
        )
        command, harness.commands = harness.commands, []
        hold_id = harness.value("SELECT hold_id FROM holds WHERE order_id = :o", o=order["order_id"])
        act = (
            (lambda hold_id=hold_id: harness.release(hold_id))
            if beside == "a release"
            else (
                lambda order=order: harness.receive_escrow_events(
                    refund_requested(shop, order, {SELLER: 2_000})
                )
            )
        )
        met_at_a_lock(
            harness.engine,
            "SELECT 1 FROM holds WHERE hold_id = :h FOR UPDATE",
            lambda command=command: harness.handle(*command),
            act,
            h=hold_id,
        )
        harness.run()
        earned = balance(harness.engine, shop, SELLER)["available"] - before
        assert earned == (5_850 if beside == "a release" else 3_900)
