"""Differences between a restored database and the bank, and which need manual review."""

import pytest

from workers.payout.instructions import BankStatus, ListedTransfer
from workers.recovery.decisions import (
    ABANDONED,
    GIVEN_UP,
    SETTLED_BY_HAND,
    DiscrepancyKind,
    KnownTransfer,
    compare_transfers,
    may_be_old,
)


def known(state: str, *, amount: int = 100, id_: str = "a") -> KnownTransfer:
    return KnownTransfer(id_, state, amount, "CNY")


def listed(bank_status: BankStatus, *, amount: int = 100, id_: str = "a") -> ListedTransfer:
    return ListedTransfer(
        position=1, end_to_end_id=id_, status=bank_status, amount_minor=amount, currency="CNY"
    )


@pytest.mark.parametrize(
    ("state", "bank_status"),
    [
        ("settled", BankStatus.SETTLED),
        # The list of returns reports it automatically.
        ("settled", BankStatus.RETURNED),
        ("returned", BankStatus.RETURNED),
        ("failed", BankStatus.REJECTED),
        # Whatever is still open, the bank is asked about.
        *[
            (state, bank_status)
            for state in ("sending", "unknown", "submitted")
            for bank_status in list(BankStatus)[:4]
        ],
        # Lost, resent, and not yet submitted: it goes out under the id that the bank knows.
        *[(state, BankStatus.SETTLED) for state in ("checking", "pending", "proposed", "ready", "waiting")],
        # A refund that was begun anew, or came back after it had settled.
        (GIVEN_UP, BankStatus.REJECTED),
        (GIVEN_UP, BankStatus.RETURNED),
        # Refused, and nothing of it has left.
        ("rejected", BankStatus.REJECTED),
        ("rejected", BankStatus.RETURNED),
    ],
)
def test_transfer_matching_the_bank_or_awaiting_automatic_update_is_no_discrepancy(
    state: str, bank_status: BankStatus
) -> None:
    assert list(compare_transfers([known(state)], [listed(bank_status)])) == []


@pytest.mark.parametrize("bank_status", [BankStatus.PENDING, BankStatus.SETTLED, BankStatus.RETURNED])
def test_bank_executed_transfer_missing_from_the_database_is_a_discrepancy(
    bank_status: BankStatus,
) -> None:
    (decision,) = compare_transfers([], [listed(bank_status)])
    assert (decision.what, decision.subject) == (DiscrepancyKind.UNKNOWN_TO_US, "a")
    assert "1.00 CNY" in decision.detail


def test_bank_rejected_transfer_missing_from_the_database_is_no_discrepancy() -> None:
    assert list(compare_transfers([], [listed(BankStatus.REJECTED)])) == []


@pytest.mark.parametrize("bank_status", [BankStatus.PENDING, BankStatus.SETTLED])
def test_transfer_recorded_as_rejected_but_paid_by_the_bank_is_a_discrepancy(
    bank_status: BankStatus,
) -> None:
    """
    After a restore, the withdrawal was resent before its funds had been released again, and was
    rejected for good. The bank had already paid the original.
    """
    (decision,) = compare_transfers([known("rejected")], [listed(bank_status)])
    assert decision.what is DiscrepancyKind.PAID_THOUGH_REFUSED
    assert not may_be_old(decision)


@pytest.mark.parametrize("state", ["submitted", "settled", "failed", "returned", GIVEN_UP])
def test_accepted_transfer_that_the_bank_does_not_list_needs_a_decision(state: str) -> None:
    (decision,) = compare_transfers([known(state)], [])
    assert decision.what is DiscrepancyKind.UNKNOWN_TO_BANK


@pytest.mark.parametrize(
    "state", ["checking", "pending", "ready", "waiting", "rejected", "sending", "unknown", SETTLED_BY_HAND]
)
def test_possibly_unsent_transfer_is_no_discrepancy_if_the_bank_lacks_it(state: str) -> None:
    assert list(compare_transfers([known(state)], [])) == []


def test_transfer_amount_that_differs_between_database_and_bank_is_flagged_for_review() -> None:
    (decision,) = compare_transfers([known("submitted")], [listed(BankStatus.SETTLED, amount=99)])
    assert decision.what is DiscrepancyKind.OTHER_AMOUNT


@pytest.mark.parametrize(
    ("state", "bank_status"),
    [
        ("failed", BankStatus.SETTLED),
        ("failed", BankStatus.RETURNED),
        ("settled", BankStatus.REJECTED),
        ("settled", BankStatus.PENDING),
        ("returned", BankStatus.SETTLED),
        (GIVEN_UP, BankStatus.SETTLED),
        (ABANDONED, BankStatus.SETTLED),
    ],
)
def test_different_final_status_at_the_bank_needs_a_decision(state: str, bank_status: BankStatus) -> None:
    (decision,) = compare_transfers([known(state)], [listed(bank_status)])
    assert decision.what is DiscrepancyKind.OTHER_END
    assert decision.remedy
