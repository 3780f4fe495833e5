"""How each bank status changes a transfer."""

import itertools
from collections import Counter
from dataclasses import replace
from datetime import UTC, datetime, timedelta

import pytest

from ledger.postings import ACCOUNTS_OF, PostingKind
from ledger.states import OPEN_STATES, EndVerdict, TransferState
from workers.payout.instructions import BankStatus, TransferAnswer
from workers.payout.transfers.decisions import (
    AfterRefusal,
    Instruction,
    NotResolvable,
    ReportedEntry,
    TransferChange,
    TransferSource,
    check_delay_ms,
    contradicts,
    decide_late,
    decide_never_seen,
    decide_resolution,
    decide_transfer,
    decide_unusable_response,
    matches_instruction,
    mismatches_transfer,
    posting_kind_for,
)

_S = TransferState
_B = BankStatus
_P = PostingKind


_SUBMITTED = "payout.submitted"
_SETTLED = "payout.settled"


_FAILED = "payout.failed"
_RETURNED = "payout.returned"


# How each bank status changes a transfer; combinations that are not listed change nothing.
_CHANGES = {
    **{
        (state, status): change
        for state in (_S.READY, _S.SENDING, _S.UNKNOWN)
        for status, change in {
            _B.PENDING: (_S.SUBMITTED, (), (_SUBMITTED,)),
            _B.SETTLED: (_S.SETTLED, (_P.PAYOUT_SETTLED,), (_SUBMITTED, _SETTLED)),
        }.items()
    },
    (_S.SUBMITTED, _B.SETTLED): (_S.SETTLED, (_P.PAYOUT_SETTLED,), (_SETTLED,)),
    **{(state, _B.REJECTED): (_S.FAILED, (_P.PAYOUT_FAILED,), (_FAILED,)) for state in OPEN_STATES},
    **{
        (state, _B.RETURNED): (
            _S.RETURNED,
            (_P.PAYOUT_SETTLED, _P.PAYOUT_RETURNED),
            (_SUBMITTED, _SETTLED, _RETURNED),
        )
        for state in OPEN_STATES
    },
    (_S.SENDING, _B.UNKNOWN): (_S.UNKNOWN, (), ()),
    (_S.SENDING, _B.NEVER_SEEN): (_S.UNKNOWN, (), ()),
    (_S.SENDING, _B.REFUSED): (_S.UNKNOWN, (), ()),
    (_S.SETTLED, _B.RETURNED): (_S.RETURNED, (_P.PAYOUT_RETURNED,), (_RETURNED,)),
}


@pytest.mark.parametrize("state", TransferState)
def test_each_bank_status_causes_the_expected_change_in_each_state(state: TransferState) -> None:
    for status in BankStatus:
        change = decide_transfer(state, TransferAnswer(status))
        expected = _CHANGES.get((state, status))
        assert (change and (change.state, change.postings, change.events)) == expected, status


def test_only_an_opposite_final_bank_status_contradicts_a_finished_transfer() -> None:
    """
    An outdated status is no contradiction, because the transfer may have progressed between the
    status query and the bank's response.
    """
    assert {
        (state, status)
        for state, status in itertools.product(TransferState, BankStatus)
        if contradicts(state, TransferAnswer(status))
    } == {
        (_S.FAILED, _B.SETTLED),
        (_S.FAILED, _B.RETURNED),
        (_S.SETTLED, _B.REJECTED),
        (_S.RETURNED, _B.REJECTED),
    }


@pytest.mark.parametrize(
    "status", [BankStatus.UNKNOWN, BankStatus.NEVER_SEEN, BankStatus.REFUSED, BankStatus.PENDING]
)
def test_non_final_bank_status_moves_no_money(status: BankStatus) -> None:
    for state in TransferState:
        change = decide_transfer(state, TransferAnswer(status))
        assert change is None or change.postings == (), state


def test_any_sequence_of_bank_statuses_leaves_the_money_in_one_account() -> None:
    for statuses in itertools.product(BankStatus, repeat=3):
        _ends_in_one_place(statuses)


def _ends_in_one_place(statuses: tuple[BankStatus, ...]) -> None:
    state = TransferState.SENDING
    accounts = {"in_payout": 1, "available": 0, "bank_cash": 0}
    for status in statuses:
        change = decide_transfer(state, TransferAnswer(status))
        if change is None:
            continue
        state = change.state
        for kind in change.postings:
            debit, credit = ACCOUNTS_OF[kind]
            accounts[debit] -= 1
            accounts[credit] += 1
    where = {
        TransferState.SETTLED: "bank_cash",
        TransferState.FAILED: "available",
        TransferState.RETURNED: "available",
    }.get(state, "in_payout")
    assert accounts == {"in_payout": 0, "available": 0, "bank_cash": 0} | {where: 1}, statuses


