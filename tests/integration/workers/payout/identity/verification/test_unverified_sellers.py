"""No kind of payout goes to an unverified seller, or to an account in another name."""

from dataclasses import replace
from datetime import UTC, datetime, timedelta

import pytest
from msgspec import structs

from accounting.errors import CommandFailed, NotYet
from banks.iso20022.payments import store as connector
from holdfast.office.payouts.commands import ApproveWithdrawal, RejectWithdrawal
from holdfast.office.payouts.seller_payout_commands import (
    ApproveSellerPayout,
    ProposeSellerPayout,
    RejectSellerPayout,
)
from holdfast.office.sellers.commands import FreezeSeller, UnfreezeSeller
from holdfast.office.sellers.verification_commands import VerifySeller
from tests.integration.workers.payout.identity.verification.verification_support import (
    NOT_VERIFIED,
    UNDER_REVIEW,
    a_verified_seller,
    accept_only,
    ago,
    ahead,
    paid,
    require,
    run,
    violations,
)
from tests.integration.workers.payout.withdrawals.withdrawal_support import (
    ACCEPTED,
    OVER_LIMIT,
    money,
    set_limits,
    withdrawal_answers,
)
from tests.workflow_support.banks import NEVER_SEEN, NO_ANSWER, PENDING, ScriptedBank
from tests.workflow_support.events import DESTINATION, WRONG_PASSWORD, fresh
from tests.workflow_support.races import while_paused
from workers.ordering.handlers import record_failure
from workers.ordering.store import delete_processed_events
from workers.query.records.status import find_withdrawal_statuses
from workers.relay.store import find_stuck_transfers


@pytest.fixture(autouse=True)
def _audited(harness):
    yield
    assert violations(harness) == {}


def withdraw(harness, platform, seller, amount=1_000, **more):
    return withdrawal_answers(harness.seller_withdraws(platform.withdraws(seller, amount, **more)))


def unverify(harness, platform, seller, minutes_ago=30):
    harness.send_seller_requests(platform.verdict(seller, "unverified", decided_at=ago(minutes_ago)))


def verify(harness, platform, seller, minutes_ago=20, **verdict):
    harness.send_seller_requests(platform.verdict(seller, decided_at=ago(minutes_ago), **verdict))


def why(harness, platform, withdrawal_id, **more):
    with harness.engine.connect() as connection:
        [status] = find_withdrawal_statuses(connection, [(platform.shop, withdrawal_id)], **more).values()
    return status.why


def review(harness, platform, withdrawal_id, verdict=ApproveWithdrawal):
    for operator in ("ada", "ben"):
        run(harness, verdict(shop=platform.shop, withdrawal=withdrawal_id, why="x"), operator=operator)


def test_unverified_sellers_withdrawal_is_rejected_while_sales_continue(harness, platform):
    """A wrong password is reported as such, even if the seller is also unverified."""
    seller = harness.a_seller(platform, available=10_000)
    unverify(harness, platform, seller)
    assert withdraw(harness, platform, seller, 100) == [ACCEPTED], "the shop does not require it yet"
    harness.send_seller_requests(platform.verdict("early"))
    harness.send_seller_requests(platform.enrols("early"))
    harness.released_order(platform.shop, splits={"never-enrolled": 5})
    assert "verification required (stops 2 of 3 sellers)" in require(harness, platform).text
    assert withdraw(harness, platform, seller, password=WRONG_PASSWORD)[0][1] == "wrong_password"
    assert withdraw(harness, platform, seller) == [NOT_VERIFIED]
    harness.released_order(platform.shop, splits={seller: 500, "early": 700})
    assert money(harness, platform, seller) == (10_400, 100)
    assert withdraw(harness, platform, "early", 700) == [ACCEPTED], "verified before enrolling"
    assert paid(harness) == [100, 700]


