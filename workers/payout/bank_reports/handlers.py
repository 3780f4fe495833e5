"""
Book the outcomes of payouts, refunds and credit returns from bank statements and the bank's returns feed.

A statement entry and a bank response book the same outcome once; an unmatched entry stays in suspense and is
reported to operators. The bank also lists all returns in one feed: a returned payout goes to available, never
to held, and a returned refund becomes refundable again.
"""

from collections.abc import Mapping, Sequence
from typing import Any, Final
from uuid import UUID

import structlog

from accounting.journal.unit_of_work import Transactions, UnitOfWork
from infra.crypto.encryption import Vault
from infra.failpoints import failpoint
from infra.observability.metrics import BANK_DISCREPANCIES
from infra.rabbitmq.topology import PAYOUT_BANK
from ledger.accounts import HOUSE, NO_SELLER
from ledger.ids import derive_id
from ledger.postings import Posting, PostingKind
from ledger.states import TransferState
from workers.messages import CollectReturns, ReconcileEntries
from workers.payment.statement_entries import store as entry_store
from workers.payout.bank import BankUnavailable
from workers.payout.bank_reports import store
from workers.payout.instructions import BankStatus, ReturnedTransfer, TransferAnswer
from workers.payout.refunds.credit_returns import CREDIT_RETURN
from workers.payout.refunds.handlers import REFUND
from workers.payout.transfers.closed_accounts import close_accounts
from workers.payout.transfers.decisions import Instruction, matches_instruction
from workers.payout.transfers.handlers import PAYOUT
from workers.payout.transfers.instruction_store import BankInstruction
from workers.payout.transfers.life_cycle import (
    BookingResult,
    Discrepancy,
    LifeCycle,
    TransferTools,
    book,
)
from workers.payout.transfers.store import add_return_reasons
from workers.runtime.actors import batch_actor

log = structlog.get_logger(__name__)

# In the order in which one transaction locks them.
LIFE_CYCLES: Final[Sequence[LifeCycle[Any]]] = (PAYOUT, REFUND, CREDIT_RETURN)
_PAGE = 500
_DEBITED = frozenset({TransferState.SETTLED, TransferState.RETURNED})
_CREDITED_BACK = frozenset({TransferState.RETURNED})


@batch_actor(queue=PAYOUT_BANK, message=ReconcileEntries)
def reconcile_entries(
    transactions: Transactions, commands: Sequence[ReconcileEntries], *, tools: TransferTools
) -> None:
    """
    Book the outcomes that entries confirm, if not yet booked, and take the entries out of suspense.

    An entry gives no reason for a return. The bank's feed does, so it is read first.
    """
    _read_returns(transactions, tools)
    line_ids = {line_id for command in commands for line_id in command.line_ids}
    with transactions.begin("book_lines") as work:
        lines = store.lock_lines(work.connection, line_ids)
        instructions = store.find_instructions(work.connection, {line.end_to_end_id for line in lines})
        matching = _find_matching(work, lines, instructions)
        known = _find_keys(work, [line.end_to_end_id for line in matching])
        confirmed = {line.line_id for line in matching if instructions[line.end_to_end_id].is_over}
        outcomes: list[BookingResult[Any]] = []
        # Book outgoing transfers before returns.
        for came_back in (False, True):
            reported = [line for line in matching if line.reported.came_back is came_back]
            outcomes += [_book(work, life, keys, reported, confirmed) for life, keys in known]
        entry_store.mark_compared(work.connection, [line.line_id for line in lines], confirmed, now=work.now)
        work.post(clear_from_suspense(line) for line in lines if line.line_id in confirmed)
        for line in matching:
            if line.line_id in confirmed and instructions[line.end_to_end_id].left_no_account:
                work.post(assign_account(line))
    for outcome in outcomes:
        outcome.report()
    for line in lines:
        if line.line_id not in confirmed:
            BANK_DISCREPANCIES.labels(what=Discrepancy.LINE).inc()
            log.error(
                "bank_line_fits_no_instruction",
                line_id=str(line.line_id),
                end_to_end_id=line.end_to_end_id,
                amount_minor=line.reported.amount_minor,
                currency=line.reported.currency,
            )


def _find_keys(
    work: UnitOfWork, end_to_end_ids: Sequence[str]
) -> list[tuple[LifeCycle[Any], dict[str, UUID]]]:
    """Look up end-to-end ids in each instruction table; return each life cycle with its row keys by id."""
    return [(life, life.table.find_keys(work.connection, end_to_end_ids)) for life in LIFE_CYCLES]


def _find_matching(
    work: UnitOfWork, lines: Sequence[store.LockedEntry], instructions: Mapping[str, Instruction]
) -> list[store.LockedEntry]:
    """Return the statement entries that match an instruction: the first per instruction and direction."""
    ids = {line.end_to_end_id for line in lines}
    reconciled = store.find_reconciled(work.connection, ids)
    is_only_bank = store.count_banks(work.connection) <= 1
    matching: list[store.LockedEntry] = []
    for line in lines:
        instruction = instructions.get(line.end_to_end_id)
        movement = (line.end_to_end_id, line.reported.came_back)
        if (
            instruction is None
            or movement in reconciled
            or not matches_instruction(line.reported, instruction, is_only_bank=is_only_bank)
        ):
            continue
        reconciled.add(movement)
        matching.append(line)
    return matching


