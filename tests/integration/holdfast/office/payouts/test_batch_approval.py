"""A batch approves withdrawals that wait only for the shop's limit, and skips those with another cause."""

import pytest

from accounting.errors import NotYet
from holdfast.office.payouts.batches import commands
from holdfast.office.payouts.commands import ApproveWithdrawal, RejectWithdrawal
from holdfast.office.sellers.clawback_commands import AddClawback
from holdfast.office.sellers.commands import FreezeSeller
from infra.rabbitmq.topology import PAYOUT_SELLER
from tests.integration.command_support.data_losses import record_a_loss
from tests.integration.holdfast.office.payouts.batch_support import Shop
from tests.integration.workers.payout.identity.verification.verification_support import ago, paid, run
from tests.integration.workers.payout.withdrawals.withdrawal_support import (
    NEW_PASSWORD,
    money,
    set_limits,
)
from tests.workflow_support.events import PASSWORD
from tests.workflow_support.races import met_at_a_lock, while_paused
from workers.recovery.data_loss_store import mark_replayed

pytestmark = pytest.mark.usefixtures("audit_at_the_end")

STRANGERS = {"type": "iban", "iban": "GB82WEST12345698765432", "holder_name": "Eve Stranger"}
NATIONAL = {"type": "bank_account", "country": "GB", "bank_code": "123456", "account_number": "98765432"}
NATIONAL |= {"holder_name": "Ada Seller"}


@pytest.fixture
def shop(harness, platform):
    return Shop(harness, platform)


# Each of these is named after the reason that it gives a batch to leave the seller out.
def seller_limit(shop, seller):
    set_limits(shop.harness, shop.id, seller, per_day=5_000)


def name_mismatch(shop, seller):
    shop.verify_all()
    shop.send(shop.platform.verdict(seller, name="Eve Stranger", decided_at=ago(30)))


def not_verified(shop, seller):
    shop.verify_all()
    shop.send(shop.platform.verdict(seller, "unverified", decided_at=ago(30)))


def account_refused(shop, seller):
    shop.review(RejectWithdrawal, shop.withdraw(seller, 2_000), "ada", "ben")


def rejection_proposed(shop, seller):
    shop.review(RejectWithdrawal, shop.withdraw(seller, 2_000), "ada")


def frozen(shop, seller):
    run(shop.harness, FreezeSeller(shop=shop.id, seller=seller, reason="legal", silent=True, why="x"))


def debt(shop, seller):
    run(shop.harness, AddClawback(shop=shop.id, seller=seller, amount=4_001, currency="CNY", why="x"))


def password_changed(shop, seller):
    shop.send(shop.platform.changes_password(seller, old=PASSWORD, new=NEW_PASSWORD))


AT_ANY_TIME = (seller_limit, name_mismatch, account_refused, rejection_proposed, frozen)


@pytest.mark.parametrize(
    ("cause", "when"),
    [
        *((cause, "before") for cause in AT_ANY_TIME),
        *((cause, "after") for cause in (*AT_ANY_TIME, not_verified, debt, password_changed)),
    ],
)
def test_batch_skips_a_withdrawal_held_for_reasons_besides_the_shops_limit(shop, cause, when):
    shop.withdraw(shop.seller(), 3_000)
    seller = shop.seller()
    if when == "before":
        cause(shop, seller)
    name = shop.withdraw(seller)
    if when == "after":
        cause(shop, seller)
    assert shop.left_out()[name] == [cause.__name__]
    assert shop.paid() == [3_000]


def test_batch_neither_pays_nor_trusts_an_account_added_after_a_reset(shop):
    shop.reset(seller := shop.seller())
    shop.send(shop.platform.sets_password(seller, NEW_PASSWORD))
    theirs = {"password": NEW_PASSWORD, "destination_id": "thief"}
    shop.send(shop.platform.enrols(seller, destination=STRANGERS, **theirs))
    name = shop.withdraw(seller, **theirs)
    assert shop.left_out() == {name: ["new_after_reset"]}
    shop.harness.seller_withdraws(shop.platform.withdraws(seller, 500, **theirs))
    assert len(shop.left_out()) == 2
    assert shop.paid() == []


def test_batch_skips_a_seller_whose_password_change_is_being_checked(shop):
    name = shop.withdraw(seller := shop.seller())
    shop.harness.book_seller_requests(shop.platform.changes_password(seller, old=PASSWORD, new=NEW_PASSWORD))
    assert shop.left_out() == {name: ["password_changed"]}
    assert shop.paid() == []


@pytest.mark.parametrize(
    ("is_batch", "verdict", "payouts"), [(True, RejectWithdrawal, []), (False, ApproveWithdrawal, [6_000])]
)
def test_password_change_queued_during_the_approval_requires_a_new_review(shop, is_batch, verdict, payouts):
    name = shop.withdraw(seller := shop.seller())
    with shop.harness.backlog(PAYOUT_SELLER):
        shop.batch() if is_batch else shop.review(ApproveWithdrawal, name, "ada", "ben")
        password_changed(shop, seller)
    shop.harness.fire_timers()
    assert shop.paid() == []
    shop.review(verdict, name, "ada", "ben")
    assert shop.paid() == payouts
    assert money(shop.harness, shop.platform, seller)[0] == 10_000 - sum(payouts)


def test_batch_skips_a_refused_account_written_in_another_format(shop):
    seller = shop.seller()
    for name, destination in (("iban", STRANGERS), ("national", NATIONAL)):
        shop.send(shop.platform.enrols(seller, destination_id=name, destination=destination))
    shop.withdraw(seller, 3_000)
    hidden = shop.withdraw(seller, 2_000, destination_id="national")
    shop.review(RejectWithdrawal, shop.withdraw(seller, 4_000, destination_id="iban"), "ada", "ben")
    assert shop.left_out() == shop.left_out() == {hidden: ["account_refused"]}
    assert shop.paid() == [3_000]