def test_a_verdict_between_acceptance_and_submission_holds_the_transfer(harness, platform):
    seller = a_verified_seller(harness, platform)
    submissions = accept_only(harness, platform.withdraws(seller, 1_000, withdrawal_id="w"))
    unverify(harness, platform, seller)
    harness.handle(*submissions)
    verify(harness, platform, seller, minutes_ago=40)
    assert paid(harness) == []
    assert why(harness, platform, "w") == "not_verified"
    assert money(harness, platform, seller) == (9_000, 1_000)
    harness.execute("UPDATE transfers SET touched_at = touched_at - interval '1 hour' WHERE state = 'ready'")
    with harness.engine.connect() as connection:
        assert not find_stuck_transfers(connection, grace_seconds=60, submitted_grace_seconds=1e9, limit=9)
    verify(harness, platform, seller)
    verify(harness, platform, seller, minutes_ago=10)
    assert paid(harness) == [1_000]


@pytest.mark.parametrize("is_accepted", [False, True])
def test_unverification_still_in_a_backlog_stops_the_sellers_later_payout(harness, platform, is_accepted):
    seller = a_verified_seller(harness, platform)
    request = platform.withdraws(seller, 1_000, withdrawal_id="w")
    submissions = accept_only(harness, request) if is_accepted else []
    with harness.backlog("payout.seller"):
        harness.handle(*submissions) if is_accepted else harness.seller_withdraws(request)
        unverify(harness, platform, seller)
    assert paid(harness) == []
    assert why(harness, platform, "w") == "not_verified"


def test_verdict_that_fails_processing_holds_only_its_sellers_transfer(harness, platform):
    seller, other = (a_verified_seller(harness, platform) for _ in range(2))
    submissions = accept_only(harness, platform.withdraws(seller, 1_000))
    submissions += accept_only(harness, platform.withdraws(other, 2_000))
    verdict = platform.verdict(seller, "unverified", decided_at=ago(1))
    with harness.engine.begin() as connection:
        record_failure(connection, [verdict])
    with harness.backlog("payout.seller"):
        harness.handle(*submissions)
    assert paid(harness) == [2_000]
    with harness.backlog("payout.seller"), harness.engine.begin() as connection:
        harness.send_seller_requests(verdict)
        delete_processed_events(connection)
    assert paid(harness) == [2_000]


def test_transfer_is_not_submitted_until_the_queue_of_verification_verdicts_catches_up(harness, platform):
    """
    After an outage of the payout worker, a verdict that unverifies the seller may still be queued
    when the command to submit the transfer is handled.
    """
    seller = a_verified_seller(harness, platform)
    submissions = accept_only(harness, platform.withdraws(seller, 1_000))
    harness.execute("UPDATE transfers SET created_at = created_at - interval '1 hour'")
    harness.execute("UPDATE seller_verdicts SET recorded_at = recorded_at - interval '1 hour'")
    harness.processed_until = datetime.now(UTC) - timedelta(minutes=30)
    harness.handle(*submissions)
    assert paid(harness) == []
    harness.processed_until = datetime.max.replace(tzinfo=UTC)
    with harness.backlog("payout.seller"):
        pass
    assert paid(harness) == [1_000]


def test_unverification_during_a_submission_does_not_stop_that_transfer(harness, platform):
    seller = a_verified_seller(harness, platform)
    submissions = accept_only(harness, platform.withdraws(seller, 1_000))
    verdict = platform.verdict(seller, "unverified", decided_at=ago(1))
    marking = "workers.payout.transfers.instruction_store._mark_arrays"
    while_paused(
        harness.engine,
        marking,
        lambda: harness.handle(*submissions),
        lambda: harness.book_seller_requests(verdict),
    )
    assert paid(harness) == [1_000]


def test_withdrawal_replayed_after_verification_expired_is_accepted_but_unpaid_until_renewal(
    harness, platform
):
    seller = a_verified_seller(harness, platform, valid_until=ago(10))
    assert withdraw(harness, platform, seller) == [NOT_VERIFIED]
    harness.execute(
        "INSERT INTO replays (since, reached_at, state, asked_by, why, asked_at)"
        " VALUES (:since, :since, 'in_order', 'ada', '', now())",
        since=ago(20),
    )
    try:
        replayed = structs.replace(platform.withdraws(seller, 2_000), is_replayed=True)
        assert withdrawal_answers(harness.seller_withdraws(replayed)) == [ACCEPTED]
    finally:
        harness.execute("DELETE FROM replays")
    assert paid(harness) == []
    verify(harness, platform, seller, valid_until=ahead(3_600))
    assert paid(harness) == [2_000]


