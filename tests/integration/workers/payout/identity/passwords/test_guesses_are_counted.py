"""Each wrong password counts once, lockouts grow in steps, and no guess goes uncounted."""

from collections.abc import Callable
from datetime import timedelta

from prometheus_client import REGISTRY

from tests.integration.workers.payout.withdrawals.withdrawal_support import (
    drain,
    failures,
    guess,
    rejected,
    withdrawal_answers,
)
from tests.workflow_support.banks import PENDING, ScriptedBank
from tests.workflow_support.books import balance
from tests.workflow_support.events import (
    PASSWORD,
    WRONG_PASSWORD,
    SellersPlatform,
)
from tests.workflow_support.harness import Harness, command_of
from tests.workflow_support.races import met_at_a_lock
from workers.payout.identity.passwords import handlers as password_handlers

ACCEPTED = [("withdrawal.accepted", None)]


def test_fifth_wrong_password_locks_out_even_the_right_one(
    harness: Harness, platform: SellersPlatform
) -> None:
    seller = harness.a_seller(platform, available=10_000)
    assert guess(harness, platform, seller, 5) == rejected("wrong_password") * 5
    assert withdrawal_answers(harness.seller_withdraws(platform.withdraws(seller, 1))) == rejected("locked")
    assert balance(harness.engine, platform.shop, seller)["available"] == 10_000


def test_lockout_expires_and_a_right_password_clears_the_count(
    harness: Harness, platform: SellersPlatform
) -> None:
    seller = harness.a_seller(platform, available=10_000)
    guess(harness, platform, seller, 4)
    before = harness.value("SELECT clock_timestamp()")
    guess(harness, platform, seller, 1)
    [(until, after)] = harness.execute(
        "SELECT locked_until, clock_timestamp() FROM sellers WHERE seller_id = :s", s=seller
    )
    assert before <= until - timedelta(minutes=15) <= after
    harness.execute("UPDATE sellers SET locked_until = clock_timestamp() WHERE seller_id = :s", s=seller)
    assert withdrawal_answers(harness.seller_withdraws(platform.withdraws(seller, 1))) == ACCEPTED
    assert failures(harness, platform, seller) == 0


def test_lockouts_last_15_minutes_then_a_day_then_until_manually_lifted(
    harness: Harness, platform: SellersPlatform, make_harness: Callable[[ScriptedBank], Harness]
) -> None:
    """The count survives a worker's restart."""
    seller = harness.a_seller(platform, available=10_000)
    named = {15: "15_minutes", 24 * 60: "24_hours", None: "operator"}
    for minutes, until in named.items():
        before = REGISTRY.get_sample_value("holdfast_password_locks_total", {"until": until}) or 0
        # A worker that knows nothing of the guesses before takes over.
        worker = make_harness(ScriptedBank(submit=[PENDING], find=[PENDING]))
        assert guess(worker, platform, seller, 5) == rejected("wrong_password") * 5
        for asked in (platform.withdraws(seller, 1), platform.withdraws(seller, 1, password=WRONG_PASSWORD)):
            assert withdrawal_answers(worker.seller_withdraws(asked)) == rejected("locked")
        [row] = harness.execute(
            """
            SELECT extract(epoch FROM locked_until - clock_timestamp()) / 60 AS minutes, locked_by_failures
            FROM sellers WHERE seller_id = :s
            """,
            s=seller,
        )
        assert row.locked_by_failures is (minutes is None)
        assert REGISTRY.get_sample_value("holdfast_password_locks_total", {"until": until}) == before + 1
        if minutes is not None:
            assert minutes - 1 < row.minutes <= minutes
        # The time passes; it ends the first two locks and not the third.
        harness.execute("UPDATE sellers SET locked_until = clock_timestamp() WHERE seller_id = :s", s=seller)
    assert failures(harness, platform, seller) == 15
    assert withdrawal_answers(harness.seller_withdraws(platform.withdraws(seller, 1))) == rejected("locked")
    assert balance(harness.engine, platform.shop, seller)["available"] == 10_000


def test_right_password_after_four_wrong_ones_resets_the_count(
    harness: Harness, platform: SellersPlatform
) -> None:
    seller = harness.a_seller(platform, available=10_000)
    guess(harness, platform, seller, 4)
    assert withdrawal_answers(harness.seller_withdraws(platform.withdraws(seller, 1))) == ACCEPTED
    assert guess(harness, platform, seller, 4) == rejected("wrong_password") * 4


def test_right_password_resets_the_count_even_with_insufficient_funds(
    harness: Harness, platform: SellersPlatform
) -> None:
    seller = harness.a_seller(platform, available=10)
    guess(harness, platform, seller, 4)
    assert withdrawal_answers(harness.seller_withdraws(platform.withdraws(seller, 11))) == rejected(
        "insufficient_funds"
    )
    assert failures(harness, platform, seller) == 0


def test_lockout_also_blocks_enrolments_and_password_changes(
    harness: Harness, platform: SellersPlatform
) -> None:
    """
    Enrolments and password changes also check the password, so an attacker could otherwise use them
    to keep guessing.
    """
    seller = harness.a_seller(platform)
    guess(harness, platform, seller, 5)
    asked = [
        platform.enrols(seller, destination_id="d-2"),
        platform.changes_password(seller, old=PASSWORD, new="an entirely new one"),
    ]
    emitted = harness.send_seller_requests(*asked)
    assert [event.data["reason"] for event in emitted] == ["locked", "locked"]