def test_batch_skips_a_seller_with_a_proposed_rejection_despite_one_operators_approval(shop):
    name = shop.withdraw(seller := shop.seller())
    other = shop.withdraw(seller, 2_000)
    shop.review(RejectWithdrawal, name, "cy")
    shop.review(ApproveWithdrawal, name, "ada")
    assert shop.left_out() == {name: ["review_begun"], other: ["review_begun"]}
    assert "finish that review" in shop.batch().text[-1]
    assert shop.paid() == []


@pytest.mark.parametrize("limit", [{"per_day": 5_000}, {"per_hour": 1}])
def test_neither_midnight_nor_a_second_batch_bypasses_a_sellers_limit(shop, limit):
    set_limits(shop.harness, shop.id, seller := shop.seller(), **limit)
    _ = shop.withdraw(seller, 3_000)
    second = shop.withdraw(seller, 2_500)
    to_yesterday_noon = (
        "+ (date_trunc('day', now(), 'UTC') - interval '12 hours' - now()) WHERE seller_id = :s"
    )
    for table, column in (("withdrawals", "reserved_at"), ("sellers", "password_changed_at")):
        shop.harness.execute(f"UPDATE {table} SET {column} = {column} {to_yesterday_noon}", s=seller)
    assert shop.left_out() == shop.left_out() == {second: ["seller_limit"]}
    assert shop.paid() == [3_000]


def test_withdrawals_still_need_approval_and_cooling_off_after_a_limit_is_lifted(shop):
    password_changed(shop, seller := shop.seller())
    shop.withdraw(seller, password=NEW_PASSWORD)
    shop.withdraw(shop.seller(), 3_000)
    shop.harness.execute("DELETE FROM withdrawal_limits WHERE shop_id = :shop", shop=shop.id)
    shop.harness.fire_timers()
    assert paid(shop.harness) == []
    assert shop.batch().text == [
        f"approved 2 withdrawals of shop {shop.id} for 90.00 CNY; 1 still cooling off",
        f"these sellers share an account number: {', '.join(sorted(shop.sellers))}",
    ]
    shop.harness.fire_timers()
    assert paid(shop.harness) == [3_000]
    assert shop.batch().data["withdrawals"] == 0
    assert shop.paid() == [3_000, 6_000]


def test_batch_lists_sellers_sharing_an_account_even_outside_the_batch(shop):
    lookalike = NATIONAL | {"account_number": "11115432"}
    for destination in (STRANGERS, NATIONAL, lookalike, STRANGERS):
        shop.send(shop.platform.enrols(shop.seller(), destination_id="d-2", destination=destination))
    first, second, third, idle = shop.sellers
    for seller in (first, second, third):
        shop.withdraw(seller, destination_id="d-2")
    assert shop.batch().data["shared_accounts"] == [sorted([first, second, idle])]


def test_one_sellers_withdrawals_cannot_fill_the_batch(shop, monkeypatch):
    monkeypatch.setattr(commands, "MAX_WITHDRAWALS", 2)
    frozen(shop, seller := shop.seller())
    for owner, amount in ((seller, 2_000), (seller, 2_000), (shop.seller(), 3_000)):
        shop.withdraw(owner, amount)
    assert "only 2 withdrawals were examined" in shop.batch().warning
    assert shop.paid() == [3_000]


def test_two_batches_at_once_pay_once(shop):
    shop.withdraw(seller := shop.seller())
    lock = "SELECT FROM sellers WHERE seller_id = :seller FOR UPDATE"
    results = met_at_a_lock(shop.harness.engine, lock, shop.batch, shop.batch, seller=seller)
    assert sorted(result.data["withdrawals"] for result in results) == [0, 1]
    assert shop.paid() == [6_000]


def test_batch_waits_for_a_concurrent_rejection_and_pays_nothing(shop):
    name = shop.withdraw(shop.seller())
    while_paused(
        shop.harness.engine,
        "workers.payout.withdrawals.store.write_proposal",
        lambda: shop.review(RejectWithdrawal, name, "ada"),
        shop.batch,
    )
    assert shop.paid() == []


def test_batch_waits_while_the_shop_is_suspended(shop):
    shop.withdraw(shop.seller())
    shop.harness.execute("UPDATE shops SET state = 'suspended' WHERE shop_id = :shop", shop=shop.id)
    with pytest.raises(NotYet, match="suspended"):
        shop.batch()


def test_batch_approval_after_a_restore_is_refused_until_the_replay_has_ended(shop):
    """Operators can approve the batch while payouts are still stopped. Nothing is paid yet."""
    harness = shop.harness
    shop.withdraw(shop.seller())
    with harness.engine.begin() as connection:
        loss = record_a_loss(connection)
    try:
        with pytest.raises(NotYet, match="not replayed yet"):
            shop.batch()
        with harness.engine.begin() as connection:
            mark_replayed(connection, loss, by="ada")
        harness.execute(
            "INSERT INTO replays (since, reached_at, asked_by, why) VALUES (now(), now(), '', '')"
        )
        with pytest.raises(NotYet, match="not replayed yet"):
            shop.batch()
        harness.execute("DELETE FROM replays")
        assert shop.batch().data["withdrawals"] == 1
        assert paid(harness) == []
    finally:
        harness.execute("DELETE FROM high_water_marks; DELETE FROM forgotten; DELETE FROM replays")
