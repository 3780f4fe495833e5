"""A seller who notices a thief during the cooling-off can stop the payout."""

from collections.abc import Iterator

import pytest

from accounting.audit.run import run_audit
from infra.rabbitmq.topology import PAYOUT_SELLER
from tests.integration.workers.payout.withdrawals.withdrawal_support import (
    ACCEPTED,
    COOLING_OFF,
    NEW_PASSWORD,
    let_time_pass,
    money,
    payout_of,
    set_limits,
    withdrawal_answers,
)
from tests.workflow_support.banks import NEVER_SEEN, NO_ANSWER, SETTLED, ScriptedBank
from tests.workflow_support.events import PASSWORD, WRONG_PASSWORD
from tests.workflow_support.races import side_by_side
from workers.messages import SubmitTransfer
from workers.payout.transfers.handlers import submit_transfers
from workers.query.records.status import find_withdrawal_statuses
from workers.recovery.decisions import compare_transfers
from workers.recovery.store import find_known_transfers
from workers.relay.reconciler import sweep

UNDER_REVIEW = ("withdrawal.pending", "under_review")
REMOVED = ("withdrawal.rejected", "unknown_destination")


@pytest.fixture(autouse=True)
def _audit_passes(engine) -> Iterator[None]:
    yield
    with engine.connect().execution_options(isolation_level="REPEATABLE READ") as connection:
        subjects = (
            "withdrawal",
            "review",
            "destination",
            "payouts_",
            "cancelled",
            "every_fact",
            "what_waited",
        )
        findings = [
            finding
            for finding in run_audit(connection)
            if any(word in finding.check.name for word in subjects)
        ]
    assert len(findings) > 7
    assert [finding for finding in findings if finding.violations] == []


@pytest.fixture
def run_as(cli):
    return lambda *arguments, by="ada": cli(*arguments, "--why", "seller called", "--operator", by)


def rob(harness, platform) -> str:
    """Add the destination `thief` to a new seller and withdraw 4,000 of 10,000 to it, as `w-<seller>`."""
    seller = harness.a_seller(platform, available=10_000)
    harness.send_seller_requests(platform.enrols(seller, destination_id="thief"))
    request = platform.withdraws(seller, 4_000, destination_id="thief", withdrawal_id=f"w-{seller}")
    assert withdrawal_answers(harness.seller_withdraws(request)) == [COOLING_OFF]
    return seller


def end_cooling_off(harness, seller):
    let_time_pass(harness, seller)
    return harness.fire_timers("resume_withdrawal")


def outcomes(emitted):
    return [(event.type, event.data.get("reason")) for event in emitted]


def test_password_change_sends_pending_withdrawals_to_review(harness, platform, run_as):
    seller = rob(harness, platform)
    bystander = rob(harness, platform)
    emitted = harness.send_seller_requests(platform.changes_password(seller, old="x" * 8, new=NEW_PASSWORD))
    assert withdrawal_answers(emitted) == [], "a wrong password changes nothing"
    emitted = harness.send_seller_requests(platform.changes_password(seller, old=PASSWORD, new=NEW_PASSWORD))
    assert withdrawal_answers(emitted) == [UNDER_REVIEW]
    assert end_cooling_off(harness, seller) == []
    assert (
        sweep(harness.transactions, grace_seconds=0, queue_depth=lambda _queue: 0)["cooled_off_withdrawals"]
        == 0
    )
    with harness.engine.connect() as connection:
        [status] = find_withdrawal_statuses(connection, [(platform.shop, f"w-{seller}")]).values()
    assert "under_review" in repr(status)
    for operator in ("ada", "grace"):
        assert money(harness, platform, seller) == (6_000, 4_000)
        assert run_as("withdrawal", "reject", platform.shop, f"w-{seller}", by=operator).exit_code == 0
    assert money(harness, platform, seller) == (10_000, 0)
    assert harness.bank.submitted == []
    assert withdrawal_answers(end_cooling_off(harness, bystander)) == [ACCEPTED]


