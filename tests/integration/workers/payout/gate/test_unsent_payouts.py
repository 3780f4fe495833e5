"""Accepted payouts stopped before the upload: debts, name mismatches, reviews and connector restores."""

from dataclasses import replace
from unittest.mock import patch

import pytest

from accounting.errors import CommandFailed
from holdfast.office.payouts.commands import ApproveWithdrawal, RejectWithdrawal, ResolveWithdrawal
from holdfast.office.payouts.pause_commands import ResumePayouts
from holdfast.office.sellers.commands import UnfreezeSeller
from tests.integration.workers.payout.gate.market import WITHDRAWAL
from tests.integration.workers.payout.gate.stops import STOPS, commit_file, discard_file
from tests.integration.workers.payout.identity.verification.verification_support import ago
from tests.workflow_support.banks import NEVER_SEEN, SETTLED, ScriptedBank
from tests.workflow_support.commands import execute
from workers.payout.withdrawals.store import count_in_review
from workers.query.records.status import find_withdrawal_statuses

at_each_stage = pytest.mark.parametrize("is_submitted", [False, True])


def verdict(market, status, minutes_ago, **more):
    market.harness.book_seller_requests(
        market.platform.verdict(market.seller, status, decided_at=ago(minutes_ago), **more)
    )
    market.settle()


def why(market, **more):
    with market.harness.engine.connect() as connection:
        [status] = find_withdrawal_statuses(connection, [(market.shop, f"w-{WITHDRAWAL}")], **more).values()
    return status.why


@at_each_stage
def test_debt_cancels_unsent_payouts_only_as_needed_and_after_seller_verification(market, is_submitted):
    small = market.harness.released_order(market.shop, splits={market.seller: 1_000}, currency="EUR")
    for amount in (WITHDRAWAL, 4_400, 500):
        market.withdraw(amount)
    if is_submitted:
        market.submit()
    verdict(market, "unverified", 30)
    market.charge_back(small)
    assert market.run_all() == set()
    assert market.failures() == []
    assert why(market) == "not_verified"
    verdict(market, "verified", 20)
    assert market.run_all() == {WITHDRAWAL}
    assert market.failures() == ["insufficient_funds"] * 2
    assert market.money() == {"in_payout": WITHDRAWAL, "available": 4_000}


def test_delayed_payout_waits_for_a_chargeback_in_a_backlog(market):
    market.withdraw()
    market.harness.execute("UPDATE transfers SET created_at = created_at - interval '1 hour'")
    with market.harness.backlog("payment.bank"):
        market.submit()
        assert market.open_transfers()[WITHDRAWAL].stage == "holdfast"
        market.charge_back(market.order)
    assert market.run_all() == set()
    assert market.money() == {}


def test_unsent_payment_is_cancelled_when_the_verified_name_changes(market):
    market.withdraw()
    market.submit()
    market.harness.book_seller_requests(
        market.platform.verdict(market.seller, decided_at=ago(1), name="Eve Stranger")
    )
    market.connector.write()
    assert market.run_all() == set()
    assert market.failures() == ["name_mismatch"]


@at_each_stage
def test_thiefs_payout_stays_in_review_after_freeze_reset_and_unfreeze(market, is_submitted):
    market.withdraw()
    if is_submitted:
        market.submit()
    STOPS["freeze"].make(market)
    with pytest.raises(CommandFailed, match="needs no review"):
        market.run(market.review(ApproveWithdrawal))
    with market.harness.engine.connect() as connection:
        before, _ = count_in_review(connection)
        market.reset_password()
        assert count_in_review(connection)[0] == before + 1
    assert "leaving" not in str(market.run(UnfreezeSeller(**market.seller_options)).text)
    assert market.run_all() == set()
    assert why(market) == "paused"
    assert why(market, for_operators=True) == "payout_review"
    market.run(market.review(ApproveWithdrawal))
    assert market.run_all() == set(), "one operator is not enough"
    market.by_two(market.review(RejectWithdrawal))
    assert market.run_all() == set()
    assert market.failures() == ["cancelled"]
    assert market.money() == {"available": 9_000}
    assert "withdrawal.pending" not in {event.type for event in market.harness.emitted}
    assert market.violations() == []


def test_second_password_reset_stops_a_payout_that_was_approved_after_the_first(market):
    market.withdraw()
    STOPS["pause"].make(market)
    market.reset_password()
    assert "still waits: paused" in market.by_two(market.review(ApproveWithdrawal)).text[0]
    market.harness.send_seller_requests(market.platform.enrols(market.seller, password="the second password"))
    market.reset_password()
    STOPS["pause"].lift(market)
    assert market.run_all() == set()


def test_payout_rejected_by_one_operator_stays_unsent_until_two_operators_approve_it(market):
    market.withdraw()
    market.submit()
    market.run(market.review(RejectWithdrawal))
    assert market.run_all() == set()
    assert market.failures() == []
    market.by_two(market.review(ApproveWithdrawal))
    assert market.run_all() == {WITHDRAWAL}


def test_rejection_holds_other_payouts_to_the_account_until_each_is_approved(market):
    market.withdraw()
    market.withdraw(1_000)
    market.submit()
    market.by_two(market.review(RejectWithdrawal))
    market.withdraw(2_000)
    assert market.run_all() == set()
    market.by_two(market.review(ApproveWithdrawal, 1_000))
    assert market.run_all() == {1_000}


