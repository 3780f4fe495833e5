"""The demo's expected balances and its checks are correct; otherwise its 'ok' would mean nothing."""

from dataclasses import replace
from datetime import UTC, datetime, timedelta

import pytest

from holdfast.sandbox.demo.checks import check_holds, check_releases, check_repeats, outcomes_of
from holdfast.sandbox.demo.clients import Event, Inbox, order_paid
from holdfast.sandbox.demo.scenario import (
    ORDERS_PER_SHOP,
    Balance,
    DemoOrder,
    DemoShop,
    DemoSplit,
    Seller,
    Signing,
    Withdrawal,
    WithdrawalOutcome,
    build_scenario,
    expected_accounts,
    expected_balances,
)
from ledger.accounts import AccountKind
from schemas.inbound import InvalidData, validate_data
from workers.escrow.holds.decisions import Funding

NOON = datetime(2026, 11, 23, 12, tzinfo=UTC)
ADA = Seller(
    shop_id="acme",
    seller_id="s-1",
    currency="EUR",
    destination_id="d-1",
    destination=(("type", "iban"),),
    password="a pass phrase",
)


def an_order(order_id: str, *splits: tuple[str, int], credited: bool = True) -> DemoOrder:
    parts = tuple(DemoSplit(seller_id, amount) for seller_id, amount in splits)
    return DemoOrder(
        shop_id="acme",
        order_id=order_id,
        buyer_id="b-1",
        currency="EUR",
        splits=parts,
        bank_reference=f"acme/{order_id}",
        protection_days=None,
        credited=credited,
    )


def a_shop(
    *orders: DemoOrder, funding: Funding = Funding.CONFIRMED, withdrawals: tuple[Withdrawal, ...] = ()
) -> DemoShop:
    return DemoShop(
        shop_id="acme",
        currency="EUR",
        signing=Signing.HMAC,
        funding=funding,
        protection_days=3,
        orders=orders,
        sellers=(ADA,),
        withdrawals=withdrawals,
    )


def a_withdrawal(amount: int, outcome: WithdrawalOutcome) -> Withdrawal:
    return Withdrawal(
        seller=ADA,
        withdrawal_id="w-1",
        amount=amount,
        currency="EUR",
        password="a pass phrase",
        outcome=outcome,
        note="",
    )


def test_splits_go_to_their_sellers_and_uncredited_orders_stay_held() -> None:
    shop = a_shop(an_order("o-1", ("s-1", 700), ("s-2", 300)), an_order("o-2", ("s-1", 50), credited=False))
    assert expected_balances(shop) == {"s-1": Balance(held=50, available=700), "s-2": Balance(available=300)}


def test_announced_funding_expects_the_release_of_an_order_without_a_bank_credit() -> None:
    shop = a_shop(an_order("o-1", ("s-1", 50), credited=False), funding=Funding.ANNOUNCED)
    assert expected_balances(shop) == {"s-1": Balance(available=50)}
    assert expected_accounts(shop)[AccountKind.INCOMING] == 50


@pytest.mark.parametrize(
    ("outcome", "balance"),
    [
        (WithdrawalOutcome.SETTLED, Balance(available=60, paid_out=40)),
        (WithdrawalOutcome.WRONG_PASSWORD, Balance(available=100)),
        (WithdrawalOutcome.INSUFFICIENT_FUNDS, Balance(available=100)),
        (WithdrawalOutcome.REJECTED_BY_BANK, Balance(available=100)),
    ],
)
def test_only_a_settled_withdrawal_reduces_the_balance(outcome: WithdrawalOutcome, balance: Balance) -> None:
    shop = a_shop(an_order("o-1", ("s-1", 100)), withdrawals=(a_withdrawal(40, outcome),))
    assert expected_balances(shop) == {"s-1": balance}


def test_bank_cash_is_credits_minus_payouts() -> None:
    shop = a_shop(
        an_order("o-1", ("s-1", 100)),
        an_order("o-2", ("s-1", 7), credited=False),
        withdrawals=(a_withdrawal(40, WithdrawalOutcome.SETTLED),),
    )
    assert expected_accounts(shop) == {
        AccountKind.INCOMING: 7,
        AccountKind.BANK_CASH: 60,
        AccountKind.RECEIVED: 0,
        AccountKind.HELD: 7,
        AccountKind.AVAILABLE: 60,
        AccountKind.IN_PAYOUT: 0,
    }