def test_earlier_approval_does_not_survive_a_password_change(harness, platform, run_as):
    seller = harness.a_seller(platform, available=10_000)
    set_limits(harness, platform.shop, seller, per_withdrawal=1)
    harness.send_seller_requests(platform.enrols(seller, destination_id="d-2"))
    harness.seller_withdraws(platform.withdraws(seller, 4_000, destination_id="d-2", withdrawal_id="w"))
    for operator in ("ada", "grace"):
        assert run_as("withdrawal", "approve", platform.shop, "w", by=operator).exit_code == 0
    harness.relay()
    harness.send_seller_requests(platform.changes_password(seller, old=PASSWORD, new=NEW_PASSWORD))
    assert end_cooling_off(harness, seller) == []
    for operator in ("ada", "grace"):
        assert harness.value("SELECT state FROM withdrawals WHERE seller_id = :s", s=seller) == "pending"
        assert run_as("withdrawal", "approve", platform.shop, "w", by=operator).exit_code == 0
    harness.relay()
    assert [transfer.amount_minor for transfer in harness.bank.submitted] == [4_000]


def test_password_reset_sends_pending_withdrawals_to_review(harness, platform, run_as):
    seller = rob(harness, platform)
    request = platform.enrols(seller, password=NEW_PASSWORD)
    harness.send_seller_requests(request)
    for operator in ("ada", "grace"):
        event = ("--event", request.envelope.id)
        assert run_as("seller", "reset-password", platform.shop, seller, *event, by=operator).exit_code == 0
    assert ACCEPTED not in withdrawal_answers(end_cooling_off(harness, seller))
    assert (
        harness.value("SELECT over_limit FROM withdrawals WHERE seller_id = :s", s=seller)
        == "password_changed"
    )


def test_destination_removal_rejects_only_its_own_pending_withdrawals(harness, platform):
    seller = rob(harness, platform)
    set_limits(harness, platform.shop, seller, per_withdrawal=1)
    harness.seller_withdraws(platform.withdraws(seller, 1_000))
    removal = platform.removes_destination(seller, "thief")
    assert sorted(outcomes(harness.send_seller_requests(removal))) == [("seller.accepted", None), REMOVED]
    assert money(harness, platform, seller) == (9_000, 1_000)
    for again in (removal, platform.removes_destination(seller, "thief")):
        assert outcomes(harness.send_seller_requests(again)) == [("seller.accepted", None)]
    assert end_cooling_off(harness, seller) == []
    assert withdrawal_answers(
        harness.seller_withdraws(platform.withdraws(seller, 1, destination_id="thief"))
    ) == [REMOVED]
    emitted = harness.send_seller_requests(platform.enrols(seller, destination_id="thief"))
    assert outcomes(emitted) == [("seller.rejected", "conflicting_duplicate")]
    assert money(harness, platform, seller) == (9_000, 1_000)


def test_destination_removal_with_a_wrong_password_seller_or_destination_is_refused(harness, platform):
    seller = rob(harness, platform)
    for request, reason in (
        (platform.removes_destination(seller, "thief", password=WRONG_PASSWORD), "wrong_password"),
        (platform.removes_destination(seller, "d-1", sealed={"destination_id": "thief"}), "invalid_data"),
        (platform.removes_destination("nobody", "thief"), "unknown_seller"),
        (platform.removes_destination(seller, "d-9"), "unknown_destination"),
    ):
        assert outcomes(harness.send_seller_requests(request)) == [("seller.rejected", reason)]
    assert withdrawal_answers(end_cooling_off(harness, seller)) == [ACCEPTED]


def test_destination_removal_rejects_a_withdrawal_awaiting_its_password_check(harness, platform, run_as):
    seller = harness.a_seller(platform, available=10_000)
    harness.book_withdrawals(platform.withdraws(seller, 4_000))
    assert run_as("seller", "destination", "remove", platform.shop, seller, "d-1").exit_code == 0
    harness.run()
    assert withdrawal_answers(harness.emitted) == [REMOVED]
    assert money(harness, platform, seller) == (10_000, 0)


