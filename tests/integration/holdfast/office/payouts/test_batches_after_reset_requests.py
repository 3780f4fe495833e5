"""A batch does not pay a seller whose request for a reset is undecided, whatever a thief does next."""

from dataclasses import replace

import pytest

from accounting.errors import CommandFailed
from holdfast.office.payouts.commands import ApproveWithdrawal
from holdfast.office.sellers.password_commands import ResetPassword
from tests.integration.holdfast.office.payouts.batch_support import Shop
from tests.integration.workers.payout.identity.verification.verification_support import run
from tests.integration.workers.payout.withdrawals.withdrawal_support import NEW_PASSWORD
from tests.workflow_support.events import PASSWORD
from workers.payout.identity.passwords import decisions


@pytest.fixture
def shop(harness, platform):
    return Shop(harness, platform)


def request_reset(shop, seller, *, days_ago=0):
    shop.send(request := shop.platform.requests_reset(seller))
    shop.harness.execute(
        "UPDATE reset_requests SET requested_at = requested_at - make_interval(days => :days)"
        " WHERE event_id = :event",
        days=days_ago,
        event=request.envelope.id,
    )
    return request.envelope.id


def request_reset_refused(shop, seller):
    answers = shop.harness.send_seller_requests(request := shop.platform.requests_reset(seller))
    assert "seller.rejected" in {answer.type for answer in answers}
    return request.envelope.id


def decline(shop, seller, event=None):
    return run(shop.harness, ResetPassword(shop=shop.id, seller=seller, event=event, cancel=True, why="x"))


def approve_reset(shop, seller, event, *operators):
    reset = ResetPassword(shop=shop.id, seller=seller, event=event, identity_check="a call", why="x")
    for operator in operators:
        run(shop.harness, reset, operator=operator)


def enrol_refused(shop, seller):
    shop.harness.send_seller_requests(enrolment := shop.platform.enrols(seller, password="the owner's own"))
    return enrolment.envelope.id


def stored(shop):
    query = "SELECT event_id FROM reset_requests WHERE shop_id = :shop ORDER BY requested_at"
    return [event for (event,) in shop.harness.execute(query, shop=shop.id)]


def change_password(shop, seller):
    shop.send(shop.platform.changes_password(seller, old=PASSWORD, new=NEW_PASSWORD))


def test_reset_request_excludes_the_seller_for_30_days_unless_declined(shop):
    sellers = {days: shop.seller() for days in (0, 29, 31)}
    for days, seller in sellers.items():
        request_reset(shop, seller, days_ago=days)
    request_reset(shop, declined := shop.seller())
    decline(shop, declined)
    names = {days: shop.withdraw(seller, 2_000 + days) for days, seller in sellers.items()}
    shop.withdraw(declined, 3_000)
    assert shop.left_out() == {names[0]: ["reset_requested"], names[29]: ["reset_requested"]}
    assert shop.paid() == [2_031, 3_000]


def test_owners_reset_request_excludes_the_seller_despite_a_thiefs_password_change(shop):
    change_password(shop, seller := shop.seller())
    request_reset(shop, seller)
    shop.send(shop.platform.changes_password(seller, old=NEW_PASSWORD, new="the thief's second one"))
    name = shop.withdraw(seller, password="the thief's second one")
    assert shop.left_out() == {name: ["reset_requested"]}
    request_reset(shop, seller)
    decline(shop, seller)
    assert shop.left_out() == {name: ["reset_requested"]}
    assert shop.paid() == []


def test_proposed_reset_without_a_request_excludes_the_seller_until_cancelled(shop):
    enrolment = shop.platform.enrols(seller := shop.seller(), password="the owner's password")
    shop.harness.send_seller_requests(enrolment)
    run(shop.harness, ResetPassword(shop=shop.id, seller=seller, event=enrolment.envelope.id, why="x"))
    change_password(shop, seller)
    name = shop.withdraw(seller, password=NEW_PASSWORD)
    assert shop.left_out() == {name: ["reset_requested"]}
    assert shop.paid() == []
    decline(shop, seller)
    assert shop.left_out() == {name: ["reset_requested"]}
    assert shop.paid() == []
    decline(shop, seller, enrolment.envelope.id)
    assert shop.left_out() == {}
    assert shop.paid() == [6_000]


@pytest.mark.parametrize("cause", ["an_open_request", "the_sellers_limit", "the_shops_limit"])
def test_reset_request_refused_by_a_limit_still_excludes_the_seller(shop, monkeypatch, cause):
    """A thief can use up the limits so that the owner's request is refused."""
    seller = shop.seller()
    if cause == "an_open_request":
        request_reset(shop, seller)
    elif cause == "the_sellers_limit":
        for _ in range(decisions.SELLER_REQUESTS.count):
            request_reset(shop, seller)
            decline(shop, seller)
    else:
        monkeypatch.setattr(decisions, "SHOP_REQUESTS", replace(decisions.SHOP_REQUESTS, count=1))
        request_reset(shop, shop.seller())
    owners = request_reset_refused(shop, seller)
    assert owners in decline(shop, seller).text
    name = shop.withdraw(seller)
    assert shop.left_out() == {name: ["reset_requested"]}
    assert shop.paid() == []
    decline(shop, seller, owners)
    assert shop.left_out() == {}
    assert shop.paid() == [6_000]


