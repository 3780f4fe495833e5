"""A seller's password requests end after a restore as they would have ended without one."""

import dataclasses
import re
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest
from msgspec.structs import replace

from infra.rabbitmq.topology import PAYOUT_SELLER
from tests.integration.workers.payout.identity.passwords.replay_steps import (
    awaited,
    in_doubt,
    poll,
    replay,
    replaying,
    scan,
    send,
)
from tests.integration.workers.payout.identity.verification.verification_support import a_verified_seller, ago
from tests.integration.workers.payout.withdrawals.withdrawal_support import (
    ACCEPTED,
    COOLING_OFF,
    a_cooling_withdrawal,
    let_time_pass,
    money,
    payout_of,
    withdrawal_answers,
)
from tests.workflow_support.banks import UnreliableBank
from tests.workflow_support.events import (
    DESTINATION,
    PASSWORD,
    bank_credited,
    credit_data,
    dispute_opened,
    fresh,
    order_data,
    order_paid,
    refund_requested,
)
from tests.workflow_support.schedules import a_run, allow_schedules, signed_at
from workers.ordering.handlers import leave_out_answered
from workers.payout.ids import end_to_end_id_of
from workers.payout.instructions import BankStatus
from workers.recovery.replay.store import find_arrivals
from workers.recovery.undecided_withdrawals import review_undecided

OLD = PASSWORD
NEW = "an entirely new one"
THIRD = "the thief's own choice"
RECOVERY_PAGE = Path(__file__).parents[6] / "docs/operate/recover.md"
OTHER_ACCOUNT = DESTINATION | {"holder_name": "Somebody Else"}


@pytest.fixture
def harness(make_harness):
    made = make_harness(UnreliableBank())
    made.transfer_tools = dataclasses.replace(made.transfer_tools, arrival_seconds=0)
    yield made
    made.execute("DELETE FROM replays")


@pytest.fixture
def platform(harness):
    shop = harness.a_shop()
    allow_schedules(harness, shop)
    return harness.platform(shop)


def answers(harness, *events):
    """Return each event's first answer: its type, and its reason or change."""
    found = [
        [emitted for emitted in harness.emitted if emitted.data.get("event_id") == e.envelope.id]
        for e in events
    ]
    return [
        (first[0].type, first[0].data.get("reason") or first[0].data.get("change")) if first else None
        for first in found
    ]


def state(harness, platform, seller):
    """Return the valid passwords, the accounts, the running schedules and the withdrawals."""
    passwords = harness.password_tools.passwords

    def rows(query):
        return sorted(map(tuple, harness.execute(query, s=seller)))

    hashes = rows("SELECT password_hash FROM sellers WHERE seller_id = :s")
    return {
        "passwords": [
            password
            for password in (OLD, NEW, THIRD)
            for (hash_,) in hashes
            if passwords.verify(hash_, password).ok
        ],
        "accounts": rows(
            "SELECT destination_id, masked FROM destinations WHERE seller_id = :s AND removed_at IS NULL"
        ),
        "schedules": rows(
            "SELECT schedule_id FROM payout_schedules WHERE seller_id = :s AND ended_at IS NULL"
        ),
        "withdrawals": rows("SELECT amount_minor, state FROM withdrawals WHERE seller_id = :s"),
    }


LOST = {
    "enrolment": lambda p, s: p.enrols(s, password=NEW),
    "change": lambda p, s: p.changes_password(s, old=OLD, new=NEW),
    "removal": lambda p, s: p.removes_destination(s, "d-1"),
    "schedule": lambda p, s: p.sets_schedule(s, "sch-1"),
    "withdrawal": lambda p, s: p.withdraws(s, 5_000),
}
NEWER = {
    "enrolment": lambda p, s, password: p.enrols(s, password=password, destination_id="d-2"),
    "change": lambda p, s, password: p.changes_password(s, old=password, new=THIRD),
    "removal": lambda p, s, password: p.removes_destination(s, "d-1", password=password),
    "schedule": lambda p, s, password: p.sets_schedule(s, "sch-2", password=password),
    "withdrawal": lambda p, s, password: p.withdraws(s, 9_000, password=password),
}


def restore_with_a_request_during_the_replay(harness, lost, newer):
    send(harness, newer)
    replay(harness, lost)


def restore_with_a_request_during_the_outage(harness, lost, newer):
    send(harness, newer)
    replay(harness, lost, newer)