@pytest.mark.parametrize("shop", build_scenario(), ids=lambda shop: shop.shop_id)
class TestScenario:
    def test_expected_assets_equal_liabilities(self, shop: DemoShop) -> None:
        accounts = expected_accounts(shop)
        assets = accounts[AccountKind.INCOMING] + accounts[AccountKind.BANK_CASH]
        assert assets == sum(accounts.values()) - assets

    def test_shop_has_a_thousand_distinct_valid_orders(self, shop: DemoShop) -> None:
        assert len({order.order_id for order in shop.orders}) == ORDERS_PER_SHOP
        assert len({order.bank_reference for order in shop.orders}) == ORDERS_PER_SHOP
        validated = [validate_data("order.paid", order_paid(order)["data"]) for order in shop.orders]
        invalid = [data for data in validated if isinstance(data, InvalidData)]
        assert invalid == []

    def test_every_order_is_sent_once_singly_or_in_a_batch(self, shop: DemoShop) -> None:
        assert [*shop.single_orders, *(order for orders in shop.batches for order in orders)] == list(
            shop.orders
        )

    def test_no_paid_withdrawal_exceeds_the_sellers_balance(self, shop: DemoShop) -> None:
        assert all(balance.available >= 0 for balance in expected_balances(shop).values())
        assert all(withdrawal.amount > 0 for withdrawal in shop.withdrawals)


def test_demo_runs_share_no_shop_id_or_bank_reference() -> None:
    first = build_scenario("-a")[0]
    second = build_scenario("-b")[0]
    assert first.shop_id != second.shop_id
    assert {o.bank_reference for o in first.orders}.isdisjoint(o.bank_reference for o in second.orders)


def held(order: DemoOrder, *, event_id: str = "e-1", release_at: datetime = NOON) -> Event:
    holds = [
        {
            "hold_id": f"{order.order_id}-{split.seller_id}",
            "seller_id": split.seller_id,
            "amount": split.amount,
        }
        for split in order.splits
    ]
    data = {"order_id": order.order_id, "release_at": release_at.isoformat(), "holds": holds}
    return Event(event_id, "order.held", data)


def released(hold_id: str, *, at: datetime = NOON, event_id: str = "e-2") -> Event:
    return Event(event_id, "hold.released", {"hold_id": hold_id, "released_at": at.isoformat()})


def an_inbox(*events: Event) -> Inbox:
    inbox = Inbox()
    inbox.note(events)
    return inbox


def test_check_detects_a_duplicate_wrong_or_missing_hold() -> None:
    order = an_order("o-1", ("s-1", 100))
    shop = a_shop(order)
    assert check_holds(shop, an_inbox(held(order))).ok
    # The contract allows a repeated delivery under one id; answers under two ids mean two holds.
    assert check_holds(shop, an_inbox(held(order), held(order))).ok
    assert not check_holds(shop, an_inbox(held(order), held(order, event_id="e-9"))).ok
    assert not check_holds(shop, an_inbox(held(replace(order, splits=(DemoSplit("s-1", 99),))))).ok
    assert not check_holds(shop, an_inbox()).ok


def test_check_detects_an_early_missing_duplicate_or_unfunded_release() -> None:
    order = an_order("o-1", ("s-1", 100))
    shop = a_shop(order)
    early = NOON - timedelta(microseconds=1)
    assert check_releases(shop, an_inbox(held(order), released("o-1-s-1"))).ok
    assert not check_releases(shop, an_inbox(held(order), released("o-1-s-1", at=early))).ok
    assert not check_releases(shop, an_inbox(held(order))).ok
    twice = released("o-1-s-1"), released("o-1-s-1", event_id="e-3")
    assert not check_releases(shop, an_inbox(held(order), *twice)).ok
    uncovered = a_shop(replace(order, credited=False))
    assert check_releases(uncovered, an_inbox(held(order))).ok
    assert not check_releases(uncovered, an_inbox(held(order), released("o-1-s-1"))).ok


def test_check_detects_a_repeated_order_without_a_repeated_answer() -> None:
    orders = [an_order(f"o-{number}", ("s-1", 1)) for number in range(20)]
    shop = a_shop(*orders)
    answers = [held(order, event_id=f"answer-{order.order_id}") for order in shop.repeated_orders]
    assert not check_repeats(shop, an_inbox(*answers)).ok
    assert check_repeats(shop, an_inbox(*answers, *answers)).ok


def test_demo_lists_both_outcomes_of_a_withdrawal_that_was_rejected_and_settled() -> None:
    data = {"withdrawal_id": "w-1", "reason": "wrong_password"}
    inbox = an_inbox(Event("e-1", "withdrawal.rejected", data), Event("e-2", "payout.settled", data))
    assert outcomes_of(a_withdrawal(1, WithdrawalOutcome.SETTLED), inbox) == ["wrong_password", "settled"]
