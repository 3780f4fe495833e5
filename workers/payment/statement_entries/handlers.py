"""Bank statement entry handlers, one transaction per batch."""

from collections.abc import Callable, Sequence
from dataclasses import replace
from datetime import datetime
from typing import Any, Final
from uuid import UUID

import structlog

from accounting.journal.unit_of_work import Transactions, UnitOfWork
from infra.messaging.ingress import InboundEvent
from infra.rabbitmq.topology import PAYMENT_BANK, PAYMENT_INTAKE, PAYMENT_MATCH
from ledger.accounts import HOUSE, NO_SELLER
from ledger.ids import dated_key_ids
from ledger.postings import Posting, PostingKind
from ledger.references import comparable
from schemas.bank_credited import BankCredited
from schemas.bank_debited import BankDebited
from schemas.bank_line import BankLine, CreditKind, DebitKind
from schemas.bank_statement_closed import BankStatementClosed
from schemas.event_data import EventData
from schemas.reasons import Reason
from workers.messages import MatchCredits
from workers.ordering.decisions import reference_subject
from workers.ordering.handlers import Deferral, EventDeferrer, leave_out
from workers.ordering.store import find_credited_references, find_ordered_references
from workers.payment.settlements.handlers import receive_parts, resume_settlements
from workers.payment.statement_entries import store
from workers.payment.statement_entries.decisions import BankId
from workers.payment.statement_entries.matching import (
    accept_differences,
    debit_posting,
    find_acceptable,
    match_other_references,
    match_references,
    match_reversals,
)
from workers.payment.statement_entries.operating_accounts import assign_cash_accounts, book_operating_entries
from workers.runtime.actors import batch_actor
from workers.runtime.intake import conflict_id, deduplicate_events, refuse
from workers.runtime.rounds import in_rounds

log = structlog.get_logger(__name__)

# A payment and its credit may commit at the same moment without seeing each other; this much later
# both are visible, and matching is tried once more. The overdue scan does the same for anything older.
_MATCH_AGAIN_MS = 1000
_BEFORE_REVERSALS: Final = (
    ("paid", PAYMENT_INTAKE, find_ordered_references),
    ("credited", PAYMENT_BANK, find_credited_references),
)


@batch_actor(queue=PAYMENT_BANK, message=InboundEvent, name="bank_credited")
def receive_bank_events(transactions: Transactions, events: Sequence[InboundEvent]) -> list[Deferral]:
    """
    Book `bank.credited` and `bank.debited` events, and record closed statements and providers' settlements.

    A credit confirms its payment or goes to suspense. A debit reverses a credit and its confirmation.
    Return the debits that must wait.
    """

    def book(work: UnitOfWork) -> tuple[list[UUID], list[UUID], list[Deferral]]:
        deferred = _await_reversed(work, events)
        at_wrong_bank: list[UUID] = []
        unexplained: list[UUID] = []
        for round_ in in_rounds(leave_out(events, deferred) if deferred else events, _entry_keys):
            again: list[InboundEvent] = []
            fresh = deduplicate_events(
                work, round_, answer_ids=_no_answers, rejection=_no_reply, duplicates=again
            )
            at_wrong_bank += _receive_credits(work, _of(fresh, BankCredited), _of(again, BankCredited))
            unexplained += _receive_debits(work, _of(fresh, BankDebited), _of(again, BankDebited))
            _receive_statements(work, _of(fresh, BankStatementClosed))
            receive_parts(work, fresh)
        return at_wrong_bank, unexplained, deferred

    at_wrong_bank, unexplained, deferred = transactions.run("receive_bank_events", book)
    for credit_id in at_wrong_bank:
        log.error("credit_names_another_banks_account", credit_id=str(credit_id))
    for debit_id in unexplained:
        log.error("bank_took_back_unknown_credit", debit_id=str(debit_id))
    return deferred


