"""State transitions of a transfer, driven by the bank's responses: pure rules."""

from dataclasses import dataclass
from datetime import datetime, timedelta
from enum import StrEnum
from uuid import UUID

from ledger.postings import PostingKind
from ledger.states import OPEN_STATES, EndVerdict, TransferState
from workers.payout.instructions import BankStatus, TransferAnswer


class TransferSource(StrEnum):
    """The funds that a transfer pays out: a seller's, or the platform balance (fees or clawbacks)."""

    SELLER = "seller"
    FEES = "fees"
    RECOVERED = "recovered"


_OWN_KINDS: dict[TransferSource, dict[PostingKind, PostingKind]] = {
    TransferSource.FEES: {
        PostingKind.PAYOUT_RESERVED: PostingKind.FEES_PAYOUT_RESERVED,
        PostingKind.PAYOUT_SETTLED: PostingKind.SHOP_PAYOUT_SETTLED,
        PostingKind.PAYOUT_FAILED: PostingKind.FEES_PAYOUT_FAILED,
        PostingKind.PAYOUT_RETURNED: PostingKind.FEES_PAYOUT_RETURNED,
        PostingKind.PAYOUT_PAID_LATE: PostingKind.FEES_PAYOUT_PAID_LATE,
    },
    TransferSource.RECOVERED: {
        PostingKind.PAYOUT_RESERVED: PostingKind.RECOVERED_PAYOUT_RESERVED,
        PostingKind.PAYOUT_SETTLED: PostingKind.SHOP_PAYOUT_SETTLED,
        PostingKind.PAYOUT_FAILED: PostingKind.RECOVERED_PAYOUT_FAILED,
        PostingKind.PAYOUT_RETURNED: PostingKind.RECOVERED_PAYOUT_RETURNED,
        PostingKind.PAYOUT_PAID_LATE: PostingKind.RECOVERED_PAYOUT_PAID_LATE,
    },
}


def posting_kind_for(source: TransferSource, kind: PostingKind) -> PostingKind:
    """Map the posting `kind` of a seller's payout to its equivalent for `source`."""
    return kind if source is TransferSource.SELLER else _OWN_KINDS[source][kind]


@dataclass(frozen=True, slots=True)
class TransferChange:
    """A transfer's transition: the next state, the postings and the event types."""

    state: TransferState
    postings: tuple[PostingKind, ...] = ()
    events: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class InstructionUpdate:
    """
    An update to a locked instruction row; minor units. An unchanged state records only a status query.

    `refused` is True if the bank refused the submission, False if a later submission was not refused.
    """

    key: UUID
    state: TransferState
    reason: str | None = None
    detail: str | None = None
    refused: bool | None = None
    never_seen: bool = False
    doubted: bool = False
    returned_minor: int | None = None
    # Set on submission: the operating account to debit.
    cash_account: str | None = None


_SUBMITTED = "payout.submitted"
_SETTLED = "payout.settled"
_FAILED = "payout.failed"
_RETURNED = "payout.returned"


def decide_transfer(  # noqa: PLR0911 - one return for each cell of the table
    state: TransferState, answer: TransferAnswer
) -> TransferChange | None:
    """
    Return the transition for the bank's response, or None if nothing changes.

    A timeout is not a failure: the transfer becomes unknown and is polled until the bank answers. Only a
    rejection, or the return of a settled transfer, brings the money back. An event may be listed again; its
    id is derived, so it is published as new only once.
    """
    if state in {TransferState.FAILED, TransferState.RETURNED}:
        return None
    if state is TransferState.SETTLED:
        if answer.status is BankStatus.RETURNED:
            return TransferChange(TransferState.RETURNED, (PostingKind.PAYOUT_RETURNED,), (_RETURNED,))
        return None
    match answer.status:
        case BankStatus.PENDING:
            if state is TransferState.SUBMITTED:
                return None
            return TransferChange(TransferState.SUBMITTED, (), (_SUBMITTED,))
        case BankStatus.SETTLED:
            events = (_SETTLED,) if state is TransferState.SUBMITTED else (_SUBMITTED, _SETTLED)
            return TransferChange(TransferState.SETTLED, (PostingKind.PAYOUT_SETTLED,), events)
        case BankStatus.REJECTED:
            return TransferChange(TransferState.FAILED, (PostingKind.PAYOUT_FAILED,), (_FAILED,))
        case BankStatus.RETURNED:
            return TransferChange(
                TransferState.RETURNED,
                (PostingKind.PAYOUT_SETTLED, PostingKind.PAYOUT_RETURNED),
                (_SUBMITTED, _SETTLED, _RETURNED),
            )
        case BankStatus.NEVER_SEEN | BankStatus.REFUSED | BankStatus.UNKNOWN:
            return TransferChange(TransferState.UNKNOWN) if state is TransferState.SENDING else None


def contradicts(state: TransferState, answer: TransferAnswer) -> bool:
    """
    Return whether the bank reverses a final status; nothing is booked, and operators must ask the bank.

    A stale status is not a contradiction: pending after a final state, or settled after a return.
    """
    if state is TransferState.FAILED:
        return answer.status in {BankStatus.SETTLED, BankStatus.RETURNED}
    return state in {TransferState.SETTLED, TransferState.RETURNED} and answer.status is BankStatus.REJECTED


