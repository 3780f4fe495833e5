"""`bank.debited` for part of a credit: what it reduces, and what happens when that part is paid again."""

from typing import Any

import pytest

from accounting.errors import CommandFailed
from tests.integration.workers.escrow.disputes.dispute_support import (
    SELLER,
    comes_again,
    due,
    held_order,
    is_funded,
    owed_by,
    paid_order,
    released_now,
    state_of,
    taken,
    the,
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
from workers.escrow.clawbacks.commands import AddClawback, UndoClawback
from workers.payment.statement_entries import handlers as payment
from workers.payment.statement_entries.suspense import decide_debit
from workers.payout.refunds.commands import retry_refund
from workers.relay.reconciler import sweep


def test_partial_debit_reduces_open_holds_and_the_rest_is_released_with_its_fee(harness: Harness) -> None:
    shop = harness.a_shop(fee_bps=250)
    order, line = paid_order(harness, shop, splits={"a": 6_000, "b": 4_000})
    emitted = the(taken(harness, order, line, 4_001), "order.unfunded").data
    assert (emitted["amount"], emitted["remaining"]) == (4_001, 5_999)
    assert is_funded(harness, order)
    released = {event.data["seller_id"]: event.data for event in released_now(harness, shop, order)}
    # By largest remainder: 2400.6 and 1600.4.
    assert {seller: (one["taken_back"], one["amount"], one["fee"]) for seller, one in released.items()} == {
        "a": (2_401, 3_509, 90),
        "b": (1_600, 2_340, 60),
    }


def test_the_shop_learns_what_each_hold_loses_and_regains(harness: Harness) -> None:
    def changes(emitted, type_):
        data = [event.data for event in emitted if event.type == type_]
        assert {(one["order_id"], one["currency"]) for one in data} == {(order["order_id"], "CNY")}
        return sorted((one["seller_id"], one["amount"]) for one in data)

    order, line = paid_order(harness, harness.a_shop(), splits={"a": 6_000, "b": 4_000})
    assert changes(taken(harness, order, line, 4_001), "hold.reduced") == [("a", 2_401), ("b", 1_600)]
    assert changes(taken(harness, order, line, 1_000), "hold.reduced") == [("a", 600), ("b", 400)]
    restored = changes(comes_again(harness, order, 5_001), "hold.restored")
    assert restored == [("a", 600), ("a", 2_401), ("b", 400), ("b", 1_600)]


def test_a_part_that_comes_again_before_the_release_is_back_on_its_hold(harness: Harness) -> None:
    shop = harness.a_shop()
    order, line = paid_order(harness, shop)
    taken(harness, order, line, 4_000)
    taken(harness, order, line, 1_000)
    assert types(comes_again(harness, order, 4_000)) == ["order.payment_differs"]
    emitted = comes_again(harness, order, 5_000)
    assert types(emitted) == ["hold.restored", "hold.restored", "order.funded"]
    released = the(released_now(harness, shop, order), "hold.released").data
    assert released["amount"] == 10_000
    assert "taken_back" not in released
    assert balance(harness.engine, shop) == {"bank_cash": -10_000, "received": 10_000}


def test_a_part_that_comes_again_after_the_release_is_withdrawable(harness: Harness) -> None:
    shop = harness.a_shop(fee_bps=250)
    order, line = paid_order(harness, shop)
    taken(harness, order, line, 4_000)
    released_now(harness, shop, order)
    assert balance(harness.engine, shop, SELLER)["available"] == 5_850
    emitted = the(comes_again(harness, order, 4_000), "seller.debit_reversed").data
    assert (emitted["amount"], emitted["owed"]) == (3_900, 0)
    assert balance(harness.engine, shop, SELLER)["available"] == 9_750


def test_a_part_of_released_money_is_clawed_back_with_its_fee_and_returned(harness: Harness) -> None:
    shop = harness.a_shop(fee_bps=250)
    order, line = paid_order(harness, shop)
    released_now(harness, shop, order)
    emitted = the(taken(harness, order, line, 4_000), "seller.debited").data
    assert (emitted["amount"], emitted["taken"], emitted["cause"]) == (3_900, 3_900, "chargeback")
    taken(harness, order, line, 1_000)
    assert balance(harness.engine, shop, SELLER)["available"] == 4_875
    assert types(comes_again(harness, order, 5_000)).count("seller.debit_reversed") == 2
    assert balance(harness.engine, shop, SELLER)["available"] == 9_750


def test_partial_clawback_is_not_reversed_while_the_bank_has_the_money(harness: Harness) -> None:
    """Of a seller from whom operators have claimed all, the charge-back takes nothing more."""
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


def test_when_nothing_is_left_the_order_waits_for_a_credit_of_the_whole(harness: Harness) -> None:
    shop = harness.a_shop()
    order, line = paid_order(harness, shop, splits={"a": 6_000, "b": 4_000})
    taken(harness, order, line, 4_000)
    assert the(taken(harness, order, line, 6_000), "order.unfunded").data["remaining"] == 0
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


def test_partial_debit_reduces_an_unsubmitted_refund_then_is_the_shops_loss(make_harness: Any) -> None:
    """The buyer has had the part from the own bank, and must not get it from us as well."""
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
    assert [one.amount_minor for one in bank.submitted] == [6_000]
    harness.fire_timers("check_refund")
    # All that is left is with the buyer already.
    taken(harness, order, line, 1_000)
    assert harness.value("SELECT count(*) FROM claims WHERE shop_id = :s", s=shop) == 0
    assert balance(harness.engine, shop)["incoming"] == -5_000
    # The bank gives back what it took: the buyer lacks that part, which operators send anew.
    comes_again(harness, order, 5_000)
    refund = harness.execute("SELECT state, open_minor FROM refunds WHERE shop_id = :s", s=shop)
    assert [tuple(row) for row in refund] == [("failed", 4_000)]


def test_clawbacks_remain_while_a_refund_is_pending_and_a_part_is_missing(make_harness: Any) -> None:
    """Given back now they would be claimed anew later, from a seller who has withdrawn the money."""
    harness: Harness = make_harness(ScriptedBank(submit=[PENDING], find=[PENDING]))
    shop = harness.a_shop()
    order, line = paid_order(harness, shop, splits={"a": 6_000, "b": 4_000})
    harness.receive_escrow_events(refund_requested(shop, order, {"a": 6_000}))
    sent, harness.commands = harness.commands, []
    released_now(harness, shop, order)
    taken(harness, order, line, 3_000)
    harness.handle(*sent)
    harness.run()
    # The refund is at the bank, so this is claimed.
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
def test_no_seller_pays_for_what_a_retried_refund_would_have_sent_twice(
    make_harness: Any, refunded: int, clawed_back: int
) -> None:
    """
    The bank took 30.00 while it had the refund, so a released seller gave them back; then the refund failed.

    The buyer has these 30.00: the retry sends the rest, and the seller has them again as far as that reaches.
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
    assert [one.amount_minor for one in bank.submitted][1:] == ([refunded - 3_000] if not clawed_back else [])
    assert balance(harness.engine, shop, "b")["available"] == available - clawed_back


def test_a_debit_that_could_be_of_an_order_holds_it_back_until_somebody_knows(harness: Harness) -> None:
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
    # The bank says later which credit it was: nothing is booked twice, and the rest goes on.
    emitted = harness.send_bank_events(bank_debited(debit | {"takes_back": line}))
    assert types(emitted) == ["hold.reduced", "hold.released", "order.unfunded", "refund.settled"]
    assert the(emitted, "hold.released").data["amount"] == 5_900


def test_debit_marked_as_reversing_nothing_stays_so_when_repeated(harness: Harness) -> None:
    shop = harness.a_shop()
    order, line = paid_order(harness, shop)
    debit = debit_data(order, amount=4_000, statement_line=fresh("debit"))
    harness.send_bank_events(bank_debited(debit))
    bank = harness.value(
        "SELECT bank_id FROM bank_debits WHERE statement_line = :l", l=debit["statement_line"]
    )
    with harness.transactions.begin("decide") as work:
        decide_debit(work, bank_id=bank, statement_line=debit["statement_line"], takes_back=None)
    # Of the credit is left now what the debit is over.
    taken(harness, order, line, 6_000)
    assert types(harness.send_bank_events(bank_debited(debit | {"text": "as in the day's statement"}))) == []
    assert is_funded(harness, order)


def test_partial_debit_whose_command_was_lost_is_applied_by_the_overdue_scan(harness: Harness) -> None:
    shop = harness.a_shop()
    order, line = paid_order(harness, shop)
    payment.receive_bank_events(
        harness.transactions, [bank_debited(debit_data(order, amount=4_000, takes_back=line))]
    )
    harness.commands.clear()
    due(harness, shop, order)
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


def test_a_part_beside_a_release_or_a_refund_is_taken_once(harness: Harness) -> None:
    """Whoever locks the hold first, the seller ends up with the rest, and no cent is there twice."""
    shop = harness.a_shop(fee_bps=250)
    for beside in ("a release", "a refund"):
        order, line = paid_order(harness, shop)
        before = balance(harness.engine, shop, SELLER).get("available", 0)
        due(harness, shop, order)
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