def test_one_refused_reset_request_a_day_is_stored_without_counting_toward_limits(shop):
    first = request_reset(shop, seller := shop.seller())
    refused = [request_reset_refused(shop, seller) for _ in range(3)]
    request_reset_refused(shop, "nobody")
    assert stored(shop) == [first, refused[0]]
    decline(shop, seller, refused[0])
    after_the_decision = request_reset_refused(shop, seller)
    shop.harness.execute(
        "UPDATE reset_requests SET requested_at = requested_at - interval '25 hours',"
        " ended_at = ended_at - interval '25 hours' WHERE shop_id = :shop",
        shop=shop.id,
    )
    next_day = request_reset_refused(shop, seller)
    assert stored(shop) == [first, refused[0], after_the_decision, next_day]
    decline(shop, seller)
    request_reset(shop, seller)


def test_refused_reset_request_stops_excluding_the_seller_after_a_completed_reset(shop):
    honest = shop.seller()
    robbed = shop.seller()
    for seller in (honest, robbed):
        event = request_reset(shop, seller)
        request_reset_refused(shop, seller)
        approve_reset(shop, seller, event, "ada", "ben")
    shop.send(shop.platform.sets_password(honest, NEW_PASSWORD))
    decline(shop, robbed)
    names = [shop.withdraw(honest, password=NEW_PASSWORD), shop.withdraw(robbed)]
    assert shop.left_out() == {names[0]: ["new_after_reset"], names[1]: ["reset_requested"]}


@pytest.mark.parametrize(("owner_asks", "is_changed"), [(request_reset, True), (enrol_refused, False)])
def test_declining_a_thiefs_request_keeps_a_seller_with_a_proposed_reset_excluded(
    shop, owner_asks, is_changed
):
    owners = owner_asks(shop, seller := shop.seller())
    approve_reset(shop, seller, owners, "ada")
    if is_changed:
        change_password(shop, seller)
    request_reset(shop, seller)
    for _ in range(2):
        decline(shop, seller)
    with pytest.raises(CommandFailed):
        approve_reset(shop, seller, owners, "ben")
    name = shop.withdraw(seller, password=NEW_PASSWORD if is_changed else PASSWORD)
    assert shop.left_out() == {name: ["reset_requested"]}
    assert shop.paid() == []
    decline(shop, seller, owners)
    assert shop.left_out() == {}
    assert shop.paid() == [6_000]


def test_declining_a_thiefs_request_keeps_a_seller_with_an_approved_reset_excluded(shop):
    owners = request_reset(shop, seller := shop.seller())
    approve_reset(shop, seller, owners, "ada", "ben")
    request_reset(shop, seller)
    assert owners in decline(shop, seller).text
    name = shop.withdraw(seller)
    assert shop.left_out() == {name: ["reset_requested"]}
    assert shop.paid() == []
    decline(shop, seller, owners)
    assert shop.left_out() == {}
    assert shop.paid() == [6_000]


def test_expired_or_superseded_request_is_declined_by_its_event_id(shop):
    remembers = shop.seller()
    waits = shop.seller()
    events = {remembers: request_reset(shop, remembers), waits: request_reset(shop, waits, days_ago=8)}
    change_password(shop, remembers)
    shop.withdraw(remembers, 2_000, password=NEW_PASSWORD)
    name = shop.withdraw(waits, 3_000)
    with pytest.raises(CommandFailed, match="not an undecided request of this seller"):
        decline(shop, remembers, events[waits])
    decline(shop, remembers, events[remembers])
    assert shop.left_out() == {name: ["reset_requested"]}
    assert shop.paid() == [2_000]
    decline(shop, waits, events[waits])
    assert shop.left_out() == {}
    assert shop.paid() == [2_000, 3_000]


def test_reset_request_stops_neither_small_nor_individually_approved_withdrawals(shop):
    request_reset(shop, seller := shop.seller())
    shop.harness.seller_withdraws(shop.platform.withdraws(seller, 500))
    shop.review(ApproveWithdrawal, shop.withdraw(seller, 2_000), "ada", "ben")
    assert shop.paid() == [500, 2_000]


def test_batch_pays_after_an_approved_reset_and_warns_about_it(shop):
    request_reset(shop, seller := shop.seller())
    shop.harness.send_seller_requests(enrolment := shop.platform.enrols(seller, password=NEW_PASSWORD))
    reset = ResetPassword(shop=shop.id, seller=seller, event=enrolment.envelope.id, why="x")
    for operator in ("ada", "ben"):
        run(shop.harness, reset, operator=operator)
    shop.send(shop.platform.sets_password(seller, NEW_PASSWORD))
    reviewed = shop.withdraw(seller, 2_000, password=NEW_PASSWORD)
    shop.review(ApproveWithdrawal, reviewed, "ada", "ben")
    shop.withdraw(seller, password=NEW_PASSWORD)
    assert f"recently reset the password of {seller}" in shop.batch().warning
    assert shop.paid() == [2_000, 6_000]
