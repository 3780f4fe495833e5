"""`withdrawal.requested` needs the right password and enough money, and is decided once."""

from typing import Any

import pytest

from tests.integration.workers.payout.withdrawals.withdrawal_support import (
    drain,
    failures,
    rejected,
    withdrawal_answers,
)
from tests.workflow_support.books import balance
from tests.workflow_support.events import (
    WRONG_PASSWORD,
    SellersPlatform,
    bank_credited,
    credit_data,
    fresh,
    order_data,
    order_paid,
)
from tests.workflow_support.harness import Harness
from tests.workflow_support.races import side_by_side

ACCEPTED = [("withdrawal.accepted", None)]


def test_the_right_password_reserves_the_money(harness: Harness, platform: SellersPlatform) -> None:
    seller = harness.a_seller(platform, available=10_000)
    event = platform.withdraws(seller, 4_000)
    emitted = harness.seller_withdraws(event)
    assert [e.type for e in emitted] == ["withdrawal.accepted", "payout.submitted"]
    assert emitted[0].data["event_id"] == event.envelope.id
    assert (emitted[0].data["amount"], emitted[0].data["currency"]) == (4_000, "CNY")
    assert balance(harness.engine, platform.shop, seller) == {
        "available": 6_000,
        "in_payout": 4_000,
        "received": -10_000,
    }


def test_wrong_password_rejects_the_withdrawal_id_permanently(
    harness: Harness, platform: SellersPlatform
) -> None:
    seller = harness.a_seller(platform, available=10_000)
    withdrawal_id = fresh("w")
    wrong = platform.withdraws(seller, 4_000, password=WRONG_PASSWORD, withdrawal_id=withdrawal_id)
    first = harness.seller_withdraws(wrong)
    assert withdrawal_answers(first) == rejected("wrong_password")
    right = platform.withdraws(seller, 4_000, withdrawal_id=withdrawal_id)
    assert harness.seller_withdraws(right)[:1] == first, "a mistyped password needs a new withdrawal_id"
    assert balance(harness.engine, platform.shop, seller)["available"] == 10_000
    assert withdrawal_answers(harness.seller_withdraws(platform.withdraws(seller, 4_000))) == ACCEPTED


def test_whole_available_balance_can_be_withdrawn_and_no_more(
    harness: Harness, platform: SellersPlatform
) -> None:
    seller = harness.a_seller(platform, available=10_000)
    assert withdrawal_answers(harness.seller_withdraws(platform.withdraws(seller, 10_001))) == rejected(
        "insufficient_funds"
    )
    assert withdrawal_answers(harness.seller_withdraws(platform.withdraws(seller, 10_000))) == ACCEPTED
    assert withdrawal_answers(harness.seller_withdraws(platform.withdraws(seller, 1))) == rejected(
        "insufficient_funds"
    )


def test_money_that_is_held_is_not_withdrawable(harness: Harness, platform: SellersPlatform) -> None:
    seller = harness.a_seller(platform, available=500)
    harness.send_orders(order_paid(platform.shop, order_data(splits={seller: 500})))
    assert withdrawal_answers(harness.seller_withdraws(platform.withdraws(seller, 501))) == rejected(
        "insufficient_funds"
    )


def test_balance_in_another_currency_is_not_withdrawable(harness: Harness, platform: SellersPlatform) -> None:
    seller = harness.a_seller(platform, available=10_000)
    event = platform.withdraws(seller, 1, currency="EUR")
    assert withdrawal_answers(harness.seller_withdraws(event)) == rejected("insufficient_funds")


def test_unknown_sellers_and_destinations_are_refused_without_a_password_check(
    harness: Harness, platform: SellersPlatform
) -> None:
    seller = harness.a_seller(platform, available=10_000)
    nobody = platform.withdraws("nobody", 1)
    nowhere = platform.withdraws(seller, 1, destination_id="nowhere", password=WRONG_PASSWORD)
    assert withdrawal_answers(harness.seller_withdraws(nobody)) == rejected("unknown_seller")
    assert withdrawal_answers(harness.seller_withdraws(nowhere)) == rejected("unknown_destination")
    assert failures(harness, platform, seller) == 0


def test_withdrawal_whose_encrypted_part_differs_is_refused_with_the_differing_fields_name(
    harness: Harness, platform: SellersPlatform
) -> None:
    """A password encrypted for one request is valid for no other."""
    seller = harness.a_seller(platform, available=10_000)
    others: list[dict[str, Any]] = [
        {"amount": 1},
        {"currency": "EUR"},
        {"destination_id": "d-2"},
        {"withdrawal_id": "w-other"},
        {"seller_id": "s-other"},
        {"shop_id": "other"},
        {"event_id": "e-other"},
    ]
    for other in others:
        [emitted] = harness.seller_withdraws(platform.withdraws(seller, 4_000, sealed=other))
        assert emitted.data["reason"] == "invalid_data"
        assert f"sealed.{next(iter(other))}" in emitted.data["detail"]
    assert balance(harness.engine, platform.shop, seller)["available"] == 10_000
    assert failures(harness, platform, seller) == 0


def test_undecryptable_request_is_refused(harness: Harness, platform: SellersPlatform) -> None:
    seller = harness.a_seller(platform, available=10_000)
    emitted = harness.seller_withdraws(platform.withdraws(seller, 1, sealed="not.a.token"))
    assert withdrawal_answers(emitted) == rejected("invalid_data")