def restore_after_which_the_shop_resends_both(harness, lost, newer):
    send(harness, newer, lost)
    replay(harness, lost, newer, lost)


@pytest.mark.matrix(keep=9)
@pytest.mark.parametrize(
    "restore",
    [
        restore_with_a_request_during_the_replay,
        pytest.param(restore_with_a_request_during_the_outage, marks=pytest.mark.release),
        pytest.param(restore_after_which_the_shop_resends_both, marks=pytest.mark.release),
    ],
)
@pytest.mark.parametrize("newer_kind", NEWER)
@pytest.mark.parametrize("lost_kind", LOST)
def test_restore_does_not_change_the_answers_to_replayed_and_newer_requests(
    harness, platform, lost_kind, newer_kind, restore
):
    def history(password):
        seller = fresh("s") if lost_kind == "enrolment" else harness.a_seller(platform)
        harness.released_order(platform.shop, splits={seller: 10_000})
        return seller, LOST[lost_kind](platform, seller), NEWER[newer_kind](platform, seller, password)

    for password in (OLD, NEW) if lost_kind in {"enrolment", "change"} else (OLD,):
        (undisturbed, *first) = history(password)
        (restored, *again) = history(password)
        send(harness, *first)
        expected = answers(harness, *first)
        assert None not in expected
        with replaying(harness):
            restore(harness, *again)
        # A replayed withdrawal that lacks its money is rejected only once the bank has been asked.
        review_undecided(harness.engine, harness.bank)
        poll(harness)
        assert answers(harness, *again) == expected
        assert state(harness, platform, restored) == state(harness, platform, undisturbed)


def test_new_password_used_during_the_replay_causes_no_lockout(harness, platform):
    seller = harness.a_seller(platform)
    change = platform.changes_password(seller, old=OLD, new=NEW)
    additions = [platform.enrols(seller, password=NEW, destination_id=f"n-{n}") for n in range(5)]
    with replaying(harness):
        send(harness, *additions)
        replay(harness, change)
        assert answers(harness, *additions) == [None] * 5
    poll(harness)
    assert answers(harness, *additions) == [("seller.accepted", "destination_added")] * 5


@pytest.mark.parametrize("is_one_batch", [False, True])
def test_requests_held_during_the_replay_keep_their_order(harness, platform, is_one_batch):
    seller = harness.a_seller(platform, available=10_000)
    withdrawal = platform.withdraws(seller, 1_000, password=OLD)
    changes = [
        platform.changes_password(seller, old=OLD, new=NEW),
        platform.changes_password(seller, old=NEW, new=OLD),
        platform.enrols(seller, password=OLD, destination_id="d-2"),
        platform.changes_password(seller, old=OLD, new=THIRD),
    ]
    last = platform.withdraws(seller, 2_000, password=THIRD, destination_id="d-2")
    with replaying(harness):
        send(harness, withdrawal)
        harness.send_seller_requests(*changes) if is_one_batch else send(harness, *changes)
        send(harness, last)
    poll(harness)
    assert answers(harness, withdrawal, last) == [ACCEPTED, COOLING_OFF]
    assert {type_ for type_, _ in answers(harness, *changes)} == {"seller.accepted"}
    assert state(harness, platform, seller)["passwords"] == [THIRD]


def test_withdrawal_waits_for_a_queued_password_change_that_may_predate_it(harness, platform):
    seller = harness.a_seller(platform, available=10_000)
    withdrawal = platform.withdraws(seller, 1_000, password=NEW)
    with replaying(harness):
        send(harness, withdrawal)
        with harness.backlog(PAYOUT_SELLER):
            send(harness, platform.changes_password(seller, old=OLD, new=NEW))
    poll(harness)
    assert answers(harness, withdrawal) == [COOLING_OFF]


def test_password_change_undecided_at_the_restore_point_precedes_a_replayed_one(harness, platform):
    seller = harness.a_seller(platform)
    first = platform.changes_password(seller, old=OLD, new=NEW)
    harness.book_seller_requests(first)
    harness.commands.clear()
    with replaying(harness):
        replay(harness, first, platform.changes_password(seller, old=NEW, new=THIRD))
    assert state(harness, platform, seller)["passwords"] == [THIRD]