def test_concurrent_guesses_are_each_counted(harness: Harness, platform: SellersPlatform) -> None:
    """Eight guesses pass the first lockout check together: five are verified, and three are locked out."""
    seller = harness.a_seller(platform, available=10_000)
    events = [platform.withdraws(seller, 1, password=WRONG_PASSWORD) for _ in range(8)]
    harness.book_withdrawals(*events)
    [row] = harness.commands
    harness.commands.clear()
    command = command_of(row)
    singles = [type(command)(attempt_ids=(id_,)) for id_ in command.attempt_ids]
    met_at_a_lock(
        harness.engine,
        "SELECT 1 FROM sellers WHERE seller_id = :seller FOR UPDATE",
        *[
            lambda single=single: password_handlers.check_passwords(
                harness.transactions, [single], tools=harness.password_tools
            )
            for single in singles
        ],
        seller=seller,
    )
    drain(harness)
    assert (
        sorted(withdrawal_answers(harness.emitted)) == rejected("locked") * 3 + rejected("wrong_password") * 5
    )
    assert failures(harness, platform, seller) == 5
    assert harness.value(
        "SELECT locked_until > clock_timestamp() FROM sellers WHERE seller_id = :s", s=seller
    )


def test_guesses_in_one_batch_are_each_counted(harness: Harness, platform: SellersPlatform) -> None:
    seller = harness.a_seller(platform, available=10_000)
    emitted = harness.seller_withdraws(
        *[platform.withdraws(seller, 1, password=WRONG_PASSWORD) for _ in range(8)]
    )
    assert sorted(withdrawal_answers(emitted)) == rejected("locked") * 3 + rejected("wrong_password") * 5


def test_one_sellers_guesses_lock_no_other_seller(harness: Harness, platform: SellersPlatform) -> None:
    guessed = harness.a_seller(platform, available=100)
    other = harness.a_seller(platform, available=100)
    guess(harness, platform, guessed, 6)
    assert withdrawal_answers(harness.seller_withdraws(platform.withdraws(other, 100))) == ACCEPTED


def test_crash_between_counting_and_deciding_counts_the_attempt_once(
    harness: Harness, platform: SellersPlatform
) -> None:
    seller = harness.a_seller(platform, available=10_000)
    harness.book_withdrawals(platform.withdraws(seller, 4_000))
    [row] = harness.commands
    # The worker dies right after it has counted: nothing of the rest happens.
    password_handlers._count(harness.transactions, command_of(row).attempt_ids, harness.password_tools)
    assert failures(harness, platform, seller) == 1
    harness.run()
    assert withdrawal_answers(harness.emitted) == ACCEPTED
    assert failures(harness, platform, seller) == 0, "the redelivered attempt was checked, and was right"


def test_a_crash_at_each_wrong_guess_gives_no_free_guess(harness: Harness, platform: SellersPlatform) -> None:
    seller = harness.a_seller(platform, available=10_000)
    for _ in range(5):
        harness.book_withdrawals(platform.withdraws(seller, 1, password=WRONG_PASSWORD))
        password_handlers._count(
            harness.transactions, command_of(harness.commands[0]).attempt_ids, harness.password_tools
        )
        harness.run()
    assert failures(harness, platform, seller) == 5
    assert withdrawal_answers(harness.seller_withdraws(platform.withdraws(seller, 1))) == rejected("locked")


def test_sixth_attempt_is_not_locked_out_if_the_fifth_proves_right(
    harness: Harness, platform: SellersPlatform
) -> None:
    """The fifth attempt sets the lockout before it is checked, so the sixth must wait for its result."""
    seller = harness.a_seller(platform, available=10_000)
    guess(harness, platform, seller, 4)
    harness.emitted.clear()
    harness.book_withdrawals(platform.withdraws(seller, 1_000))
    fifth = list(harness.commands)
    harness.commands.clear()
    # One worker is checking the fifth; others book a sixth and come to its turn meanwhile.
    password_handlers._count(harness.transactions, command_of(fifth[0]).attempt_ids, harness.password_tools)
    harness.seller_withdraws(platform.withdraws(seller, 2_000))
    assert harness.emitted == [], "it waits for the fifth to be decided"
    harness.handle(*fifth)
    drain(harness)
    harness.run()
    assert withdrawal_answers(harness.emitted) == ACCEPTED * 2


def test_later_withdrawals_cannot_starve_one_that_waits_for_its_retry(
    harness: Harness, platform: SellersPlatform
) -> None:
    seller = harness.a_seller(platform, available=10_000)
    harness.book_withdrawals(platform.withdraws(seller, 7_000))
    retry = list(harness.commands)
    harness.commands.clear()
    answers = withdrawal_answers(harness.seller_withdraws(platform.withdraws(seller, 6_000)))
    assert answers == ACCEPTED + rejected("insufficient_funds")
    harness.handle(*retry)
    assert balance(harness.engine, platform.shop, seller)["available"] == 3_000
    assert failures(harness, platform, seller) == 0


def test_an_attempt_handled_twice_is_decided_once(harness: Harness, platform: SellersPlatform) -> None:
    seller = harness.a_seller(platform, available=10_000)
    harness.book_withdrawals(platform.withdraws(seller, 4_000))
    rows = list(harness.commands)
    harness.run()
    harness.handle(*rows)
    harness.run()
    assert withdrawal_answers(harness.emitted) == ACCEPTED
    assert balance(harness.engine, platform.shop, seller)["in_payout"] == 4_000