def test_status_query_delay_grows_from_a_second_to_an_hour() -> None:
    delays = [check_delay_ms(tries) for tries in range(1_000)]
    assert delays == sorted(delays)
    assert (delays[0], delays[-1]) == (1_000, 3_600_000)


@pytest.mark.parametrize(
    ("answer", "differs"),
    [
        (TransferAnswer(_B.SETTLED), False),
        (TransferAnswer(_B.SETTLED, None, 1041, "EUR"), False),
        (TransferAnswer(_B.SETTLED, None, 1031, "EUR"), True),
        (TransferAnswer(_B.SETTLED, None, 0, "EUR"), True),
        (TransferAnswer(_B.SETTLED, None, 1041, "USD"), True),
        (
            TransferAnswer(
                status=_B.RETURNED, reason="AC04", amount_minor=None, currency=None, returned_minor=1
            ),
            False,
        ),
        (
            TransferAnswer(
                status=_B.RETURNED, reason="AC04", amount_minor=1041, currency="EUR", returned_minor=1041
            ),
            False,
        ),
        (
            TransferAnswer(
                status=_B.RETURNED, reason="AC04", amount_minor=None, currency=None, returned_minor=1042
            ),
            True,
        ),
        (
            TransferAnswer(
                status=_B.RETURNED, reason="AC04", amount_minor=None, currency=None, returned_minor=0
            ),
            True,
        ),
    ],
)
def test_response_with_another_amount_or_currency_mismatches_the_transfer(
    answer: TransferAnswer, *, differs: bool
) -> None:
    assert mismatches_transfer(answer, amount_minor=1041, currency="EUR") is differs


NOON = datetime(2026, 1, 1, 12, tzinfo=UTC)
MINUTE = timedelta(minutes=1)


@pytest.mark.parametrize(
    ("never_seen_at", "asked_at", "means"),
    [
        (None, NOON + MINUTE - timedelta(microseconds=1), AfterRefusal.TOO_EARLY),
        (None, NOON + MINUTE, AfterRefusal.REPORTED_ONCE),
        (NOON + MINUTE, NOON + MINUTE, AfterRefusal.REPORTED_ONCE),
        (NOON + MINUTE, NOON + MINUTE + timedelta(microseconds=1), AfterRefusal.NOT_EXECUTED),
    ],
)
def test_refused_transfer_fails_only_after_the_bank_twice_reports_it_never_seen(
    never_seen_at: datetime | None, asked_at: datetime, means: AfterRefusal
) -> None:
    """
    Both status queries must be made after the submission can no longer be in transit.
    Two simultaneous queries count as one.
    """
    assert (
        decide_never_seen(refused_at=NOON, never_seen_at=never_seen_at, asked_at=asked_at, arrival=MINUTE)
        is means
    )


SENT = Instruction(500, "EUR", "sim/A", None)


@pytest.mark.parametrize(
    ("entry", "instruction", "is_only_bank", "matches"),
    [
        (ReportedEntry(500, "EUR", "sim/A", came_back=False), SENT, False, True),
        (ReportedEntry(499, "EUR", "sim/A", came_back=False), SENT, False, False),
        (ReportedEntry(500, "USD", "sim/A", came_back=False), SENT, False, False),
        (ReportedEntry(500, "EUR", "sim/B", came_back=False), SENT, True, False),
        (ReportedEntry(500, "EUR", None, came_back=False), Instruction(500, "EUR", None, None), True, True),
        (
            ReportedEntry(500, "EUR", "sim/A", came_back=False),
            Instruction(500, "EUR", None, None),
            False,
            False,
        ),
        (ReportedEntry(475, "EUR", "sim/A", came_back=True), SENT, False, True),
        (ReportedEntry(501, "EUR", "sim/A", came_back=True), SENT, False, False),
        (
            ReportedEntry(475, "EUR", "sim/A", came_back=True),
            Instruction(500, "EUR", "sim/A", 475),
            False,
            True,
        ),
        (
            ReportedEntry(500, "EUR", "sim/A", came_back=True),
            Instruction(500, "EUR", "sim/A", 475),
            False,
            False,
        ),
    ],
)
def test_statement_entry_matches_a_transfer_by_account_currency_and_amount(
    entry: ReportedEntry, instruction: Instruction, *, is_only_bank: bool, matches: bool
) -> None:
    assert matches_instruction(entry, instruction, is_only_bank=is_only_bank) is matches


def test_statement_entry_that_returns_the_whole_amount_matches_its_transfer():
    assert matches_instruction(ReportedEntry(500, "EUR", "sim/A", came_back=True), SENT, is_only_bank=False)