@pytest.mark.parametrize("stop", ["freeze", "pause"])
def test_lifting_a_freeze_or_pause_logs_the_waiting_payouts(market, stop):
    market.withdraw()
    market.submit()
    STOPS[stop].make(market)
    market.withdraw(1_000)
    market.run(
        UnfreezeSeller(**market.seller_options)
        if stop == "freeze"
        else ResumePayouts(shop=market.shop, why="x")
    )
    leaving = market.harness.value(
        "SELECT details ->> 'leaving' FROM operator_actions ORDER BY action_id DESC"
    )
    assert all(text in leaving for text in ("w-5000, 50.00 EUR to d-1", "w-1000, 10.00 EUR to d-1"))


def backup(market):
    """Copy the journal; return the function that restores it."""
    connector = market.connector
    tables = ("payment_files", "transfers")
    copies = [
        connector.query(f"SELECT CAST(json_agg(t) AS text) FROM connector.{table} AS t")[0]
        for table in tables
    ]

    def restore():
        connector.forget_everything()
        for table, rows in zip(tables, copies, strict=True):
            market.harness.execute(
                f"INSERT INTO connector.{table} OVERRIDING SYSTEM VALUE"
                f" SELECT * FROM json_populate_recordset(NULL::connector.{table}, CAST(:rows AS json))",
                rows=rows,
            )
        market.restart_connector()

    return restore


@pytest.mark.parametrize("restored_to", ["holdfast", "connector", "file"])
def test_connector_restore_neither_revives_cancelled_payments_nor_repeats_sent_ones(market, restored_to):
    market.withdraw()
    market.withdraw(1_000, market.a_seller(10_000)[0])
    ids = {amount: transfer.end_to_end_id for amount, transfer in market.open_transfers().items()}
    restore = {"holdfast": backup(market)}
    market.submit()
    restore["connector"] = backup(market)
    commit_file(market)
    restore["file"] = backup(market)
    STOPS["removal"].make(market)
    discard_file(market)
    assert market.run_all() == {1_000}
    assert market.failures() == ["destination_removed"]
    # The gate has no row for the failed payout, so only the connector's record stops it now.
    restore[restored_to]()
    assert market.run_all() == {1_000}
    assert [market.connector.state(ids[amount]) for amount in (WITHDRAWAL, 1_000)] == [
        ("rejected", "destination_removed"),
        ("pending", None),
    ]


def test_cancelled_payment_resubmitted_after_a_restore_stays_rejected(market):
    market.withdraw()
    market.submit()
    id_ = market.open_transfers()[WITHDRAWAL].end_to_end_id
    STOPS["removal"].make(market)
    market.run_all()
    market.connector.forget_everything()
    market.restart_connector()
    assert market.connector.pay(id_, WITHDRAWAL)["state"] == "rejected"
    assert market.run_all() == set()


def test_sent_payment_is_not_cancelled_after_a_restore_lost_its_file(market):
    market.withdraw()
    market.submit()
    restore = backup(market)
    assert market.run_all() == {WITHDRAWAL}
    restore()
    STOPS["removal"].make(market)
    assert market.run_all() == {WITHDRAWAL}
    assert market.failures() == []


def test_cancellation_is_reported_only_after_it_is_durably_recorded(market):
    market.withdraw()
    market.submit()
    STOPS["removal"].make(market)
    with (
        patch("banks.iso20022.transport.kept_files.write_durably", side_effect=OSError("full")),
        pytest.raises(OSError, match="full"),
    ):
        market.connector.write()
    market.harness.fire_timers("check_transfer")
    assert market.failures() == []
    assert market.run_all() == set()
    assert market.failures() == ["destination_removed"]


def test_payment_resolved_as_not_paid_is_never_uploaded(market):
    market.withdraw()
    market.submit()
    market.harness.execute(
        "UPDATE transfers SET state = 'unknown' WHERE payout_id = :id",
        id=market.open_transfers()[WITHDRAWAL].key,
    )
    command = ResolveWithdrawal(shop=market.shop, withdrawal=f"w-{WITHDRAWAL}", made=False, evidence="x")
    execute(market.harness, command, end_unknown_after_seconds=0)
    assert market.run_all() == set()
    assert market.money() == {"available": 9_000}


@pytest.mark.parametrize("was_sent", [False, True])
def test_rejection_after_data_loss_restores_funds_only_if_the_bank_never_paid(market, was_sent):
    harness = market.harness
    bank = ScriptedBank(find=[SETTLED if was_sent else NEVER_SEEN])
    harness.transfer_tools = replace(harness.transfer_tools, bank=bank)
    market.withdraw()
    STOPS["freeze"].make(market)
    STOPS["data loss"].make(market)
    assert "may already have it" in market.by_two(market.review(RejectWithdrawal)).text
    market.submit()
    assert bank.asked == []
    assert market.failures() == []
    STOPS["data loss"].lift(market)
    market.submit()
    for _ in range(2):
        harness.fire_timers("check_transfer")
    assert bank.submitted == []
    assert market.money() == {"available": 4_000 if was_sent else 9_000}
    assert market.violations() == []