def test_suspended_shops_withdrawal_is_rejected(harness: Harness, platform: SellersPlatform) -> None:
    seller = harness.a_seller(platform, available=10_000)
    harness.execute("UPDATE shops SET state = 'suspended' WHERE shop_id = :shop", shop=platform.shop)
    assert withdrawal_answers(harness.seller_withdraws(platform.withdraws(seller, 1))) == rejected(
        "shop_suspended"
    )


def test_repeated_request_gets_the_first_answer_and_reserves_once(
    harness: Harness, platform: SellersPlatform
) -> None:
    seller = harness.a_seller(platform, available=10_000)
    event = platform.withdraws(seller, 4_000)
    first = harness.seller_withdraws(event)[:1]
    assert harness.seller_withdraws(event) == first
    other_event = platform.withdraws(seller, 4_000, withdrawal_id=first[0].data["withdrawal_id"])
    emitted = harness.seller_withdraws(other_event)
    assert emitted[:1] == first, "sealed anew, it is the same request"
    assert emitted[1].data["asked_again_by"] == other_event.envelope.id
    assert balance(harness.engine, platform.shop, seller)["in_payout"] == 4_000


def test_other_content_under_a_known_withdrawal_id_is_refused(
    harness: Harness, platform: SellersPlatform
) -> None:
    seller = harness.a_seller(platform, available=10_000)
    withdrawal_id = fresh("w")
    harness.seller_withdraws(platform.withdraws(seller, 4_000, withdrawal_id=withdrawal_id))
    other = platform.withdraws(seller, 5_000, withdrawal_id=withdrawal_id)
    emitted = harness.seller_withdraws(other)
    assert withdrawal_answers(emitted) == rejected("conflicting_duplicate")
    assert emitted[0].data["event_id"] == other.envelope.id
    assert (
        emitted[0].data["detail"]
        == f"withdrawal_id {withdrawal_id} was already received with different amount"
    )
    assert harness.seller_withdraws(other) == emitted
    assert balance(harness.engine, platform.shop, seller)["in_payout"] == 4_000


def test_duplicates_in_one_batch_reserve_once(harness: Harness, platform: SellersPlatform) -> None:
    seller = harness.a_seller(platform, available=10_000)
    event = platform.withdraws(seller, 4_000)
    emitted = harness.seller_withdraws(event, event)
    assert withdrawal_answers(emitted) == ACCEPTED
    assert balance(harness.engine, platform.shop, seller)["in_payout"] == 4_000


def test_rejections_in_a_batch_do_not_affect_its_other_withdrawals(
    harness: Harness, platform: SellersPlatform
) -> None:
    sellers = [harness.a_seller(platform, available=100) for _ in range(4)]
    emitted = harness.seller_withdraws(
        platform.withdraws(sellers[0], 100),
        platform.withdraws(sellers[1], 100, password=WRONG_PASSWORD),
        platform.withdraws(sellers[2], 101),
        platform.withdraws(sellers[3], 100),
    )
    by_seller = {
        e.data["seller_id"]: e.data.get("reason") for e in emitted if e.type.startswith("withdrawal.")
    }
    assert [by_seller[seller] for seller in sellers] == [None, "wrong_password", "insufficient_funds", None]


def test_only_one_of_two_concurrent_full_balance_withdrawals_is_accepted(
    harness: Harness, platform: SellersPlatform
) -> None:
    seller = harness.a_seller(platform, available=10_000)
    events = [platform.withdraws(seller, 10_000) for _ in range(2)]
    side_by_side(*[lambda event=event: harness.seller_withdraws(event) for event in events])
    drain(harness)
    assert sorted(withdrawal_answers(harness.emitted)) == ACCEPTED + rejected("insufficient_funds")
    assert balance(harness.engine, platform.shop, seller) == {"in_payout": 10_000, "received": -10_000}


def test_only_one_of_two_batched_full_balance_withdrawals_is_accepted(
    harness: Harness, platform: SellersPlatform
) -> None:
    seller = harness.a_seller(platform, available=10_000)
    emitted = harness.seller_withdraws(*[platform.withdraws(seller, 10_000) for _ in range(2)])
    assert sorted(withdrawal_answers(emitted)) == ACCEPTED + rejected("insufficient_funds")


def test_the_database_itself_refuses_a_negative_withdrawable_balance(
    harness: Harness, platform: SellersPlatform
) -> None:
    seller = harness.a_seller(platform, available=10_000)
    with pytest.raises(Exception, match="available_balances_not_negative_check"):
        harness.execute(
            "UPDATE available_balances SET available_minor = available_minor - 10001 WHERE seller_id = :s",
            s=seller,
        )


def test_withdrawal_concurrent_with_a_release_loses_no_balance_update(
    harness: Harness, platform: SellersPlatform
) -> None:
    seller = harness.a_seller(platform, available=250)
    for _ in range(5):
        order = order_data(splits={seller: 100})
        harness.send_orders(order_paid(platform.shop, order))
        harness.send_bank_events(bank_credited(credit_data(order)))
        harness.pass_protection(platform.shop, order["order_id"])
        timers = [row for row in harness.delayed if row.command == "release_hold"]
        harness.delayed.clear()
        side_by_side(
            lambda timers=timers: harness.handle(*timers),
            lambda: harness.seller_withdraws(platform.withdraws(seller, 50)),
        )
        harness.run()
    left = balance(harness.engine, platform.shop, seller)
    assert (left["available"], left["in_payout"]) == (500, 250)