def test_superseded_attempt_matches_a_return_entry_only_if_that_return_is_booked():
    entry = ReportedEntry(475, "EUR", "sim/A", came_back=True)
    superseded = replace(SENT, is_over=True)
    assert not matches_instruction(entry, superseded, is_only_bank=True)
    assert matches_instruction(entry, replace(superseded, returned_minor=475), is_only_bank=True)


OWN_ACCOUNT = {
    TransferSource.SELLER: "available",
    TransferSource.FEES: "fees",
    TransferSource.RECOVERED: "recovered",
}


def balances_after(source, *postings):
    """Reserve an owner's whole 100.00 and book the postings. What reaches `bank_cash` is paid out."""
    balances = Counter({OWN_ACCOUNT[source]: 100_00})
    for kind in (_P.PAYOUT_RESERVED, *postings):
        debit, credit = ACCOUNTS_OF[posting_kind_for(source, kind)]
        balances[debit] -= 100_00
        balances[credit] += 100_00
    return {account: amount for account, amount in balances.items() if amount}


@pytest.mark.parametrize("source", TransferSource)
def test_payout_is_either_paid_or_restored_to_its_source_balance(source):
    assert balances_after(source, _P.PAYOUT_SETTLED) == {"bank_cash": 100_00}
    assert balances_after(source, _P.PAYOUT_FAILED) == {OWN_ACCOUNT[source]: 100_00}
    assert balances_after(source, _P.PAYOUT_SETTLED, _P.PAYOUT_RETURNED) == {OWN_ACCOUNT[source]: 100_00}


RESOLVED = {
    EndVerdict.MADE: (_S.SETTLED, _P.PAYOUT_SETTLED),
    EndVerdict.NOT_MADE: (_S.FAILED, _P.PAYOUT_FAILED),
}


@pytest.mark.parametrize("source", TransferSource)
@pytest.mark.parametrize(
    ("verdict", "status", "is_paid"),
    [
        (EndVerdict.NOT_MADE, _B.SETTLED, True),
        (EndVerdict.NOT_MADE, _B.RETURNED, False),
        (EndVerdict.MADE, _B.REJECTED, False),
        (EndVerdict.MADE, _B.RETURNED, False),
    ],
)
def test_contrary_bank_status_corrects_a_manual_resolution_once(source, verdict, status, is_paid):
    state, booked = RESOLVED[verdict]
    change = decide_late(verdict, state, TransferAnswer(status))
    account = "bank_cash" if is_paid else OWN_ACCOUNT[source]
    assert balances_after(source, booked, *change.postings) == {account: 100_00}
    assert (change.state, change.events[-1]) == (
        (_S.SETTLED, _SETTLED) if is_paid else (_S.RETURNED, _RETURNED)
    )
    assert decide_late(verdict, change.state, TransferAnswer(status)) is None


@pytest.mark.parametrize(
    ("verdict", "agreement"), [(EndVerdict.MADE, _B.SETTLED), (EndVerdict.NOT_MADE, _B.REJECTED)]
)
def test_agreeing_or_non_final_bank_status_leaves_a_manual_resolution_unchanged(verdict, agreement):
    state, _ = RESOLVED[verdict]
    for status in (agreement, _B.PENDING, _B.UNKNOWN, _B.NEVER_SEEN, _B.REFUSED):
        assert decide_late(verdict, state, TransferAnswer(status)) is None, status


def test_an_unusable_response_makes_the_status_unknown_and_moves_no_money():
    for state in (_S.SENDING, _S.SUBMITTED):
        assert decide_unusable_response(state) == TransferChange(_S.UNKNOWN, postings=(), events=())
    assert decide_unusable_response(_S.UNKNOWN) is None


DAY = timedelta(days=1)


@pytest.mark.parametrize(
    ("state", "is_doubted", "waited", "obstacle"),
    [
        (_S.UNKNOWN, False, DAY - timedelta(microseconds=1), NotResolvable.TOO_EARLY),
        (_S.UNKNOWN, False, DAY, None),
        (_S.SENDING, False, 9 * DAY, None),
        (_S.READY, False, 9 * DAY, NotResolvable.AT_THE_BANK),
        (_S.SUBMITTED, False, 9 * DAY, NotResolvable.AT_THE_BANK),
        (_S.SUBMITTED, True, MINUTE, NotResolvable.TOO_EARLY),
        (_S.SUBMITTED, True, DAY, None),
        (_S.SETTLED, True, 9 * DAY, NotResolvable.ENDED),
        (_S.FAILED, True, 9 * DAY, NotResolvable.ENDED),
        (_S.RETURNED, True, 9 * DAY, NotResolvable.ENDED),
    ],
)
def test_manual_resolution_requires_a_day_without_a_reliable_status(state, is_doubted, waited, obstacle):
    found = decide_resolution(state, is_doubted=is_doubted, waiting_since=NOON, now=NOON + waited, bound=DAY)
    assert found is obstacle
