"""A batch does not pay a seller whose request for a reset is undecided, whatever a thief does next."""

import pytest

from tests.integration.workers.payout.verification.verification_support import run
from tests.integration.workers.payout.withdrawals.test_batch_approval import Shop
from tests.integration.workers.payout.withdrawals.withdrawal_support import NEW_PASSWORD
from tests.workflow_support.events import PASSWORD
from workers.payout.passwords.commands import ResetPassword
from workers.payout.withdrawals.commands import ApproveWithdrawal


@pytest.fixture
def shop(harness, platform):
    return Shop(harness, platform)


def ask(shop, seller, *, days_ago=0):
    shop.send(request := shop.platform.requests_reset(seller))
    shop.harness.execute(
        "UPDATE reset_requests SET requested_at = requested_at - make_interval(days => :days)"
        " WHERE event_id = :event",
        days=days_ago,
        event=request.envelope.id,
    )


def decline(shop, seller):
    run(shop.harness, ResetPassword(shop=shop.id, seller=seller, cancel=True, why="x"))


def change_password(shop, seller):
    shop.send(shop.platform.changes_password(seller, old=PASSWORD, new=NEW_PASSWORD))


def test_a_request_counts_for_30_days_unless_it_is_declined(shop):
    sellers = {days: shop.seller() for days in (0, 29, 31)}
    for days, seller in sellers.items():
        ask(shop, seller, days_ago=days)
    ask(shop, declined := shop.seller())
    decline(shop, declined)
    names = {days: shop.withdraw(seller, 2_000 + days) for days, seller in sellers.items()}
    shop.withdraw(declined, 3_000)
    assert shop.left_out() == {names[0]: ["reset_requested"], names[29]: ["reset_requested"]}
    assert shop.paid() == [2_031, 3_000]


def test_neither_a_second_password_change_nor_a_declined_request_of_the_thief_hides_the_owners(shop):
    change_password(shop, seller := shop.seller())
    ask(shop, seller)
    shop.send(shop.platform.changes_password(seller, old=NEW_PASSWORD, new="the thief's second one"))
    name = shop.withdraw(seller, password="the thief's second one")
    assert shop.left_out() == {name: ["reset_requested"]}
    ask(shop, seller)
    decline(shop, seller)
    assert (shop.left_out(), shop.paid()) == ({name: ["reset_requested"]}, [])


def test_a_proposed_reset_counts_without_a_request_until_it_is_cancelled(shop):
    enrolment = shop.platform.enrols(seller := shop.seller(), password="the owner's password")
    shop.harness.send_seller_requests(enrolment)
    run(shop.harness, ResetPassword(shop=shop.id, seller=seller, event=enrolment.envelope.id, why="x"))
    change_password(shop, seller)
    name = shop.withdraw(seller, password=NEW_PASSWORD)
    assert (shop.left_out(), shop.paid()) == ({name: ["reset_requested"]}, [])
    decline(shop, seller)
    assert (shop.left_out(), shop.paid()) == ({}, [6_000])


def test_a_request_stops_nothing_else(shop):
    ask(shop, seller := shop.seller())
    shop.harness.seller_withdraws(shop.platform.withdraws(seller, 500))
    shop.review(ApproveWithdrawal, shop.withdraw(seller, 2_000), "ada", "ben")
    assert shop.paid() == [500, 2_000]


def test_a_reset_that_operators_approve_ends_the_request_and_is_mentioned(shop):
    ask(shop, seller := shop.seller())
    shop.harness.send_seller_requests(enrolment := shop.platform.enrols(seller, password=NEW_PASSWORD))
    reset = ResetPassword(shop=shop.id, seller=seller, event=enrolment.envelope.id, why="x")
    for operator in ("ada", "ben"):
        run(shop.harness, reset, operator=operator)
    shop.send(shop.platform.sets_password(seller, NEW_PASSWORD))
    shop.withdraw(seller, password=NEW_PASSWORD)
    assert f"recently reset the password of {seller}" in shop.batch().warning
    assert shop.paid() == [6_000]
