"""`bank.debited` reverses a credit: held money waits, released money is clawed back."""

import pytest

from tests.integration.workers.escrow.disputes.dispute_support import (
    SELLER,
    charged_back,
    credited_again,
    disputed,
    held_order,
    hold_that_is,
    is_funded,
    make_due,
    only_event,
    owed_by,
    released_now,
    resolved,
    state_of,
    types,
)
from tests.workflow_support.books import balance
from tests.workflow_support.events import (
    bank_credited,
    bank_debited,
    credit_data,
    debit_data,
    refund_requested,
)
from tests.workflow_support.harness import Harness
from workers.escrow.clawbacks import handlers as clawback_handlers
from workers.messages import SettleClawbacks
from workers.payment.statement_entries import handlers as payment
from workers.relay.reconciler import sweep


def payment_id(harness: Harness, order: dict[str, object]) -> object:
    return harness.value("SELECT payment_id FROM payments WHERE order_id = :o", o=order["order_id"])


@pytest.mark.parametrize("funding", ["confirmed", "announced"])
def test_charged_back_hold_is_not_released_under_either_funding_policy(
    harness: Harness, funding: str
) -> None:
    """
    The `announced` policy normally releases without waiting for the bank's credit, but not once the
    bank has reversed the payment.
    """
    shop = harness.a_shop(funding=funding)
    order = held_order(harness, shop)
    assert types(charged_back(harness, order)) == ["order.unfunded"]
    assert not is_funded(harness, order)
    assert released_now(harness, shop, order) == []
    assert state_of(harness, order) == "held"
    assert balance(harness.engine, shop) == {"incoming": -10_000, "received": 10_000}


@pytest.mark.parametrize("state", ["held", "frozen", "refunded"])
def test_chargeback_claws_back_nothing_that_was_not_released(harness: Harness, state: str) -> None:
    shop = harness.a_shop()
    order, _ = hold_that_is(harness, shop, state)
    charged_back(harness, order)
    assert state_of(harness, order) == state
    assert harness.value("SELECT count(*) FROM claims WHERE shop_id = :shop", shop=shop) == 0


def test_new_bank_credit_funds_a_charged_back_order_again(harness: Harness) -> None:
    shop = harness.a_shop()
    order = held_order(harness, shop)
    charged_back(harness, order)
    assert types(credited_again(harness, order)) == ["order.funded"]
    assert is_funded(harness, order)
    assert types(released_now(harness, shop, order)) == ["hold.released"]


def test_new_credit_releases_the_due_hold_of_a_charged_back_order(harness: Harness) -> None:
    shop = harness.a_shop()
    order = held_order(harness, shop)
    charged_back(harness, order)
    released_now(harness, shop, order)
    assert types(credited_again(harness, order)) == ["hold.released", "order.funded"]


def test_frozen_charged_back_hold_is_released_only_after_resolution_and_new_credit(harness: Harness) -> None:
    shop = harness.a_shop()
    order = held_order(harness, shop)
    dispute_id = disputed(harness, shop, order)
    charged_back(harness, order)
    make_due(harness, shop, order)
    assert types(resolved(harness, shop, dispute_id)) == ["dispute.accepted", "hold.unfrozen"]
    assert state_of(harness, order) == "held"
    assert types(credited_again(harness, order)) == ["hold.released", "order.funded"]


def test_chargeback_claws_back_released_money_and_returns_the_fee(harness: Harness) -> None:
    shop = harness.a_shop(fee_bps=250)
    order, _ = hold_that_is(harness, shop, "released")
    charged_back(harness, order)
    [clawed_back] = harness.execute("SELECT * FROM claims WHERE shop_id = :shop", shop=shop)
    assert (clawed_back.amount_minor, clawed_back.taken_minor, clawed_back.fee_minor) == (9_750, 9_750, 250)
    assert clawed_back.cause == "chargeback"
    assert clawed_back.reason == f"the bank took back {order['bank_reference']}: MD06"
    whole = balance(harness.engine, shop)
    seller = balance(harness.engine, shop, SELLER)
    assert whole["recovered"] + seller["recovered"] == 10_000
    assert whole["fees"] + seller["fees"] == 0
    assert "available" not in seller
    assert state_of(harness, order) == "released"


def test_chargeback_of_withdrawn_money_is_a_debt_repaid_by_later_releases(harness: Harness) -> None:
    shop = harness.a_shop()
    platform = harness.platform(shop)
    seller = harness.a_seller(platform)
    order = harness.released_order(shop, splits={seller: 10_000})
    harness.seller_withdraws(platform.withdraws(seller, 8_000))
    charged_back(harness, order)
    assert owed_by(harness, shop, seller) == 8_000
    harness.released_order(shop, splits={seller: 9_000})
    assert owed_by(harness, shop, seller) == 0
    assert balance(harness.engine, shop, seller)["available"] == 1_000