def test_transfer_the_bank_never_saw_is_resent_only_to_a_verified_seller(make_harness):
    harness = make_harness(ScriptedBank(submit=[NO_ANSWER, PENDING], find=[NEVER_SEEN]))
    platform = harness.platform(harness.a_shop())
    seller = a_verified_seller(harness, platform)
    withdraw(harness, platform, seller)
    unverify(harness, platform, seller)
    harness.fire_timers("check_transfer")
    assert len(harness.bank.asked) == 1
    assert paid(harness) == [1_000]
    verify(harness, platform, seller)
    harness.fire_timers("check_transfer")
    assert paid(harness) == [1_000, 1_000]


def test_connector_leaves_an_unverified_sellers_payment_out_of_the_file(harness, platform):
    seller, other = (a_verified_seller(harness, platform) for _ in range(2))
    withdraw(harness, platform, seller, 1_000)
    withdraw(harness, platform, other, 2_000)
    terms = {"account": "A", "currency": "CNY", "instant": False, "service_level": "SEPA"}
    rows = [
        {
            "end_to_end_id": transfer.end_to_end_id,
            "amount_minor": transfer.amount_minor,
            "state": "pending",
            **terms,
        }
        for transfer in harness.bank.submitted
    ]
    with harness.engine.begin() as connection:
        connector.insert_rows(
            connection, "transfers", [row | {"payee": b"x"} for row in rows], returning="seq"
        )

    def write_file():
        file = {"message_id": fresh("m"), "stage": "decided", "execution_day": "2026-11-23", "folder": "f"}
        with harness.engine.begin() as connection:
            waiting = sum(waiting_file["payments"] for waiting_file in connector.find_waiting(connection))
            assert connector.decide_file(connection, file | terms, at_most=9) == waiting
            return [
                payment["amount_minor"] for payment in connector.find_payments(connection, file["message_id"])
            ]

    unverify(harness, platform, seller)
    assert write_file() == [2_000]
    verify(harness, platform, seller, minutes_ago=20, valid_until=ago(10))
    assert write_file() == []
    verify(harness, platform, seller, minutes_ago=5)
    assert write_file() == [1_000]


def test_verifying_lifts_no_freeze_and_unfreezing_verifies_nobody(harness, platform):
    seller = a_verified_seller(harness, platform)
    whom = {"shop": platform.shop, "seller": seller, "why": "x"}
    run(harness, FreezeSeller(**whom, reason="legal"))
    assert withdraw(harness, platform, seller) == [UNDER_REVIEW]
    unverify(harness, platform, seller)
    run(harness, VerifySeller(**whom, reference="r"))
    assert paid(harness) == []
    harness.send_seller_requests(platform.verdict(seller, "unverified", decided_at=ahead(0)))
    run(harness, UnfreezeSeller(**whom))
    assert paid(harness) == []
    require(harness, platform, "off")
    assert paid(harness) == [1_000]


def test_account_in_another_name_needs_review_until_one_withdrawal_is_approved(harness, platform):
    seller = a_verified_seller(harness, platform, name="Eve Stranger")
    assert withdraw(harness, platform, seller, 100, withdrawal_id="w-1") == [UNDER_REVIEW]
    assert why(harness, platform, "w-1") == "under_review"
    assert why(harness, platform, "w-1", for_operators=True) == "name_mismatch"
    review(harness, platform, "w-1", RejectWithdrawal)
    assert withdraw(harness, platform, seller, 200, withdrawal_id="w-2") == [UNDER_REVIEW]
    review(harness, platform, "w-2")
    assert withdraw(harness, platform, seller, 300) == [ACCEPTED]
    verify(harness, platform, seller, name="STRANGER, Eve")
    assert withdraw(harness, platform, seller, 400) == [ACCEPTED], "a renewal under the same name"
    harness.send_seller_requests(platform.enrols(seller, destination_id="d-2"))
    assert withdraw(harness, platform, seller, destination_id="d-2") == [UNDER_REVIEW]
    verify(harness, platform, seller, minutes_ago=10, name="Third Person")
    assert withdraw(harness, platform, seller) == [UNDER_REVIEW]
    verify(harness, platform, seller, minutes_ago=5, name=DESTINATION["holder_name"].upper())
    assert withdraw(harness, platform, seller, 500) == [ACCEPTED]
    assert paid(harness) == [200, 300, 400, 500]