def test_lost_and_resent_password_change_is_decided_before_the_following_withdrawal(harness, platform):
    seller = harness.a_seller(platform, available=10_000)
    change, resent = (platform.changes_password(seller, old=OLD, new=NEW, event_id="e-1") for _ in range(2))
    withdrawal = platform.withdraws(seller, 5_000, password=NEW)
    with replaying(harness):
        send(harness, resent)
        assert awaited(harness, change)
        replay(harness, change, withdrawal)
    poll(harness)
    assert answers(harness, change, withdrawal) == [("seller.accepted", "password_changed"), COOLING_OFF]
    assert "seller.rejected" not in {event.type for event in harness.emitted}


@pytest.mark.parametrize("event_id", ["e-1", "e-2"])
def test_lost_withdrawal_resent_with_a_newer_password_is_accepted_once(harness, platform, event_id):
    seller = harness.a_seller(platform, available=10_000)
    lost = platform.withdraws(seller, 5_000, withdrawal_id="w-1", event_id="e-1")
    resent = platform.withdraws(seller, 5_000, withdrawal_id="w-1", event_id=event_id, password=NEW)
    with replaying(harness):
        send(harness, resent)
        replay(harness, lost, platform.changes_password(seller, old=OLD, new=NEW))
    poll(harness)
    assert state(harness, platform, seller)["withdrawals"] == [(5_000, "accepted")]


def test_lost_enrolment_wins_over_a_different_one_with_its_event_id(harness, platform):
    seller = fresh("s")
    lost = platform.enrols(seller, password=NEW, event_id="e-1")
    with replaying(harness):
        send(harness, platform.enrols(seller, password=THIRD, destination=OTHER_ACCOUNT, event_id="e-1"))
        replay(harness, lost)
    poll(harness)
    assert state(harness, platform, seller)["passwords"] == [NEW]
    assert {(event.type, event.data.get("reason")) for event in harness.emitted} == {
        ("seller.accepted", None),
        ("seller.rejected", "conflicting_duplicate"),
    }


@pytest.mark.parametrize("reused", ["another request", "an invalid request"])
def test_enrolment_reusing_a_replayed_event_id_cannot_overtake_a_password_change(harness, platform, reused):
    seller = harness.a_seller(platform)
    theft = platform.enrols(seller, destination_id="d-2", destination=OTHER_ACCOUNT, event_id="e-1")
    earlier = {
        "another request": platform.requests_reset(fresh("s"), event_id="e-1"),
        "an invalid request": platform.enrols(
            seller, destination_id="d-2", sealed={"seller_id": "x"}, event_id="e-1"
        ),
    }[reused]
    with replaying(harness):
        send(harness, theft)
        replay(harness, earlier, platform.changes_password(seller, old=OLD, new=NEW), theft)
    poll(harness)
    assert [account for account, _ in state(harness, platform, seller)["accounts"]] == ["d-1"]


def test_replayed_password_change_is_reported_as_pending_until_it_is_decided(harness, platform):
    """The pending flag tells a relay that resumes the replay to wait for the password change."""
    seller = harness.a_seller(platform)
    change = platform.changes_password(seller, old=OLD, new=NEW)
    with replaying(harness):
        harness.book_seller_requests(replace(change, is_replayed=True))
        with harness.engine.connect() as connection:
            assert find_arrivals(connection, [change.key]) == {change.key: True}
        harness.run()
        with harness.engine.connect() as connection:
            assert find_arrivals(connection, [change.key]) == {change.key: False}


def test_withdrawal_undecided_at_the_restore_point_does_not_overtake_a_password_change(harness, platform):
    seller = harness.a_seller(platform, available=10_000)
    change = platform.changes_password(seller, old=OLD, new=NEW)
    theft = platform.withdraws(seller, 5_000)
    harness.book_seller_requests(change)
    harness.book_withdrawals(theft)
    with replaying(harness):
        harness.execute("UPDATE replays SET reached_at = since")
        harness.run()
        replay(harness, change)
    assert answers(harness, theft) == [("withdrawal.rejected", "wrong_password")]


