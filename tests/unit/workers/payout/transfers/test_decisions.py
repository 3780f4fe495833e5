"""How each bank status changes a transfer."""

import itertools
from datetime import UTC, datetime, timedelta

import pytest

from ledger.postings import ACCOUNTS_OF, PostingKind
from ledger.states import OPEN_STATES, TransferState
from workers.payout.instructions import BankStatus, TransferAnswer
from workers.payout.transfers.decisions import (
    AfterRefusal,
    Instruction,
    ReportedEntry,
    check_delay_ms,
    contradicts,
    decide_never_seen,
    decide_transfer,
    matches_instruction,
    mismatches_transfer,
)

_S, _W, _P = TransferState, BankStatus, PostingKind


_SUBMITTED, _SETTLED = "payout.submitted", "payout.settled"


_FAILED, _RETURNED = "payout.failed", "payout.returned"


# What the bank's word makes of a transfer; what is not here changes nothing.
_CHANGES = {
    **{
        (state, word): change
        for state in (_S.READY, _S.SENDING, _S.UNKNOWN)
        for word, change in {
            _W.PENDING: (_S.SUBMITTED, (), (_SUBMITTED,)),
            _W.SETTLED: (_S.SETTLED, (_P.PAYOUT_SETTLED,), (_SUBMITTED, _SETTLED)),
        }.items()
    },
    (_S.SUBMITTED, _W.SETTLED): (_S.SETTLED, (_P.PAYOUT_SETTLED,), (_SETTLED,)),
    **{(state, _W.REJECTED): (_S.FAILED, (_P.PAYOUT_FAILED,), (_FAILED,)) for state in OPEN_STATES},
    **{
        (state, _W.RETURNED): (
            _S.RETURNED,
            (_P.PAYOUT_SETTLED, _P.PAYOUT_RETURNED),
            (_SUBMITTED, _SETTLED, _RETURNED),
        )
        for state in OPEN_STATES
    },
    (_S.SENDING, _W.UNKNOWN): (_S.UNKNOWN, (), ()),
    (_S.SENDING, _W.NEVER_SEEN): (_S.UNKNOWN, (), ()),
    (_S.SENDING, _W.REFUSED): (_S.UNKNOWN, (), ()),
    (_S.SETTLED, _W.RETURNED): (_S.RETURNED, (_P.PAYOUT_RETURNED,), (_RETURNED,)),
}


@pytest.mark.parametrize("state", TransferState)
def test_every_bank_status_in_every_state(state: TransferState) -> None:
    for word in BankStatus:
        change = decide_transfer(state, TransferAnswer(word))
        expected = _CHANGES.get((state, word))
        assert (change and (change.state, change.postings, change.events)) == expected, word


def test_only_another_final_status_contradicts_the_first() -> None:
    """Words that come late do not: asked before, and answered when it had gone on."""
    assert {
        (state, word)
        for state, word in itertools.product(TransferState, BankStatus)
        if contradicts(state, TransferAnswer(word))
    } == {
        (_S.FAILED, _W.SETTLED),
        (_S.FAILED, _W.RETURNED),
        (_S.SETTLED, _W.REJECTED),
        (_S.RETURNED, _W.REJECTED),
    }


@pytest.mark.parametrize(
    "word", [BankStatus.UNKNOWN, BankStatus.NEVER_SEEN, BankStatus.REFUSED, BankStatus.PENDING]
)
def test_silence_moves_no_money(word: BankStatus) -> None:
    for state in TransferState:
        change = decide_transfer(state, TransferAnswer(word))
        assert change is None or change.postings == (), state


def test_any_sequence_of_bank_statuses_leaves_the_money_in_one_place() -> None:
    for words in itertools.product(BankStatus, repeat=3):
        _ends_in_one_place(words)


def _ends_in_one_place(words: tuple[BankStatus, ...]) -> None:
    state, accounts = TransferState.SENDING, {"in_payout": 1, "available": 0, "bank_cash": 0}
    for word in words:
        change = decide_transfer(state, TransferAnswer(word))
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
    assert accounts == {"in_payout": 0, "available": 0, "bank_cash": 0} | {where: 1}, words


def test_the_bank_is_asked_soon_at_first_and_never_less_than_hourly() -> None:
    delays = [check_delay_ms(tries) for tries in range(1_000)]
    assert delays == sorted(delays)
    assert (delays[0], delays[-1]) == (1_000, 3_600_000)


@pytest.mark.parametrize(
    ("answer", "differs"),
    [
        (TransferAnswer(_W.SETTLED), False),
        (TransferAnswer(_W.SETTLED, None, 1041, "EUR"), False),
        (TransferAnswer(_W.SETTLED, None, 1031, "EUR"), True),
        (TransferAnswer(_W.SETTLED, None, 0, "EUR"), True),
        (TransferAnswer(_W.SETTLED, None, 1041, "USD"), True),
        (TransferAnswer(_W.RETURNED, "AC04", None, None, 1), False),
        (TransferAnswer(_W.RETURNED, "AC04", 1041, "EUR", 1041), False),
        (TransferAnswer(_W.RETURNED, "AC04", None, None, 1042), True),
        (TransferAnswer(_W.RETURNED, "AC04", None, None, 0), True),
    ],
)
def test_only_the_money_of_the_instruction_is_its_answer(answer: TransferAnswer, *, differs: bool) -> None:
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
def test_a_refusal_is_final_once_the_bank_has_twice_never_seen_it_late_enough(
    never_seen_at: datetime | None, asked_at: datetime, means: AfterRefusal
) -> None:
    """Two questions at the same moment are one; a copy that is still on its way would make both wrong."""
    assert (
        decide_never_seen(refused_at=NOON, never_seen_at=never_seen_at, asked_at=asked_at, arrival=MINUTE)
        is means
    )


SENT = Instruction(500, "EUR", "sim/A", None)


@pytest.mark.parametrize(
    ("line", "instruction", "is_only_bank", "proves"),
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
def test_a_line_proves_an_instruction_of_its_account_currency_and_amount(
    line: ReportedEntry, instruction: Instruction, *, is_only_bank: bool, proves: bool
) -> None:
    assert matches_instruction(line, instruction, is_only_bank=is_only_bank) is proves