def test_approving_a_withdrawal_clears_a_name_mismatch_only_if_reviewers_saw_it(harness, platform):
    seller = a_verified_seller(harness, platform)
    set_limits(harness, platform.shop, seller, per_withdrawal=500)
    assert withdraw(harness, platform, seller, 600, withdrawal_id="w-1") == [OVER_LIMIT]
    review(harness, platform, "w-1")
    verify(harness, platform, seller, name="Eve Stranger")
    assert withdraw(harness, platform, seller, 100) == [UNDER_REVIEW]
    assert withdraw(harness, platform, seller, 700, withdrawal_id="w-2") == [OVER_LIMIT]
    with harness.engine.connect() as connection:
        facts = dict(ApproveWithdrawal(shop=platform.shop, withdrawal="w-2", why="x").facts(connection))
    assert facts["Account holder"].startswith("not the verified name")
    review(harness, platform, "w-2")
    assert withdraw(harness, platform, seller, 200) == [ACCEPTED]


def test_seller_verified_without_a_name_needs_review_for_the_first_withdrawal(harness, platform):
    require(harness, platform)
    seller = harness.a_seller(platform, available=10_000)
    run(harness, VerifySeller(shop=platform.shop, seller=seller, reference="r", why="x"))
    assert withdraw(harness, platform, seller, withdrawal_id="w") == [UNDER_REVIEW]
    review(harness, platform, "w")
    assert withdraw(harness, platform, seller) == [ACCEPTED]


def test_waiting_transfer_fails_when_the_verified_name_changes(make_harness):
    harness = make_harness(ScriptedBank(find=[NEVER_SEEN]))
    harness.transfer_tools = replace(harness.transfer_tools, arrival_seconds=0)
    platform = harness.platform(harness.a_shop())
    seller = harness.a_seller(platform, available=10_000)
    submissions = accept_only(harness, platform.withdraws(seller, 1_000))
    require(harness, platform)
    harness.handle(*submissions)
    verify(harness, platform, seller, name="Eve Stranger")
    for _ in range(2):
        harness.fire_timers("check_transfer")
    assert (harness.emitted[-1].type, harness.emitted[-1].data["reason"]) == (
        "payout.failed",
        "name_mismatch",
    )
    assert paid(harness) == []
    assert money(harness, platform, seller) == (10_000, 0)


def test_operator_payout_needs_a_verified_seller_and_warns_of_a_name_mismatch(harness, platform):
    seller = a_verified_seller(harness, platform)
    harness.execute("UPDATE shops SET closing_since = now() WHERE shop_id = :shop", shop=platform.shop)

    def act(kind, operator):
        command = kind(shop=platform.shop, seller=seller, destination="d-1")
        return run(harness, command, operator=operator, closing_notice_seconds=0)

    assert "not confirmed" not in str(act(ProposeSellerPayout, "ada").text)
    unverify(harness, platform, seller)
    with pytest.raises(NotYet, match="is not verified"):
        act(ApproveSellerPayout, "ben")
    with pytest.raises(CommandFailed, match="is not verified"):
        act(ProposeSellerPayout, "ada")
    verify(harness, platform, seller, name="Eve Stranger")
    with pytest.raises(CommandFailed, match="newer than the proposal"):
        act(ApproveSellerPayout, "ben")
    act(RejectSellerPayout, "ben")
    assert "not confirmed to be the verified name" in str(act(ProposeSellerPayout, "ada").text)
    act(ApproveSellerPayout, "ben")
    assert paid(harness) == [10_000]
