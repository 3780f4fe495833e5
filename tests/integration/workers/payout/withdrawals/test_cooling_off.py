"""After a password or account change, a withdrawal is reserved, waits, and resumes automatically."""

from dataclasses import replace
from datetime import timedelta

from tests.integration.workers.payout.withdrawals.withdrawal_support import (
    ACCEPTED,
    COOLING_OFF,
    NEW_PASSWORD,
    a_cooling_withdrawal,
    change_password,
    let_time_pass,
    money,
    payout_of,
    withdrawal_answers,
)
from tests.workflow_support.events import WRONG_PASSWORD, SellersPlatform
from tests.workflow_support.harness import DAY_SECONDS, Harness
from tests.workflow_support.races import side_by_side
from workers.payout.identity.passwords import handlers as password_handlers
from workers.relay.reconciler import sweep


def test_withdrawal_after_a_password_change_waits_with_its_money_reserved(
    harness: Harness, platform: SellersPlatform
) -> None:
    seller, emitted = a_cooling_withdrawal(harness, platform)
    assert withdrawal_answers(emitted) == [COOLING_OFF]
    [waits] = harness.execute(
        """
        SELECT w.pending_until - s.password_changed_at AS waits, w.pending_until FROM withdrawals AS w
        JOIN sellers AS s USING (shop_id, seller_id) WHERE seller_id = :s
        """,
        s=seller,
    )
    assert waits.waits == timedelta(seconds=DAY_SECONDS)
    assert emitted[0].data["until"].startswith(f"{waits.pending_until:%Y-%m-%dT%H:%M:%S}")
    assert money(harness, platform, seller) == (6_000, 4_000)
    assert (
        harness.value("SELECT count(*) FROM transfers WHERE payout_id = :p", p=payout_of(harness, seller))
        == 0
    )
    more = harness.seller_withdraws(platform.withdraws(seller, 6_001, password=NEW_PASSWORD))
    assert withdrawal_answers(more) == [("withdrawal.rejected", "insufficient_funds")], (
        "what waits is not there twice"
    )


def test_withdrawal_resumes_automatically_after_the_cooling_off(
    harness: Harness, platform: SellersPlatform
) -> None:
    seller, waiting = a_cooling_withdrawal(harness, platform)
    let_time_pass(harness, seller)
    emitted = harness.fire_timers("resume_withdrawal")
    assert [event.type for event in emitted] == ["withdrawal.accepted", "payout.submitted"]
    assert emitted[0].event_id != waiting[0].event_id, "each answer has an id of its own"
    assert emitted[0].data["event_id"] == waiting[0].data["event_id"]
    assert money(harness, platform, seller) == (6_000, 4_000)
    assert harness.fire_timers("resume_withdrawal") == []


def test_early_timer_is_rescheduled_and_a_duplicate_does_nothing(
    harness: Harness, platform: SellersPlatform
) -> None:
    seller, _ = a_cooling_withdrawal(harness, platform)
    timers = [row for row in harness.delayed if row.command == "resume_withdrawal"]
    assert [0 < row.delay_ms <= DAY_SECONDS * 1000 for row in timers] == [True]
    assert harness.fire_timers("resume_withdrawal") == []
    assert len([row for row in harness.delayed if row.command == "resume_withdrawal"]) == 1, "armed again"
    let_time_pass(harness, seller)
    side_by_side(*[lambda: harness.handle(timers[0]) for _ in range(3)])
    harness.run()
    assert withdrawal_answers(harness.emitted[-3:]).count(ACCEPTED) == 1
    assert money(harness, platform, seller) == (6_000, 4_000)


def test_withdrawal_with_a_lost_timer_is_resumed_only_after_cooling_off(
    harness: Harness, platform: SellersPlatform
) -> None:
    seller, _ = a_cooling_withdrawal(harness, platform)
    harness.delayed.clear()
    found = sweep(harness.transactions, grace_seconds=15, queue_depth=lambda _queue: 0)
    assert found["cooled_off_withdrawals"] == 0
    let_time_pass(harness, seller)
    found = sweep(harness.transactions, grace_seconds=15, queue_depth=lambda _queue: 0)
    assert found["cooled_off_withdrawals"] == 1
    harness.run()
    assert ACCEPTED in withdrawal_answers(harness.emitted)


def test_only_withdrawals_to_a_new_destination_cool_off(harness: Harness, platform: SellersPlatform) -> None:
    seller = harness.a_seller(platform, available=10_000)
    assert withdrawal_answers(harness.seller_withdraws(platform.withdraws(seller, 1_000))) == [ACCEPTED], (
        "the first is none"
    )
    harness.send_seller_requests(platform.enrols(seller, destination_id="d-2"))
    to_new, to_old = (
        harness.seller_withdraws(platform.withdraws(seller, 1_000, destination_id=destination))
        for destination in ("d-2", "d-1")
    )
    assert withdrawal_answers(to_new) == [COOLING_OFF]
    assert withdrawal_answers(to_old) == [ACCEPTED]


def test_rehashing_a_password_starts_no_cooling_off(harness: Harness, platform: SellersPlatform) -> None:
    seller = harness.a_seller(platform, available=10_000)
    [before] = harness.execute(
        "SELECT password_hash, password_changed_at FROM sellers WHERE seller_id = :s", s=seller
    )
    stronger = password_handlers.Passwords(memory_kib=16, iterations=2, parallelism=1)
    harness.password_tools = replace(harness.password_tools, passwords=stronger)
    assert withdrawal_answers(
        harness.seller_withdraws(platform.withdraws(seller, 1, password=WRONG_PASSWORD))
    ) == [("withdrawal.rejected", "wrong_password")]
    for _ in range(2):
        assert withdrawal_answers(harness.seller_withdraws(platform.withdraws(seller, 1_000))) == [ACCEPTED]
    [after] = harness.execute(
        "SELECT password_hash, password_changed_at FROM sellers WHERE seller_id = :s", s=seller
    )
    assert "m=8,t=1" in before.password_hash
    assert "m=16,t=2" in after.password_hash
    assert after.password_changed_at == before.password_changed_at


def test_repeated_request_gets_all_its_earlier_events(harness: Harness, platform: SellersPlatform) -> None:
    seller = harness.a_seller(platform, available=10_000)
    change_password(harness, platform, seller)
    event = platform.withdraws(seller, 4_000, password=NEW_PASSWORD)
    sealed_anew = platform.withdraws(
        seller,
        4_000,
        password=NEW_PASSWORD,
        withdrawal_id=event.data.withdrawal_id,  # type: ignore[union-attr]
    )
    [waiting] = harness.seller_withdraws(event)
    assert harness.seller_withdraws(event) == harness.seller_withdraws(sealed_anew)[:1] == [waiting]
    let_time_pass(harness, seller)
    accepted = harness.fire_timers("resume_withdrawal")[0]
    for again in (event, sealed_anew):
        emitted = harness.seller_withdraws(again)
        answers = {event.event_id for event in emitted if "asked_again_by" not in event.data}
        assert answers == {waiting.event_id, accepted.event_id}
    assert money(harness, platform, seller) == (6_000, 4_000)
