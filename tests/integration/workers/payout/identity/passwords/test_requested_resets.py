"""A seller requests a password reset. So can a thief with the seller's login at the shop."""

import pytest

from accounting.errors import CommandFailed
from holdfast.office.payouts.commands import ApproveWithdrawal
from holdfast.office.sellers.password_commands import ResetPassword
from holdfast.office.sellers.todo import PASSWORD_RESETS
from holdfast.office.todo_list import Overdue, find_cases
from tests.integration.holdfast.sellers.market import SECOND_ACCOUNT, Bank, Market
from tests.workflow_support.banks import REJECTED
from tests.workflow_support.commands import execute
from tests.workflow_support.events import PASSWORD, WRONG_PASSWORD, fresh
from tests.workflow_support.schedules import a_run
from workers.payout.identity.passwords import decisions

NEW = "an entirely new one"
CHECK = "video call, ticket 7"
PENDING = ("seller.reset_pending", None)
TOO_MANY = ("seller.rejected", "too_many")
THIEF = {"type": "iban", "iban": "GB82WEST12345698765432", "holder_name": "Ada Seller"}


@pytest.fixture
def market(make_harness):
    market = Market(make_harness(Bank()))
    market.sell(market.enrol("ada"), 100_000)
    return market


def answer(market, event):
    first = market.harness.send_seller_requests(event)
    [found] = [answer for answer in first if answer.data.get("event_id") == event.envelope.id]
    return found.type, found.data.get("reason")


def ask(market, seller="ada"):
    return answer(market, market.platform.requests_reset(seller))


def to_do(market):
    with market.harness.engine.connect() as connection:
        cases = find_cases(connection, PASSWORD_RESETS, Overdue(1, 1), None).items
    return [case.target for case in cases if case.shop == market.shop]


def decide(market, by, seller="ada", **options):
    command = ResetPassword(shop=market.shop, seller=seller, why="asked", **options)
    return execute(market.harness, command, operator=by)


def reset(market):
    assert ask(market) == PENDING
    [case] = to_do(market)
    decide(market, "ben", event=case["event"], identity_check=CHECK)
    decide(market, "cy", event=case["event"])
    assert answer(market, market.platform.sets_password("ada", NEW)) == ("seller.accepted", None)


def withdraw(market, destination_id="d-1", password=NEW):
    """Return the withdrawal's id, and why it waits or was rejected."""
    request = market.platform.withdraws(
        "ada", 100, currency="EUR", destination_id=destination_id, password=password
    )
    first = market.harness.seller_withdraws(request)[0]
    return first.data["withdrawal_id"], first.data.get("reason")


def test_repeated_reset_request_changes_nothing_and_creates_one_to_do(market):
    request = market.platform.requests_reset("ada")
    assert [answer(market, request), ask(market)] == [PENDING, TOO_MANY]
    market.harness.send_seller_requests(request)
    assert to_do(market) == [{"shop": market.shop, "seller": "ada", "event": request.envelope.id}]
    assert answer(market, market.platform.sets_password("ada", NEW)) == ("seller.rejected", "invalid_data")
    assert market.harness.value("SELECT failed_attempts FROM sellers WHERE shop_id = :s", s=market.shop) == 0
    assert withdraw(market, password=PASSWORD)[1] is None
    assert ask(market, "nobody") == ("seller.rejected", "unknown_seller")
    market.harness.send_seller_requests(market.platform.changes_password("ada", old=PASSWORD, new=NEW))
    assert to_do(market) == []