def _await_reversed(work: UnitOfWork, events: Sequence[InboundEvent]) -> list[Deferral]:
    """
    Defer reversals while the `order.paid` or the credit with their reference may still be queued.

    The credit would otherwise be reversed before it funds the order, which would then miss its chargeback.
    """
    references = {
        event.key: comparable(event.data.bank_reference)
        for event in events
        if isinstance(event.data, BankDebited)
        and event.data.kind in {None, DebitKind.REVERSAL}
        and event.data.bank_reference
        and not event.is_replayed
    }
    if not references:
        return []
    deferred: list[Deferral] = []
    for kind, queue, find_known in _BEFORE_REVERSALS:
        subjects = {key: reference_subject(kind, reference) for key, reference in references.items()}
        deferrer = EventDeferrer(work, subjects, awaits=queue, awaits_replay=False)
        known = find_known(work.connection, set(references.values()))
        reversals = [event for event in leave_out(events, deferred) if event.key in references]
        deferred += deferrer.defer([event for event in reversals if references[event.key] not in known])
    return deferred


@batch_actor(queue=PAYMENT_MATCH, message=MatchCredits)
def match_credits(transactions: Transactions, commands: Sequence[MatchCredits]) -> None:
    """
    Retry matching for credits in suspense, and for debits that arrived before their credit.

    Another amount than the order's is accepted if the shop's terms allow it.
    """
    credit_ids = [credit_id for command in commands for credit_id in command.credit_ids]
    with transactions.begin("match_credits") as work:
        _rematch(work, credit_ids, differences_follow=True)
        acceptable = find_acceptable(work, credit_ids)
        with_others = store.find_with_other_references(work.connection, credit_ids)
        resume_settlements(work)
    if with_others:
        with transactions.begin("match_other_references") as work:
            match_other_references(work, with_others)
    if acceptable:
        with transactions.begin("accept_shortages") as work:
            accept_differences(work, acceptable)


def _rematch(work: UnitOfWork, credit_ids: Sequence[UUID], *, differences_follow: bool = False) -> None:
    if not credit_ids:
        return
    references, lines = store.find_references(work.connection, credit_ids)
    match_reversals(work, references, lines=lines)
    match_references(
        work, store.find_ordered(work.connection, references), differences_follow=differences_follow
    )


def _of(events: Sequence[InboundEvent], kind: type[EventData]) -> list[InboundEvent]:
    return [event for event in events if isinstance(event.data, kind)]


def _entry_keys(event: InboundEvent) -> tuple[object, ...]:
    if isinstance(event.data, BankStatementClosed):
        return event.key, _statement_key(event)
    if not isinstance(event.data, BankLine):
        return (event.key,)
    line = event.data_as(BankLine)
    return event.key, (event.envelope.type, event.sender_id, line.statement_line)


def _no_answers(events: Sequence[InboundEvent]) -> list[None]:
    return [None] * len(events)


def _no_reply(_event: InboundEvent, _reason: Reason, _detail: str) -> None:
    return None


def _receive_credits(
    work: UnitOfWork, fresh: Sequence[InboundEvent], again: Sequence[InboundEvent]
) -> list[UUID]:
    """Book bank credits; return the ids of unmatched ones whose account is registered at another bank."""
    rows = {row.credit_id: (event, row) for event, row in _on_accounts(work, fresh, _credit_row)}
    written = store.insert_entries(work.connection, "bank_credits", [row for _, row in rows.values()])
    left_out = [event for credit_id, (event, _) in rows.items() if credit_id not in written]
    changed = _update_known_entries(work, "bank_credits", [*left_out, *again], _credit_row)
    _rematch(work, changed)
    book_operating_entries(work, "bank_credits", changed)
    arrived = [row for credit_id, (_, row) in rows.items() if credit_id in written]
    if not arrived:
        return []
    references = {row.reference for row in arrived}
    match_reversals(work, references, lines=[row.statement_line for row in arrived])
    matched = match_references(work, store.find_ordered(work.connection, references), arrived_now=written)
    suspended = [row for row in arrived if row.credit_id not in matched]
    work.post(
        Posting(
            kind=PostingKind.CREDIT_SUSPENDED,
            cause_id=row.credit_id,
            shop_id=HOUSE,
            seller_id=NO_SELLER,
            currency=row.currency,
            amount_minor=row.amount_minor,
            account=row.cash_account,
        )
        for row in suspended
    )
    book_operating_entries(work, "bank_credits", _other_kinds(suspended))
    work.command_for_each(
        PAYMENT_MATCH,
        [row.credit_id for row in suspended],
        lambda ids: MatchCredits(credit_ids=ids),
        delay_ms=_MATCH_AGAIN_MS,
    )
    with_account = [row.credit_id for row in suspended if row.account or row.collection_account]
    return store.find_at_wrong_bank(work.connection, with_account) if with_account else []


