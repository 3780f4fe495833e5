"""Events that a shop receives for chargebacks and for its sellers' debts and repayments."""

from collections.abc import Callable
from typing import Any

from holdfast.office.sellers.clawback_commands import AddClawback, UndoClawback
from tests.integration.workers.escrow.disputes.dispute_support import (
    SELLER,
    charged_back,
    credited_again,
    held_order,
    hold_that_is,
    only_event,
    released_now,
    types,
)
from tests.workflow_support.banks import SETTLED, ScriptedBank
from tests.workflow_support.commands import execute
from tests.workflow_support.events import fresh
from tests.workflow_support.harness import EmittedEvent, Harness


def fields_of(emitted: list[EmittedEvent], type_: str, *fields: str) -> tuple[Any, ...]:
    data = only_event(emitted, type_).data
    return tuple(data.get(field) for field in fields)


def clawed_back(harness: Harness, shop: str, amount: int, **more: Any) -> list[EmittedEvent]:
    before = len(harness.emitted)
    options = {"seller": SELLER, "currency": "CNY", "why": "w", "name": fresh("claim"), **more}
    execute(harness, AddClawback(shop=shop, amount=amount, **options))
    harness.run()
    return harness.emitted[before:]


def test_order_with_a_reversed_credit_is_unfunded(harness: Harness) -> None:
    shop = harness.a_shop()
    order = held_order(harness, shop)
    emitted = charged_back(harness, order)
    assert types(emitted) == ["order.unfunded"]
    fields = ("order_id", "amount", "remaining", "currency", "reason")
    assert fields_of(emitted, "order.unfunded", *fields) == (order["order_id"], 10_000, 0, "CNY", "MD06")


def test_chargeback_and_new_credit_emit_seller_debited_and_debit_reversed(
    harness: Harness,
) -> None:
    shop = harness.a_shop(fee_bps=250)
    order, _ = hold_that_is(harness, shop, "released")
    emitted = charged_back(harness, order)
    assert types(emitted) == ["order.unfunded", "seller.debited"]
    fields = ("seller_id", "amount", "taken", "owed", "currency", "cause", "order_id")
    debited = (SELLER, 9_750, 9_750, 0, "CNY", "chargeback", order["order_id"])
    assert fields_of(emitted, "seller.debited", *fields) == debited
    emitted = credited_again(harness, order)
    assert types(emitted) == ["order.funded", "seller.debit_reversed"]
    fields = ("seller_id", "amount", "owed", "currency", "order_id")
    assert fields_of(emitted, "seller.debit_reversed", *fields) == (
        SELLER,
        9_750,
        0,
        "CNY",
        order["order_id"],
    )


def test_chargeback_with_a_100_percent_fee_reports_a_zero_debit(harness: Harness) -> None:
    shop = harness.a_shop(fee_bps=10_000)
    order = held_order(harness, shop)
    released_now(harness, shop, order)
    assert fields_of(charged_back(harness, order), "seller.debited", "amount", "fee_returned") == (0, 10_000)
    emitted = credited_again(harness, order)
    assert fields_of(emitted, "seller.debit_reversed", "amount", "fee_restored") == (0, 10_000)


def test_debt_events_are_emitted_on_creation_and_repayment(harness: Harness) -> None:
    shop = harness.a_shop()
    released_now(harness, shop, held_order(harness, shop, splits={SELLER: 1_000}))
    emitted = clawed_back(harness, shop, 6_000)
    assert fields_of(emitted, "seller.debited", "amount", "taken", "owed", "cause") == (
        6_000,
        1_000,
        5_000,
        "claim",
    )
    assert "order_id" not in only_event(emitted, "seller.debited").data
    order = held_order(harness, shop, splits={SELLER: 2_000})
    emitted = released_now(harness, shop, order)
    assert fields_of(emitted, "seller.debt_paid", "amount", "owed", "order_id") == (
        2_000,
        3_000,
        order["order_id"],
    )
    assert fields_of(emitted, "hold.released", "amount", "fee", "debt_paid") == (0, 0, 2_000)
    emitted = released_now(harness, shop, held_order(harness, shop, splits={SELLER: 9_000}))
    assert fields_of(emitted, "seller.debt_paid", "amount", "owed") == (3_000, 0)
    assert fields_of(emitted, "hold.released", "amount", "fee", "debt_paid") == (6_000, 0, 3_000)
    emitted = released_now(harness, shop, held_order(harness, shop, splits={SELLER: 500}))
    assert types(emitted) == ["hold.released"]


def test_returned_payout_emits_debt_paid_for_the_debt_it_repays(
    make_harness: Callable[[ScriptedBank], Harness],
) -> None:
    bank = ScriptedBank(submit=[SETTLED])
    harness = make_harness(bank)
    platform = harness.platform(harness.a_shop())
    seller = harness.a_seller(platform, available=10_000)
    harness.seller_withdraws(platform.withdraws(seller, 10_000))
    clawed_back(harness, platform.shop, 4_000, seller=seller)
    bank.sends_back(bank.submitted[0].end_to_end_id)
    before = len(harness.emitted)
    harness.collect_returns()
    emitted = harness.emitted[before:]
    assert types(emitted) == ["payout.returned", "seller.debt_paid"]
    assert fields_of(emitted, "seller.debt_paid", "seller_id", "amount", "owed") == (seller, 4_000, 0)


def test_undone_clawback_is_reported_as_reversed(harness: Harness) -> None:
    shop = harness.a_shop()
    released_now(harness, shop, held_order(harness, shop, splits={SELLER: 1_000}))
    clawed_back(harness, shop, 4_000, name="c-1")
    clawed_back(harness, shop, 500, name="c-2")
    before = len(harness.emitted)
    execute(harness, UndoClawback(shop=shop, why="w", claim="c-1"))
    assert fields_of(harness.emitted[before:], "seller.debit_reversed", "amount", "owed") == (4_000, 0)


def test_chargeback_debits_only_the_amount_not_already_clawed_back(harness: Harness) -> None:
    shop = harness.a_shop(fee_bps=250)
    order, _ = hold_that_is(harness, shop, "released")
    clawed_back(harness, shop, 4_000, order=order["order_id"])
    emitted = charged_back(harness, order)
    assert fields_of(emitted, "seller.debited", "amount", "taken", "owed") == (5_750, 5_750, 0)
    assert fields_of(credited_again(harness, order), "seller.debit_reversed", "amount", "owed") == (5_750, 0)