def test_operator_removing_a_destination_fails_its_unsent_transfer(harness, platform, run_as):
    seller = rob(harness, platform)
    harness.execute("INSERT INTO payout_pauses VALUES (:shop, now(), 'ada', 'theft')", shop=platform.shop)
    assert withdrawal_answers(end_cooling_off(harness, seller)) == [ACCEPTED]
    for stopped in ([payout_of(harness, seller).hex], []):
        removed = run_as("seller", "destination", "remove", platform.shop, seller, "thief", "--json")
        assert removed.json["stopped"] == stopped
    assert run_as("seller", "destination", "remove", platform.shop, seller, "d-9").exit_code == 1
    harness.execute("DELETE FROM payout_pauses")
    harness.relay()
    submit_transfers(
        harness.transactions,
        [SubmitTransfer(payout_ids=(payout_of(harness, seller),))],
        tools=harness.transfer_tools,
    )
    assert ("payout.failed", "destination_removed") in outcomes(harness.emitted)
    assert money(harness, platform, seller) == (10_000, 0)
    assert harness.bank.submitted == []
    with harness.engine.connect() as connection:
        known = [
            transfer
            for transfer in find_known_transfers(connection)
            if transfer.end_to_end_id == payout_of(harness, seller).hex
        ]
    assert len(known) == 1, "recovery does not expect it at the bank"
    assert list(compare_transfers(known, [])) == [], "recovery does not expect it at the bank"


def test_transfer_the_bank_never_received_is_not_resubmitted_to_a_removed_destination(make_harness):
    harness = make_harness(ScriptedBank(submit=[NO_ANSWER], find=[NEVER_SEEN]))
    platform = harness.platform(harness.a_shop())
    seller = rob(harness, platform)
    end_cooling_off(harness, seller)
    harness.send_seller_requests(platform.removes_destination(seller, "thief"))
    harness.fire_timers("check_transfer")
    assert money(harness, platform, seller) == (6_000, 4_000), "the first request may still arrive"
    harness.execute("UPDATE transfers SET refused_at = refused_at - interval '1 hour'")
    emitted = harness.fire_timers("check_transfer") + harness.fire_timers("check_transfer")
    assert outcomes(emitted) == [("payout.failed", "destination_removed")]
    assert money(harness, platform, seller) == (10_000, 0)
    assert len(harness.bank.submitted) == 1


@pytest.mark.parametrize("has_ended", [False, True])
def test_destination_removal_after_a_restore_does_not_refund_a_paid_withdrawal(make_harness, has_ended):
    harness = make_harness(ScriptedBank(find=[SETTLED]))
    platform = harness.platform(harness.a_shop())
    seller = rob(harness, platform)
    harness.execute(
        "INSERT INTO forgotten (forgotten_id, forgotten_until, server)"
        " VALUES (gen_random_uuid(), clock_timestamp(), '{}')"
    )
    if has_ended:
        harness.execute(
            "UPDATE forgotten SET state = 'ended', ended_at = clock_timestamp(), ended_by = 'ada'"
        )
    harness.send_seller_requests(platform.removes_destination(seller, "thief"))
    harness.execute("DELETE FROM forgotten")
    assert money(harness, platform, seller) == (6_000, 4_000)
    end_cooling_off(harness, seller)
    assert outcomes(harness.emitted)[-1] == ("payout.settled", None)
    assert money(harness, platform, seller) == (6_000, 0)
    assert harness.bank.submitted == []


def test_removal_racing_the_cooling_off_either_pays_or_restores_the_money(harness, platform):
    for _ in range(5):
        seller = rob(harness, platform)
        let_time_pass(harness, seller)
        removal = platform.removes_destination(seller, "thief")
        side_by_side(
            lambda removal=removal: harness.send_seller_requests(removal),
            lambda: harness.fire_timers("resume_withdrawal"),
        )
        is_sent = payout_of(harness, seller).hex in {
            transfer.end_to_end_id for transfer in harness.bank.submitted
        }
        assert money(harness, platform, seller) == ((6_000, 4_000) if is_sent else (10_000, 0))


def test_an_enrolment_does_not_overtake_an_earlier_password_change(harness, platform):
    seller = harness.a_seller(platform)
    new = "a new and long password"
    with harness.backlog(PAYOUT_SELLER):
        change = platform.changes_password(seller, old=PASSWORD, new=new)
        assert harness.send_seller_requests(change) == []
        assert harness.send_seller_requests(platform.enrols(seller, password=new, destination_id="new")) == []
    assert [event.type for event in harness.emitted] == ["seller.accepted", "seller.accepted"]