def test_chargeback_of_a_partly_refunded_hold_claws_back_only_the_release(harness: Harness) -> None:
    shop = harness.a_shop()
    order = held_order(harness, shop)
    harness.send_buyer_requests(refund_requested(shop, order, {SELLER: 4_000}))
    released_now(harness, shop, order)
    charged_back(harness, order)
    assert harness.value("SELECT amount_minor FROM claims WHERE shop_id = :shop", shop=shop) == 6_000


def test_chargeback_claws_back_only_from_sellers_already_released(harness: Harness) -> None:
    shop = harness.a_shop()
    order = held_order(harness, shop, splits={"a": 6_000, "b": 4_000})
    disputed(harness, shop, order, seller_ids=["b"])
    released_now(harness, shop, order)
    charged_back(harness, order)
    [clawed_back] = harness.execute("SELECT * FROM claims WHERE shop_id = :shop", shop=shop)
    assert (clawed_back.seller_id, clawed_back.amount_minor) == ("a", 6_000)
    assert state_of(harness, order, "b") == "frozen"


@pytest.mark.parametrize(("amount", "fee_bps"), [(1, 5_001), (10_000, 10_000)])
def test_chargeback_with_a_100_percent_fee_takes_only_the_fee(
    harness: Harness, amount: int, fee_bps: int
) -> None:
    """The seller got nothing and owes nothing; a clawback of 0 still records the returned fee."""
    shop = harness.a_shop(fee_bps=fee_bps)
    order = held_order(harness, shop, splits={SELLER: amount})
    emitted = only_event(released_now(harness, shop, order), "hold.released")
    assert (emitted.data["amount"], emitted.data["fee"]) == (0, amount)
    for times in (1, 2):
        charged_back(harness, order)
        clawed_back = harness.execute(
            "SELECT * FROM claims WHERE shop_id = :shop AND returned_at IS NULL", shop=shop
        )
        assert [(row.amount_minor, row.taken_minor, row.fee_minor) for row in clawed_back] == [(0, 0, amount)]
        assert _of_shop_and_seller(harness, shop, "recovered", "fees") == (amount, 0)
        assert owed_by(harness, shop) == 0
        credited_again(harness, order)
        assert _of_shop_and_seller(harness, shop, "recovered", "fees") == (0, amount)
        assert harness.value("SELECT count(*) FROM claims WHERE shop_id = :shop", shop=shop) == times
    assert harness.value("SELECT min(amount_minor) FROM postings WHERE shop_id = :shop", shop=shop) == amount


def _of_shop_and_seller(harness: Harness, shop: str, *accounts: str) -> tuple[int, ...]:
    whole = balance(harness.engine, shop)
    seller = balance(harness.engine, shop, SELLER)
    return tuple(whole.get(account, 0) + seller.get(account, 0) for account in accounts)


def test_new_bank_credit_after_a_chargeback_reverses_the_clawback(harness: Harness) -> None:
    """The seller earned the money, and the bank has confirmed the buyer's payment again."""
    shop = harness.a_shop(fee_bps=250)
    order, _ = hold_that_is(harness, shop, "released")
    before = balance(harness.engine, shop, SELLER)["available"]
    charged_back(harness, order)
    assert types(credited_again(harness, order)) == ["order.funded", "seller.debit_reversed"]
    whole = balance(harness.engine, shop)
    seller = balance(harness.engine, shop, SELLER)
    assert seller["available"] == before == 9_750
    assert whole.get("recovered", 0) + seller.get("recovered", 0) == 0
    assert whole.get("fees", 0) + seller["fees"] == 250


def test_reversed_clawback_first_pays_the_sellers_debt(harness: Harness) -> None:
    shop = harness.a_shop()
    platform = harness.platform(shop)
    seller = harness.a_seller(platform)
    order = harness.released_order(shop, splits={seller: 10_000})
    harness.seller_withdraws(platform.withdraws(seller, 8_000))
    charged_back(harness, order)
    credited_again(harness, order)
    assert owed_by(harness, shop, seller) == 0
    assert balance(harness.engine, shop, seller)["available"] == 2_000


def test_each_repeated_chargeback_is_clawed_back_once(harness: Harness) -> None:
    shop = harness.a_shop(fee_bps=100)
    order, _ = hold_that_is(harness, shop, "released")
    for _ in range(3):
        charged_back(harness, order)
        assert balance(harness.engine, shop, SELLER).get("available", 0) == 0
        credited_again(harness, order)
        assert balance(harness.engine, shop, SELLER)["available"] == 9_900
    assert harness.value("SELECT count(*) FROM claims WHERE shop_id = :shop", shop=shop) == 3