def test_reset_requests_are_limited_per_seller_and_per_shop(market, monkeypatch):
    for _ in range(decisions.SELLER_REQUESTS.count):
        assert ask(market) == PENDING
        decide(market, "ben", cancel=True)
    assert ask(market) == TOO_MANY
    assert to_do(market) == []
    monkeypatch.setattr(decisions, "SHOP_REQUESTS", decisions.RequestLimit(4, decisions.SHOP_REQUESTS.period))
    assert [ask(market, market.enrol(name)) for name in ("bo", "cleo")] == [PENDING, TOO_MANY]
    other = Market(market.harness)
    assert ask(other, other.enrol("ada")) == PENDING
    market.harness.execute("UPDATE reset_requests SET requested_at = requested_at - interval '8 days'")
    assert to_do(market) == []
    assert ask(market, "bo") == PENDING
    assert ask(market) == TOO_MANY


def test_operators_need_the_identity_check_and_the_sellers_own_open_request(market):
    ask(market)
    [case] = to_do(market)
    from_the_page = market.platform.enrols("ada", password=WRONG_PASSWORD, event_id=fresh("page"))
    answer(market, from_the_page)
    for event in (case["event"], from_the_page.envelope.id):
        with pytest.raises(CommandFailed, match="--identity-check"):
            decide(market, "ben", event=event)
    market.enrol("bo")
    with pytest.raises(CommandFailed):
        decide(market, "ben", "bo", event=case["event"], identity_check=CHECK)
    decide(market, "ben", cancel=True)
    with pytest.raises(CommandFailed, match="open request"):
        decide(market, "ben", event=case["event"], identity_check=CHECK)


def test_a_reset_is_recorded_with_its_identity_check_and_sets_one_password(market):
    reset(market)
    recorded = "SELECT details ->> 'identity_check' FROM operator_actions WHERE subject = :s"
    assert [row for (row,) in market.harness.execute(recorded, s=f"{market.shop}/ada")] == [CHECK, CHECK]
    assert answer(market, market.platform.sets_password("ada", WRONG_PASSWORD))[1] == "invalid_data"
    assert withdraw(market, password=PASSWORD)[1] == "wrong_password"
    assert to_do(market) == []


def test_reset_without_an_identity_check_sends_a_new_account_to_review(market):
    rejected = market.platform.enrols("ada", password=NEW, destination_id="guess", destination=THIEF)
    assert answer(market, rejected) == ("seller.rejected", "wrong_password")
    for by in ("ben", "cy"):
        decide(market, by, event=rejected.envelope.id)
    market.enrol("ada", password=NEW, destination_id="thief", destination=THIEF)
    assert withdraw(market, "thief")[1] == "under_review"


def test_after_a_reset_only_paid_or_approved_accounts_skip_review(market):
    market.withdraw("ada", 100)
    market.enrol("ada", destination_id="unpaid", destination=SECOND_ACCOUNT)
    reset(market)
    market.enrol("ada", password=NEW, destination_id="thief", destination=THIEF)
    reasons = {seller_id: withdraw(market, seller_id) for seller_id in ("d-1", "unpaid", "thief")}
    assert [why for _, why in reasons.values()] == ["cooling_off", "under_review", "under_review"]
    approval = ApproveWithdrawal(shop=market.shop, withdrawal=reasons["unpaid"][0], why="confirmed")
    for by in ("ben", "cy"):
        execute(market.harness, approval, operator=by)
    assert [withdraw(market, seller_id)[1] for seller_id in ("unpaid", "thief")] == [
        "cooling_off",
        "under_review",
    ]

    market.harness.execute("UPDATE shops SET scheduled_payouts = true WHERE shop_id = :s", s=market.shop)
    schedule = market.platform.sets_schedule("ada", password=NEW, destination_id="thief", currency="EUR")
    assert answer(market, schedule) == ("seller.accepted", None)
    due = market.harness.value("SELECT next_due FROM payout_schedules WHERE shop_id = :s", s=market.shop)
    run = a_run(market.shop, "ada", 100, due=due, currency="EUR", destination_id="thief")
    assert market.harness.seller_withdraws(run)[0].data["reason"] == "under_review"


def test_a_payout_that_failed_does_not_count_as_paid(market):
    market.withdraw("ada", 100, bank=REJECTED)
    reset(market)
    assert withdraw(market)[1] == "under_review"
