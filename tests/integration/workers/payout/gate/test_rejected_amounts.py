"""How a rejection affects other payouts to the same account, checked in the connector's payment files."""

import pytest

from holdfast.office.payouts.commands import ApproveWithdrawal, RejectWithdrawal
from holdfast.office.sellers.commands import FreezeSeller, UnfreezeSeller
from tests.workflow_support.schedules import a_run, allow_schedules

PAID = 5_00
SMALL = 7_00
APPROVED = 20_00
TOO_MUCH = 40_00


@pytest.fixture(autouse=True)
def _with_a_limit_of_ten_and_an_approved_payout_at_the_connector(market):
    market.harness.execute(
        "INSERT INTO withdrawal_limits (shop_id, scope, seller_id, currency, per_withdrawal_minor)"
        " VALUES (:shop, 'seller', :seller, 'EUR', 1000)",
        shop=market.shop,
        seller=market.seller,
    )
    market.withdraw(PAID)
    assert market.run_all() == {PAID}
    market.withdraw(APPROVED)
    market.by_two(market.review(ApproveWithdrawal, APPROVED))
    market.withdraw(TOO_MUCH)
    market.submit()


def test_amount_only_rejection_stops_no_other_withdrawal(market):
    result = market.by_two(market.review(RejectWithdrawal, TOO_MUCH, amount_only=True))
    market.withdraw(SMALL)
    assert result.data["stopped"] == []
    assert market.run_all() == {PAID, APPROVED, SMALL}
    assert market.money()["available"] == 90_00 - PAID - APPROVED - SMALL
    assert market.violations() == []


def test_full_rejection_lists_the_other_payouts_that_it_stopped(market):
    market.run(FreezeSeller(**market.seller_options, reason="legal"))
    market.withdraw(SMALL)
    result = market.by_two(market.review(RejectWithdrawal, TOO_MUCH))
    ids = {amount: [transfer.end_to_end_id] for amount, transfer in market.open_transfers().items()}
    assert (result.data["stopped"], result.data["may_be_at_bank"]) == (ids[APPROVED], ids[PAID])
    assert result.data["sent_to_review"] == [f"w-{SMALL}"]
    assert f"sent to review: withdrawal {market.shop}/w-{SMALL}, 7.00 EUR" in result.text
    market.run(UnfreezeSeller(**market.seller_options))
    assert market.run_all() == {PAID}


@pytest.mark.parametrize("amount_only", [False, True])
def test_operators_who_disagree_on_amount_only_do_not_complete_the_rejection(market, amount_only):
    market.run(market.review(RejectWithdrawal, TOO_MUCH, amount_only=not amount_only), "ada")
    second = market.review(RejectWithdrawal, TOO_MUCH, amount_only=amount_only)
    assert [market.run(second, name).data["state"] for name in ("ben", "ada")] == ["proposed", "rejected"]
    assert (APPROVED in market.run_all()) == amount_only


def test_amount_only_rejection_does_not_lift_an_earlier_account_refusal(market):
    market.by_two(market.review(RejectWithdrawal, TOO_MUCH))
    market.withdraw(SMALL)
    market.by_two(market.review(RejectWithdrawal, SMALL, amount_only=True))
    market.withdraw(SMALL + 1)
    assert market.run_all() == {PAID}


@pytest.mark.parametrize(("amount_only", "ended"), [(False, "sch-1"), (True, None)])
def test_rejecting_a_payout_ends_its_schedule_unless_only_the_amount_is_rejected(
    harness, market, amount_only, ended
):
    allow_schedules(harness, market.shop)
    harness.send_seller_requests(market.platform.sets_schedule(market.seller, currency="EUR"))
    harness.seller_withdraws(run := a_run(market.shop, market.seller, 15_00, currency="EUR"))
    options = {"withdrawal": run.data.withdrawal_id, "amount_only": amount_only}
    assert (
        market.by_two(RejectWithdrawal(shop=market.shop, why="x", **options)).data["ended_schedule"] == ended
    )
    assert any(event.type == "seller.schedule_ended" for event in harness.emitted) != amount_only