def mismatches_transfer(answer: TransferAnswer, *, amount_minor: int, currency: str) -> bool:
    """
    Return whether the reported amount or currency mismatches the instruction, making the response unusable.

    A returned amount must be positive and no more than the amount sent.
    """
    returned_minor = amount_minor if answer.returned_minor is None else answer.returned_minor
    return (
        answer.amount_minor not in {None, amount_minor}
        or answer.currency not in {None, currency}
        or not 1 <= returned_minor <= amount_minor
    )


def decide_unusable_response(state: TransferState) -> TransferChange | None:
    """Move an open transfer to `unknown` after an untrustworthy bank response; None if it already is."""
    return None if state is TransferState.UNKNOWN else TransferChange(TransferState.UNKNOWN)


def decide_late(verdict: EndVerdict, state: TransferState, answer: TransferAnswer) -> TransferChange | None:
    """
    Return the transition if the bank contradicts a manual resolution, otherwise None.

    An instruction resolved as not made that the bank paid is booked as paid late. An instruction resolved as
    made that the bank did not pay is booked as a return.
    """
    match verdict, state, answer.status:
        case EndVerdict.NOT_MADE, TransferState.FAILED, BankStatus.SETTLED:
            return TransferChange(
                TransferState.SETTLED, (PostingKind.PAYOUT_PAID_LATE,), (_SUBMITTED, _SETTLED)
            )
        case EndVerdict.NOT_MADE, TransferState.FAILED, BankStatus.RETURNED:
            return TransferChange(
                TransferState.RETURNED,
                (PostingKind.PAYOUT_PAID_LATE, PostingKind.PAYOUT_RETURNED),
                (_SUBMITTED, _SETTLED, _RETURNED),
            )
        case EndVerdict.MADE, TransferState.SETTLED, BankStatus.REJECTED | BankStatus.RETURNED:
            return TransferChange(TransferState.RETURNED, (PostingKind.PAYOUT_RETURNED,), (_RETURNED,))
        case _:
            return None


class NotResolvable(StrEnum):
    """The reason why an instruction cannot be resolved manually."""

    ENDED = "ended"
    AT_THE_BANK = "at_the_bank"  # the bank knows the instruction and has no final status yet
    TOO_EARLY = "too_early"


def decide_resolution(
    state: TransferState,
    *,
    is_doubted: bool,
    waiting_since: datetime,
    now: datetime,
    bound: timedelta,
) -> NotResolvable | None:
    """Return why the instruction cannot be resolved manually, or None if it can."""
    if state not in OPEN_STATES:
        return NotResolvable.ENDED
    if state is TransferState.READY or (state is TransferState.SUBMITTED and not is_doubted):
        return NotResolvable.AT_THE_BANK
    return None if now - waiting_since >= bound else NotResolvable.TOO_EARLY


class AfterRefusal(StrEnum):
    """The meaning of a NEVER_SEEN response after the bank has refused the submission."""

    TOO_EARLY = "too_early"  # an earlier submission may still arrive
    REPORTED_ONCE = "said_once"
    NOT_EXECUTED = "nothing_was_done"


def decide_never_seen(
    *, refused_at: datetime, never_seen_at: datetime | None, asked_at: datetime, arrival: timedelta
) -> AfterRefusal:
    """
    Evaluate NEVER_SEEN after a refusal: two such responses after the arrival window mean failure.

    `arrival` is how long after a submission ends a copy of the request could still reach the bank.
    """
    if asked_at < refused_at + arrival:
        return AfterRefusal.TOO_EARLY
    if never_seen_at is None or asked_at <= never_seen_at:
        return AfterRefusal.REPORTED_ONCE
    return AfterRefusal.NOT_EXECUTED


# How long until the bank is asked again: soon at first, since most transfers settle at once.
CHECK_DELAYS_MS = (1_000, 2_000, 5_000, 10_000, 30_000, 60_000, 300_000, 900_000, 3_600_000)


def check_delay_ms(tries: int) -> int:
    return CHECK_DELAYS_MS[min(tries, len(CHECK_DELAYS_MS) - 1)]


@dataclass(frozen=True, slots=True)
class ReportedEntry:
    """A statement line about an instruction, on the registered `cash_account`; minor units."""

    amount_minor: int
    currency: str
    cash_account: str | None
    came_back: bool


@dataclass(frozen=True, slots=True)
class Instruction:
    """
    An instruction as submitted; amounts are in minor units.

    `cash_account` is the account to debit, if any. `returned_minor` is the amount known to be returned, if
    any. `left_no_account` is True if it was submitted before an account was registered, so its postings name
    none. `is_over` is True for a superseded refund attempt, whose outcome is fully booked.
    """

    amount_minor: int
    currency: str
    cash_account: str | None
    returned_minor: int | None
    left_no_account: bool = False
    is_over: bool = False


def matches_instruction(line: ReportedEntry, instruction: Instruction, *, is_only_bank: bool) -> bool:
    """
    Return whether a statement line can match an instruction.

    The line must be on the instruction's account; if the instruction names none, there must be only one bank.
    A debit must equal the amount sent. A return must equal the known returned amount, or else not exceed the
    amount sent.
    """
    on_its_account = (
        line.cash_account == instruction.cash_account if instruction.cash_account else is_only_bank
    )
    if not on_its_account or line.currency != instruction.currency:
        return False
    if not line.came_back:
        return line.amount_minor == instruction.amount_minor
    if instruction.returned_minor is not None:
        return line.amount_minor == instruction.returned_minor
    return line.amount_minor <= instruction.amount_minor and not instruction.is_over