def _on_accounts[Entry: (store.NewCredit, store.NewDebit)](
    work: UnitOfWork, events: Sequence[InboundEvent], row_of: Callable[[InboundEvent, datetime], Entry]
) -> list[tuple[InboundEvent, Entry]]:
    """Build a row for each statement entry event, and fill in its registered bank account, if any."""
    rows = [row_of(event, work.now) for event in events]
    accounts = store.find_cash_accounts(work.connection, rows)
    if accounts:
        rows = [
            replace(
                row,
                cash_account=accounts.get((row.bank_id, comparable(row.account or ""), row.currency)),
            )
            for row in rows
        ]
    return list(zip(events, rows, strict=True))


def _other_kinds(rows: Sequence[store.NewCredit] | Sequence[store.NewDebit]) -> list[UUID]:
    """Return the entries whose stated kind is neither a buyer's payment nor a reversal."""
    return [
        row.credit_id if isinstance(row, store.NewCredit) else row.debit_id
        for row in rows
        if row.kind not in {None, CreditKind.PAYMENT, DebitKind.REVERSAL}
    ]


def _update_known_entries[Entry: (store.NewCredit, store.NewDebit)](
    work: UnitOfWork,
    table: store.EntryTable,
    events: Sequence[InboundEvent],
    row_of: Callable[[InboundEvent, datetime], Entry],
) -> list[UUID]:
    """
    Fill in late details of known statement entries; return the ids of the entries that changed.

    An entry with conflicting content is refused, once per event.
    """
    if not events:
        return []
    rows = [row_of(event, work.now) for event in events]
    known = store.find_contents(work.connection, table, ((row.bank_id, row.statement_line) for row in rows))
    same: list[Entry] = []
    for event, row in zip(events, rows, strict=True):
        if known.get((row.bank_id, row.statement_line)) == row.content:
            same.append(row)
            continue
        refuse(
            work,
            event,
            conflict_id(event),
            Reason.CONFLICTING_DUPLICATE,
            "the statement entry was already received with different content",
            rejection=_no_reply,
        )
    changed = store.fill_in(work.connection, table, same) if same else []
    if changed:
        assign_cash_accounts(work, table, changed)
    return changed


def _receive_debits(
    work: UnitOfWork, fresh: Sequence[InboundEvent], again: Sequence[InboundEvent]
) -> list[UUID]:
    """Book debits. Return those with no known credit; they are charged to suspense until it arrives."""
    rows = {row.debit_id: (event, row) for event, row in _on_accounts(work, fresh, _debit_row)}
    written = store.insert_entries(work.connection, "bank_debits", [row for _, row in rows.values()])
    left_out = [event for debit_id, (event, _) in rows.items() if debit_id not in written]
    arrived = [row for debit_id, (_, row) in rows.items() if debit_id in written]
    changed = _update_known_entries(work, "bank_debits", [*left_out, *again], _debit_row)
    if not arrived and not changed:
        return []
    taken = match_reversals(
        work,
        {row.reference for row in arrived},
        debit_ids=[*written, *changed],
        arrived_now=written,
    )
    # The credit may still arrive: messages are not ordered.
    unexplained = [row for row in arrived if row.debit_id not in taken]
    work.post(debit_posting(PostingKind.CREDIT_TAKEN_BACK, row, HOUSE) for row in unexplained)
    book_operating_entries(work, "bank_debits", [*_other_kinds(unexplained), *changed])
    if unexplained:
        resume_settlements(work)
    return [row.debit_id for row in unexplained if row.kind in {None, DebitKind.REVERSAL}]