def _book[RowT: BankInstruction](
    work: UnitOfWork,
    life: LifeCycle[RowT],
    keys: Mapping[str, UUID],
    lines: Sequence[store.LockedEntry],
    confirmed: set[UUID],
) -> BookingResult[RowT]:
    """Book statement entries as if they were bank responses; add the matching entries' ids to `confirmed`."""
    instructed_lines = [line for line in lines if line.end_to_end_id in keys]
    row_keys = [keys[line.end_to_end_id] for line in instructed_lines]
    answers = {
        line.end_to_end_id: TransferAnswer(
            BankStatus.RETURNED if line.reported.came_back else BankStatus.SETTLED,
            returned_minor=line.reported.amount_minor if line.reported.came_back else None,
        )
        for line in instructed_lines
    }
    outcome = book(work, life, row_keys, answers, asked_at=work.now)
    states = {row.end_to_end_id: row.state for row in life.lock(work.connection, row_keys)}
    booked = {booking.row.end_to_end_id for booking in outcome.booked}
    confirmed.update(
        line.line_id
        for line in instructed_lines
        # A refund's return is read from the ledger, and this transaction has not posted it yet.
        if states.get(line.end_to_end_id) in (_CREDITED_BACK if line.reported.came_back else _DEBITED)
        or line.end_to_end_id in booked
    )
    return outcome


def clear_from_suspense(line: store.LockedEntry) -> Posting:
    """Build the posting that clears an entry from suspense, since its instruction already booked the cash."""
    reported = line.reported
    kind = PostingKind.CREDIT_CLAIMED if reported.came_back else PostingKind.DEBIT_EXPLAINED
    return Posting(
        kind=kind,
        cause_id=line.line_id,
        shop_id=HOUSE,
        seller_id=NO_SELLER,
        currency=reported.currency,
        amount_minor=reported.amount_minor,
        account=reported.cash_account,
    )


def assign_account(line: store.LockedEntry) -> Sequence[Posting]:
    """Move the cash of an instruction posted without an account to the account of its statement line."""
    reported = line.reported
    if reported.cash_account is None:
        return ()
    # A debit was posted against unassigned cash and moves to the account; a return is the reverse.
    out_of = None if reported.came_back else reported.cash_account
    into = reported.cash_account if reported.came_back else None
    cause = derive_id("account_proved", line.line_id)
    return [
        Posting(
            kind=kind,
            cause_id=cause,
            shop_id=HOUSE,
            seller_id=NO_SELLER,
            currency=reported.currency,
            amount_minor=reported.amount_minor,
            account=account,
        )
        for kind, account in ((PostingKind.CASH_LEFT, out_of), (PostingKind.CASH_ARRIVED, into))
    ]


@batch_actor(queue=PAYOUT_BANK, message=CollectReturns)
def collect_returns(
    transactions: Transactions, _commands: Sequence[CollectReturns], *, tools: TransferTools
) -> None:
    """Book the returns that the bank has listed since the last time."""
    _read_returns(transactions, tools)


def _read_returns(transactions: Transactions, tools: TransferTools) -> None:
    """
    Read the bank's returns from the saved cursor, and book each page in its own unit of work.

    An unreachable bank does not consume a retry: the relay sends the command again within seconds, and
    retries would only pile up during the outage.
    """
    while True:
        with transactions.begin("read_returns") as work:
            position = store.read_cursor(work.connection, tools.vault)
        try:
            page = tools.bank.returns_after(position, _PAGE)
        except BankUnavailable as error:
            if not tools.bank_is_unavailable.is_set():
                log.warning("bank_away", error=str(error))
                tools.bank_is_unavailable.set()
            return
        if tools.bank_is_unavailable.is_set():
            log.info("bank_back")
            tools.bank_is_unavailable.clear()
        failpoint("returns: bank answered")
        if not page:
            return
        _book_returns(transactions, tools.vault, page)


def _book_returns(transactions: Transactions, vault: Vault, page: Sequence[ReturnedTransfer]) -> None:
    answers = {
        entry.end_to_end_id: TransferAnswer(
            BankStatus.RETURNED, entry.reason, returned_minor=entry.returned_minor
        )
        for entry in page
    }
    with transactions.begin("book_returns") as work:
        known = _find_keys(work, list(answers))
        outcomes = [book(work, life, keys.values(), answers, asked_at=work.now) for life, keys in known]
        # An entry may have booked the return already, without its reason.
        close_accounts(
            work,
            add_return_reasons(
                work.connection, {id_: answer.reason for id_, answer in answers.items() if answer.reason}
            ),
        )
        store.advance_cursor(work.connection, vault, max(entry.position for entry in page))
    for outcome in outcomes:
        outcome.report()
    for end_to_end_id, answer in answers.items():
        if not any(end_to_end_id in keys for _, keys in known):
            log.error("unknown_transfer_returned", end_to_end_id=end_to_end_id, reason=answer.reason)