def test_replayed_password_change_sends_a_withdrawal_to_review_even_after_cooling_off(harness, platform):
    """
    The withdrawal's cooling-off period ends during the outage, before the password change that was
    lost in the restore is replayed.
    """
    seller, _ = a_cooling_withdrawal(harness, platform)
    let_time_pass(harness, seller)
    with in_doubt(harness), replaying(harness):
        harness.fire_timers("resume_withdrawal")
        replay(harness, platform.changes_password(seller, old=NEW, new=THIRD))
    harness.fire_timers("resume_withdrawal")
    assert withdrawal_answers(harness.emitted) == [COOLING_OFF, ("withdrawal.pending", "under_review")]


def test_replay_finishes_although_an_id_was_reused_for_another_request(harness, platform):
    seller = harness.a_seller(platform, available=10_000)
    with replaying(harness):
        send(harness, platform.withdraws(seller, 1_000, event_id="e-1"))
        replay(harness, platform.changes_password(seller, old=OLD, new=NEW, event_id="e-1"))
    assert ("seller.rejected", "conflicting_duplicate") in {
        (e.type, e.data.get("reason")) for e in harness.emitted
    }
    poll(harness)


def test_replayed_withdrawal_to_an_account_enrolled_only_during_the_replay_is_rejected(harness, platform):
    seller = harness.a_seller(platform, available=10_000)
    lost = platform.withdraws(seller, 5_000, destination_id="d-2")
    with replaying(harness):
        send(harness, platform.enrols(seller, destination_id="d-2"))
        replay(harness, lost)
    poll(harness)
    assert answers(harness, lost) == [("withdrawal.rejected", "unknown_destination")]


def test_replayed_scheduled_run_does_not_wait_for_a_held_password_change(harness, platform):
    seller = harness.a_seller(platform, available=10_000)
    send(harness, platform.sets_schedule(seller))
    run = a_run(platform.shop, seller, 10_000)
    with replaying(harness):
        send(harness, platform.changes_password(seller, old=OLD, new=NEW))
        replay(harness, run)
    poll(harness)
    assert answers(harness, run) == [ACCEPTED]


def test_replayed_copy_of_a_deferred_withdrawal_is_not_skipped_as_already_answered(harness, platform):
    lost = platform.withdraws(harness.a_seller(platform), 5_000)
    with replaying(harness):
        send(harness, lost)
        returned = replace(lost, is_replayed=True)
        with harness.engine.connect() as connection:
            assert leave_out_answered(connection, [lost, returned]) == [returned]
    poll(harness)


@pytest.mark.parametrize(("minutes", "valid"), [(14, OLD), (16, NEW)])
def test_replayed_lockout_ends_at_its_original_time(harness, platform, minutes, valid):
    seller = harness.a_seller(platform)
    began = datetime.now(UTC) - timedelta(hours=1)
    guesses = [platform.changes_password(seller, old=THIRD, new=NEW) for _ in range(5)]
    change = platform.changes_password(seller, old=OLD, new=NEW)
    with replaying(harness):
        replay(harness, *(signed_at(guess, began) for guess in guesses))
        replay(harness, signed_at(change, began + timedelta(minutes=minutes)))
    assert state(harness, platform, seller)["passwords"] == [valid]


def test_enrolment_waits_while_a_data_loss_is_suspected(harness, platform):
    seller = fresh("s")
    lost = platform.enrols(seller, password=NEW)
    newer = platform.enrols(seller, password=THIRD)
    with in_doubt(harness), harness.backlog(PAYOUT_SELLER):
        send(harness, newer)
        assert answers(harness, newer) == [None]
        with replaying(harness):
            replay(harness, lost)
    poll(harness)
    assert answers(harness, newer) == [("seller.rejected", "wrong_password")]


def test_held_password_change_stops_a_withdrawal_that_cools_off_during_the_replay(harness, platform):
    (seller, _) = a_cooling_withdrawal(harness, platform)
    (other, _) = a_cooling_withdrawal(harness, platform)
    with replaying(harness):
        send(harness, platform.changes_password(seller, old=NEW, new=THIRD))
        let_time_pass(harness, seller), let_time_pass(harness, other)
        harness.fire_timers("resume_withdrawal")
        assert list(harness.bank.statuses) == [end_to_end_id_of(payout_of(harness, other))]
    poll(harness)
    assert withdrawal_answers(harness.emitted)[-1] == ("withdrawal.pending", "under_review")
    assert withdrawal_answers(harness.fire_timers("resume_withdrawal")) == []