def _entry_id(kind: str, event: InboundEvent) -> UUID:
    """Derive a statement entry's id, from which the ids of its events derive."""
    entry = event.data_as(BankLine)
    (id_,) = dated_key_ids(kind, [(event.sender_id, entry.statement_line)], [entry.booked_at])
    return id_


def _entry_fields(event: InboundEvent, entry: BankCredited | BankDebited, now: datetime) -> dict[str, Any]:
    return {
        "bank_id": event.sender_id,
        "statement_line": entry.statement_line,
        "content_hash": event.content_hash,
        "bank_reference": entry.bank_reference,
        "amount_minor": entry.amount,
        "currency": entry.currency,
        "booked_at": entry.booked_at,
        "received_at": now,
        "account": entry.account,
        "text": entry.text,
        "end_to_end_id": entry.end_to_end_id,
        "entry_reference": entry.entry_reference,
        "value_date": entry.value_date,
        "statement_id": entry.statement_id,
        "kind": entry.kind,
        "counter_account": entry.counter_account,
    }


def _debit_row(event: InboundEvent, now: datetime) -> store.NewDebit:
    debit = event.data_as(BankDebited)
    return store.NewDebit(
        debit_id=_entry_id("debit", event),
        reason=debit.reason,
        takes_back=debit.takes_back,
        **_entry_fields(event, debit, now),
    )


def _credit_row(event: InboundEvent, now: datetime) -> store.NewCredit:
    credit = event.data_as(BankCredited)
    return store.NewCredit(
        credit_id=_entry_id("credit", event),
        collection_account=credit.collection_account,
        other_references=" ".join(credit.other_references or ()) or None,
        **_entry_fields(event, credit, now),
    )


def _statement_key(event: InboundEvent) -> store.StatementKey:
    """Return the business key of a statement."""
    statement = event.data_as(BankStatementClosed)
    return BankId(event.sender_id), comparable(statement.account), statement.statement_id


def _receive_statements(work: UnitOfWork, events: Sequence[InboundEvent]) -> None:
    """
    Record new statements; refuse a known one with different content.

    No statement may appear twice in one call. The relay marks each complete when all its entries are in.
    """
    by_key = {_statement_key(event): event for event in events}
    if not by_key:
        return
    rows = {key: _statement_row(key, by_key[key], work.now) for key in sorted(by_key)}
    written = store.insert_statements(work.connection, list(rows.values()))
    known = store.find_statements(work.connection, by_key.keys() - written)
    for key, stored in known.items():
        if stored != store.StatementContent.from_row(rows[key]):
            refuse(
                work,
                by_key[key],
                conflict_id(by_key[key]),
                Reason.CONFLICTING_DUPLICATE,
                "the statement was already closed with different content",
                rejection=_no_reply,
            )


def _statement_row(key: store.StatementKey, event: InboundEvent, now: datetime) -> dict[str, object]:
    statement = event.data_as(BankStatementClosed)
    bank_id, account_key, statement_id = key
    return {
        "bank_id": bank_id,
        "account_key": account_key,
        "statement_id": statement_id,
        "content_hash": event.content_hash,
        "account": statement.account,
        "sequence": statement.sequence,
        "first_day": statement.from_,
        "last_day": statement.to,
        "currency": statement.currency,
        "opening_minor": statement.opening,
        "closing_minor": statement.closing,
        "credits_minor": statement.credits,
        "debits_minor": statement.debits,
        "entries": statement.entries,
        "received_at": now,
    }
