"""A flood of password attempts delays no other seller, and an unknown seller costs as much as a known one."""

from typing import Any

import pytest

from infra.messaging.ingress import InboundEvent
from tests.integration.workers.payout.withdrawals.withdrawal_support import (
    ACCEPTED,
    NEW_PASSWORD,
    withdrawal_answers,
)
from tests.workflow_support.events import PASSWORD, WRONG_PASSWORD, SellersPlatform, fresh
from tests.workflow_support.harness import Harness
from workers.payout.identity.passwords import handlers as password_handlers
from workers.relay.reconciler import sweep


def test_an_unknown_seller_costs_the_same_work_as_a_wrong_password(
    harness: Harness, platform: SellersPlatform, monkeypatch: pytest.MonkeyPatch
) -> None:
    """
    A request for an unknown seller gets an argon2 check with the same parameters as a wrong
    password, so the response time does not reveal which sellers exist.
    """
    seller = harness.a_seller(platform, available=10_000)
    checks: list[str] = []
    hasher = harness.password_tools.passwords._hasher
    verify = type(hasher).verify

    def counted(self: Any, hash_: str, secret: Any) -> bool:
        checks.append(hash_.rsplit("$", 2)[0])
        return verify(self, hash_, secret)

    monkeypatch.setattr(type(hasher), "verify", counted)
    asked = {
        "unknown_seller": [
            lambda: harness.seller_withdraws(platform.withdraws("nobody", 1)),
            lambda: harness.send_seller_requests(
                platform.changes_password("nobody", old=PASSWORD, new=NEW_PASSWORD)
            ),
        ],
        "wrong_password": [
            lambda: harness.seller_withdraws(platform.withdraws(seller, 1, password=WRONG_PASSWORD)),
            lambda: harness.send_seller_requests(
                platform.changes_password(seller, old=WRONG_PASSWORD, new=NEW_PASSWORD)
            ),
        ],
    }
    work = {}
    for reason, ways in asked.items():
        checks.clear()
        for ask in ways:
            [emitted] = ask()
            assert emitted.data["reason"] == reason
        work[reason] = list(checks)
    assert work["unknown_seller"] == work["wrong_password"] != []
    assert harness.value("SELECT count(*) FROM sellers WHERE seller_id = 'nobody'") == 0


def test_early_withdrawal_is_evaluated_normally_if_the_seller_enrols_first(
    harness: Harness, platform: SellersPlatform
) -> None:
    seller = fresh("s")
    harness.book_withdrawals(
        platform.withdraws(seller, 1, destination_id="nowhere"), platform.withdraws(seller, 1)
    )
    early = list(harness.commands)
    harness.commands.clear()
    harness.send_seller_requests(platform.enrols(seller))
    harness.emitted.clear()
    harness.handle(*early)
    harness.run()
    assert sorted(reason or "" for _, reason in withdrawal_answers(harness.emitted)) == [
        "insufficient_funds",
        "unknown_destination",
    ]


def test_flood_of_password_attempts_is_decided_in_limited_batches_until_none_remains(
    harness: Harness, platform: SellersPlatform, monkeypatch: pytest.MonkeyPatch
) -> None:
    """
    The worker yields its thread after each batch, so other requests need not wait for the whole
    flood.
    """
    monkeypatch.setattr(password_handlers, "_PATIENCE_SECONDS", -1.0)
    harness.book_withdrawals(
        *[platform.withdraws(fresh("nobody"), 1) for _ in range(3 * password_handlers._ROUND)]
    )
    turns = 0
    while harness.commands:
        row = harness.commands.pop(0)
        before = len(harness.emitted)
        harness.handle(row)
        assert len(harness.emitted) - before <= password_handlers._ROUND
        turns += 1
    assert turns == 3
    assert (
        withdrawal_answers(harness.emitted)
        == [("withdrawal.rejected", "unknown_seller")] * 3 * password_handlers._ROUND
    )


@pytest.mark.parametrize("flood", ["of names that nobody knows", "of guesses at one seller"])
def test_withdrawal_behind_another_shops_password_flood_is_accepted_in_the_first_batch(
    harness: Harness, platform: SellersPlatform, monkeypatch: pytest.MonkeyPatch, flood: str
) -> None:
    """The withdrawal is requested last, behind three batches' worth of wrong passwords."""
    monkeypatch.setattr(password_handlers, "_PATIENCE_SECONDS", -1.0)
    other = harness.platform(harness.a_shop())
    paid = harness.a_seller(other, available=10_000)
    guessed = harness.a_seller(platform, available=10_000)
    names = [
        guessed if flood.endswith("seller") else fresh("nobody") for _ in range(3 * password_handlers._ROUND)
    ]
    asked = [platform.withdraws(name, 1, password=WRONG_PASSWORD) for name in names]
    assert turns_until_paid(harness, asked, other.withdraws(paid, 100)) == 1