def test_repeated_settle_clawbacks_command_changes_nothing(harness: Harness) -> None:
    shop = harness.a_shop()
    order, _ = hold_that_is(harness, shop, "released")
    command = SettleClawbacks.model_validate({"payment_ids": (payment_id(harness, order),)})
    charged_back(harness, order)
    clawback_handlers.settle_clawbacks(harness.transactions, [command, command])
    assert harness.value("SELECT count(*) FROM claims WHERE shop_id = :shop", shop=shop) == 1
    credited_again(harness, order)
    clawback_handlers.settle_clawbacks(harness.transactions, [command])
    assert balance(harness.engine, shop, SELLER)["available"] == 10_000


def test_clawback_command_delivered_after_the_new_credit_does_nothing(harness: Harness) -> None:
    shop = harness.a_shop()
    order, _ = hold_that_is(harness, shop, "released")
    payment.receive_bank_events(harness.transactions, [bank_debited(debit_data(order))])
    payment.receive_bank_events(harness.transactions, [bank_credited(credit_data(order))])
    harness.run()
    assert harness.value("SELECT count(*) FROM claims WHERE shop_id = :shop", shop=shop) == 0


def test_overdue_scan_finds_clawbacks_whose_command_was_lost(harness: Harness) -> None:
    shop = harness.a_shop()
    order, _ = hold_that_is(harness, shop, "released")

    def swept(column: str) -> int:
        harness.execute(
            f"UPDATE payments SET {column} = {column} - interval '1 hour' WHERE order_id = :o",
            o=order["order_id"],
        )
        found = sweep(harness.transactions, grace_seconds=60, queue_depth=lambda _: 0)["unsettled_claims"]
        harness.run()
        return found

    payment.receive_bank_events(harness.transactions, [bank_debited(debit_data(order))])
    harness.commands.clear()
    assert swept("charged_back_at") == 1
    assert balance(harness.engine, shop, SELLER).get("available", 0) == 0
    payment.receive_bank_events(harness.transactions, [bank_credited(credit_data(order))])
    harness.commands.clear()
    assert swept("funded_at") == 1
    assert balance(harness.engine, shop, SELLER)["available"] == 10_000
    assert swept("funded_at") == 0


def test_overdue_scan_finds_lost_clawbacks_of_any_age_in_small_batches(harness, monkeypatch):
    monkeypatch.setattr("workers.relay.store.OLD_ROWS_PER_SCAN", 1)
    shop = harness.a_shop()
    orders = [hold_that_is(harness, shop, "released")[0] for _ in range(5)]

    def scans_after_losing(event):
        for years, order in enumerate(orders, 1):
            payment.receive_bank_events(harness.transactions, [event(order)])
            harness.execute(
                "UPDATE bank_debits SET received_at = now() - :n * interval '1 year'"
                " WHERE bank_reference = :r",
                n=years,
                r=order["bank_reference"],
            )
        harness.commands.clear()
        for _ in range(3):
            sweep(harness.transactions, grace_seconds=0, queue_depth=lambda _: 0)
            harness.run()
            yield balance(harness.engine, shop, SELLER).get("available", 0)

    assert [*scans_after_losing(lambda order: bank_debited(debit_data(order)))] == [30_000, 10_000, 0]
    assert [*scans_after_losing(lambda order: bank_credited(credit_data(order)))] == [20_000, 40_000, 50_000]


def test_refund_requested_after_a_chargeback_waits_for_the_new_credit(harness: Harness) -> None:
    shop = harness.a_shop()
    order = held_order(harness, shop)
    charged_back(harness, order)
    emitted = harness.send_buyer_requests(refund_requested(shop, order, {SELLER: 10_000}))
    assert types(emitted) == ["hold.refunded", "refund.accepted"]
    assert only_event(credited_again(harness, order), "refund.settled").data["order_id"] == order["order_id"]


@pytest.mark.parametrize("state", ["released", "refunded"])
def test_release_timer_after_chargeback_leaves_a_released_or_refunded_hold_unchanged(
    harness: Harness, state: str
) -> None:
    shop = harness.a_shop()
    order, _ = hold_that_is(harness, shop, state)
    charged_back(harness, order)
    harness.emitted.clear()
    make_due(harness, shop, order)
    harness.release(harness.value("SELECT hold_id FROM holds WHERE order_id = :o", o=order["order_id"]))
    assert harness.emitted == []
    assert state_of(harness, order) == state


@pytest.mark.parametrize("state", ["held", "frozen", "released", "refunded"])
def test_late_credit_does_not_change_a_holds_state(harness: Harness, state: str) -> None:
    """
    Under the `announced` funding policy, a hold may be released before the bank's credit arrives.
    The credit then only marks the order as funded.
    """
    shop = harness.a_shop(funding="announced")
    order, _ = hold_that_is(harness, shop, state, funded=False)
    emitted = harness.send_bank_events(bank_credited(credit_data(order)))
    assert types(emitted) == ["order.funded", *(["refund.settled"] if state == "refunded" else [])]
    assert state_of(harness, order) == state