@pytest.mark.parametrize("is_at_bank", [False, True])
def test_held_destination_removal_stops_a_transfer_unless_the_bank_has_it(harness, platform, is_at_bank):
    seller, other = (harness.a_seller(platform, available=10_000) for _ in range(2))
    with replaying(harness):
        send(harness, platform.removes_destination(seller, "d-1"))
        replay(harness, platform.withdraws(seller, 5_000), platform.withdraws(other, 5_000))
        assert list(harness.bank.statuses) == [end_to_end_id_of(payout_of(harness, other))]
        if is_at_bank:
            harness.bank.statuses[end_to_end_id_of(payout_of(harness, seller))] = BankStatus.SETTLED
    scan(harness)
    poll(harness)
    harness.fire_timers("check_transfer")
    assert money(harness, platform, seller) == ((5_000, 0) if is_at_bank else (10_000, 0))
    assert (end_to_end_id_of(payout_of(harness, seller)) in harness.bank.statuses) == is_at_bank


def test_transfer_is_sent_once_the_sellers_held_password_change_is_decided(harness, platform):
    seller = harness.a_seller(platform, available=10_000)
    with replaying(harness):
        send(harness, platform.changes_password(seller, old=OLD, new=NEW))
        replay(harness, platform.withdraws(seller, 5_000))
    poll(harness)
    assert money(harness, platform, seller) == (5_000, 5_000)
    scan(harness)
    assert money(harness, platform, seller) == (5_000, 0)


def test_documented_query_finds_sellers_whose_requests_were_out_of_order(harness, platform):
    [query] = re.findall(r"```sql\n(.*?)```", RECOVERY_PAGE.read_text(), re.DOTALL)
    robbed, unharmed, before = (harness.a_seller(platform) for _ in range(3))
    send(harness, platform.changes_password(before, old=OLD, new=NEW))
    since = harness.value("SELECT clock_timestamp()")
    # Before operators start a replay, nothing holds a request.
    send(harness, platform.enrols(robbed, destination_id="d-2", destination=OTHER_ACCOUNT))
    with replaying(harness):
        harness.execute("UPDATE replays SET since = :since", since=since)
        replay(
            harness,
            *(platform.changes_password(seller_id, old=OLD, new=NEW) for seller_id in (robbed, unharmed)),
        )
    assert harness.execute(query) == [(platform.shop, robbed)]


def test_replayed_verification_verdict_does_not_undo_a_newer_one(harness, platform):
    seller = a_verified_seller(harness, platform)
    withdrawal = platform.withdraws(seller, 5_000)
    with replaying(harness):
        send(harness, platform.verdict(seller, "unverified", decided_at=ago(10)), withdrawal)
        replay(harness, platform.verdict(seller, decided_at=ago(30)))
    poll(harness)
    assert answers(harness, withdrawal) == [("withdrawal.rejected", "not_verified")]


def test_newer_failed_identity_verification_rejects_a_replayed_withdrawal(harness, platform):
    """
    This is a documented limitation: a verification result that stops payouts applies at once, even
    to older withdrawals that are still being replayed.
    """
    seller = a_verified_seller(harness, platform)
    lost = platform.withdraws(seller, 5_000)
    with replaying(harness):
        send(harness, platform.verdict(seller, "unverified", decided_at=ago(10)))
        replay(harness, lost)
    assert answers(harness, lost) == [("withdrawal.rejected", "not_verified")]


@pytest.mark.parametrize(
    "objects",
    [
        lambda shop, order, _seller: dispute_opened(shop, order, dispute_id="d-1"),
        lambda shop, order, seller: refund_requested(shop, order, {seller: 10_000}),
    ],
    ids=["dispute", "refund"],
)
def test_newer_withdrawal_cannot_take_money_claimed_by_a_replayed_dispute_or_refund(
    harness, platform, objects
):
    seller = harness.a_seller(platform)
    order = order_data(splits={seller: 10_000})
    harness.send_orders(order_paid(platform.shop, order))
    harness.send_bank_events(bank_credited(credit_data(order)))
    withdrawal = platform.withdraws(seller, 10_000)
    with replaying(harness):
        harness.pass_protection(platform.shop, order["order_id"])
        harness.fire_timers("release_hold")
        send(harness, withdrawal)
        harness.send_buyer_requests(replace(objects(platform.shop, order, seller), is_replayed=True))
    scan(harness)
    poll(harness)
    assert answers(harness, withdrawal) == [("withdrawal.rejected", "insufficient_funds")]