def test_withdrawal_behind_guesses_at_another_seller_is_accepted_in_the_first_batch(
    harness: Harness, platform: SellersPlatform, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(password_handlers, "_PATIENCE_SECONDS", -1.0)
    guessed, paid = (harness.a_seller(platform, available=10_000) for _ in range(2))
    guesses = [
        platform.withdraws(guessed, 1, password=WRONG_PASSWORD) for _ in range(3 * password_handlers._ROUND)
    ]
    assert turns_until_paid(harness, guesses, platform.withdraws(paid, 100)) == 1


@pytest.mark.parametrize("flooding", ["shops", "sellers of the same shop"])
def test_many_concurrent_floods_do_not_starve_a_withdrawal(
    harness: Harness, platform: SellersPlatform, monkeypatch: pytest.MonkeyPatch, flooding: str
) -> None:
    """
    Each batch checks a random selection of the waiting attempts, so the withdrawal is accepted
    before all the guesses have been checked.
    """
    monkeypatch.setattr(password_handlers, "_PATIENCE_SECONDS", -1.0)
    turns = 12
    paid = harness.a_seller(platform, available=10_000)
    guesses = []
    for _ in range(password_handlers._ROUND):
        theirs = platform if "same" in flooding else harness.platform(harness.a_shop())
        guessed = fresh("nobody")
        guesses += [theirs.withdraws(guessed, 1, password=WRONG_PASSWORD) for _ in range(turns)]
    # The chance of missing one round is 1 in 9, so that of missing all is negligible.
    assert turns_until_paid(harness, guesses, platform.withdraws(paid, 100)) < turns


def turns_until_paid(harness: Harness, before: list[InboundEvent], withdrawal: InboundEvent) -> int:
    """Request everything at once, the withdrawal last, and decide all; return the round that accepted it."""
    harness.emitted.clear()
    harness.book_withdrawals(*before, withdrawal)
    turns = 0
    while ACCEPTED not in withdrawal_answers(harness.emitted):
        answered = len(withdrawal_answers(harness.emitted))
        harness.handle(harness.commands.pop(0))
        assert answered < len(withdrawal_answers(harness.emitted)) <= answered + password_handlers._ROUND
        turns += 1
    harness.run()
    assert len(withdrawal_answers(harness.emitted)) == len(before) + 1
    return turns


def test_all_attempts_of_one_seller_are_decided_during_a_flood(
    harness: Harness, platform: SellersPlatform, monkeypatch: pytest.MonkeyPatch
) -> None:
    """
    One seller's attempts are checked one at a time. The worker must not drop the waiting attempts
    when it yields its thread.
    """
    monkeypatch.setattr(password_handlers, "_PATIENCE_SECONDS", -1.0)
    seller = harness.a_seller(platform, available=10_000)
    emitted = harness.seller_withdraws(
        *[platform.withdraws(seller, 100) for _ in range(2 * password_handlers._ROUND)]
    )
    assert withdrawal_answers(emitted) == [ACCEPTED] * 2 * password_handlers._ROUND


def test_attempt_needing_a_missing_pepper_waits_without_blocking_others(
    harness: Harness, platform: SellersPlatform
) -> None:
    lost, other = (harness.a_seller(platform, available=10_000) for _ in range(2))
    [row] = harness.execute("SELECT password_hash FROM sellers WHERE seller_id = :s", s=lost)
    harness.execute(
        "UPDATE sellers SET password_hash = '$hp$7' || password_hash WHERE seller_id = :s", s=lost
    )
    emitted = harness.seller_withdraws(platform.withdraws(lost, 1_000), platform.withdraws(other, 1_000))
    assert [event.data["seller_id"] for event in emitted if event.type == "withdrawal.accepted"] == [other]
    assert withdrawal_answers(emitted) == [ACCEPTED], "nobody is told of a wrong password"
    # The pepper is back, and the overdue scan finds the attempt.
    harness.execute("UPDATE sellers SET password_hash = :h WHERE seller_id = :s", h=row.password_hash, s=lost)
    assert sweep(harness.transactions, grace_seconds=0, queue_depth=lambda _q: 0)["resting_attempts"] == 1
    harness.run()
    assert withdrawal_answers(harness.emitted[-3:])[-1] == ACCEPTED
    assert harness.value("SELECT failed_attempts FROM sellers WHERE seller_id = :s", s=lost) == 0
