"""
Books a statement's entries: classifies them, skips duplicates, and updates our transfers.

Entries are published from one message kind only; other kinds only update the status of our transfers. The
same entry appears in several kinds, and matching them by guesswork could book money twice.
"""

import json
from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from datetime import date
from pathlib import Path
from typing import Any

import structlog
from sqlalchemy import Connection

from banks.iso20022 import reading_store, store
from banks.iso20022.amounts import booked_at
from banks.iso20022.book import payer_context
from banks.iso20022.camt import read_statements
from banks.iso20022.decisions import (
    Known,
    Line,
    Rules,
    explain,
    identity_of,
    known_after,
    statement_line,
)
from banks.iso20022.messages import Entry, MessageKind, Statement, Unreadable
from banks.iso20022.profile import Profile
from banks.iso20022.references import ReferenceFinder
from infra.security.encryption import Vault
from ledger.references import comparable
from schemas.bank_line import DebitKind
from schemas.fields import format_rfc3339

log = structlog.get_logger(__name__)

_BATCH = 500
_MAX_ID = 64
_SHOWN_DIGITS = 4


@dataclass(slots=True)
class Survey:
    """A statement's totals, computed before anything is booked; minor units."""

    statement: Statement
    entries: int = 0
    by_day: dict[date, int] = field(default_factory=lambda: defaultdict(int))

    def scope(self, day: date) -> str:
        """Return a day's opening balance as text, or the statement id if there is no opening balance."""
        if self.statement.opening_minor is None:
            return self.statement.statement_id
        return str(
            self.statement.opening_minor + sum(money for before, money in self.by_day.items() if before < day)
        )


def survey(path: Path, profile: Profile) -> list[Survey]:
    """
    Read a file through without booking anything.

    Raises:
        Unreadable: it lacks or contradicts something that would be booked, or is about a foreign account.
    """
    found: list[Survey] = []
    entries, by_day = 0, defaultdict[date, int](int)
    currencies: set[str] = set()
    for statement, entry in read_statements(path, details=False):
        if entry is None:
            account = profile.account(statement.account, statement.currency)
            if account is None and not profile.any_account:
                raise Unreadable(f"account …{statement.account[-_SHOWN_DIGITS:]} is none of the profile's")
            # Many notifications give the currency only on their entries.
            others = {statement.currency, *currencies} - {"", account.currency if account else ""}
            if account is not None and others:
                raise Unreadable(f"is in {min(others)}, and the account is in {account.currency}")
            found.append(Survey(replace(statement, account=account.id if account else statement.account)))
            found[-1].entries, found[-1].by_day = entries, by_day
            entries, by_day, currencies = 0, defaultdict(int), set()
        elif entry.is_booked:
            entries += 1
            currencies.add(entry.currency)
            by_day[entry.booked_on] += entry.amount_minor if entry.is_credit else -entry.amount_minor
    return found


@dataclass(slots=True)
class _Told:
    """Running totals of the new entries of one statement in a file; minor units."""

    file: str
    # If a statement is read again with more entries, the new entries get their own statement id.
    statement_id: str
    before: Mapping[str, Any] | None = None
    net_minor: int = 0
    entries: int = 0
    lines: int = 0
    # Entries booked before, and how many of them under this same statement.
    known_minor: int = 0
    known: int = 0
    known_of_this: int = 0
    # Occurrences per entry identity: two identical entries are two bookings.
    seen: dict[bytes, int] = field(default_factory=dict)


class StatementBook:
    """Books statements in the caller's transaction."""

    def __init__(self, profile: Profile, vault: Vault) -> None:
        terms = profile.statements
        self._profile = profile
        self._vault = vault
        self._books_by = MessageKind(terms.book_by)
        self._rules = Rules(
            references=ReferenceFinder(terms.references),
            accounts=frozenset(comparable(account.id) for account in profile.accounts),
            charge_codes=frozenset(terms.charge_codes),
            interest_codes=frozenset(terms.interest_codes),
        )

    def book(
        self, connection: Connection, path: Path, file: str, kind: MessageKind, surveys: Sequence[Survey]
    ) -> dict[str, object]:
        """Book a file's contents; return a summary for `bank files`."""
        told_new = 0
        batches = _in_batches(path)
        for surveyed in surveys:
            told = self._begin(connection, surveyed.statement, file)
            for batch in batches:
                if not batch:
                    break
                if kind is self._books_by:
                    self._tell(connection, batch, surveyed, told)
                else:
                    self._take_news(connection, batch, surveyed.statement.account)
            if kind is MessageKind.STATEMENT:
                self._close(connection, surveyed, told)
            told_new += told.lines
        entries = sum(surveyed.entries for surveyed in surveys)
        if kind is self._books_by:
            sentence = f"{told_new} lines told, of {entries} entries"
        else:
            sentence = f"news of our transfers only: lines are told from {self._books_by}"
        return {"statements": len(surveys), "entries": entries, "sentence": sentence}

    def _begin(self, connection: Connection, statement: Statement, file: str) -> _Told:
        statement_id = self._statement_id(statement)
        before = reading_store.find_statement(connection, statement.account, statement_id)
        if before is not None:
            statement_id = f"{statement_id[: _MAX_ID - 4]}~{before['versions'] + 1}"
        return _Told(file, statement_id, before)

    # --- entries ---

    def _tell(self, connection: Connection, entries: Sequence[Entry], surveyed: Survey, told: _Told) -> None:
        """Classify the new entries and store their lines."""
        statement = surveyed.statement
        named: list[tuple[Entry, str, str]] = []
        for entry in entries:
            identity = identity_of(entry, statement.account, surveyed.scope(entry.booked_on))
            told.seen[identity] = ordinal = told.seen.get(identity, 0) + 1
            whole = statement_line(identity, entry.booked_on, ordinal)
            named.append((entry, whole, statement_line(identity, entry.booked_on, ordinal, part=1)))
        before = reading_store.find_told(connection, [name for _, *names in named for name in names])
        known = self._find_known(connection, [entry for entry, *_ in named], statement.account)
        rows: list[dict[str, Any]] = []
        returns: list[dict[str, Any]] = []
        settled: dict[str, str | None] = {}
        statement_id = self._statement_id(statement)
        for entry, whole, first in named:
            earlier = before.get(whole) or before.get(first)
            signed = entry.amount_minor if entry.is_credit else -entry.amount_minor
            if earlier is not None:
                told.known += 1
                told.known_minor += signed
                told.known_of_this += earlier == statement_id
                continue
            lines = explain(entry, statement.account, known, self._rules)
            by_name = {
                whole if len(lines) == 1 else f"{whole}.{number}": line
                for number, line in enumerate(lines, start=1)
            }
            known = known_after(known, by_name)
            for name, line in by_name.items():
                if line.settles:
                    settled[line.settles] = name
                rows.append(self._row(line, name, entry, statement, told))
                if line.returns:
                    returns.append(
                        {
                            "end_to_end_id": line.returns,
                            "reason": line.reason,
                            "amount_minor": line.amount_minor,
                            "statement_line": name,
                        }
                    )
            told.lines += len(lines)
            told.entries += 1
            told.net_minor += signed
        store.insert_rows(connection, "lines", rows, returning="seq")
        if settled:
            reading_store.settle(connection, settled)
        if returns:
            reading_store.book_returns(connection, returns)

    def _take_news(self, connection: Connection, entries: Sequence[Entry], account: str) -> None:
        """Mark transfers as settled, from entries of a message kind that is not used for booking."""
        known = self._find_known(connection, entries, account)
        settled: dict[str, str | None] = {
            line.settles: None
            for entry in entries
            if not entry.is_credit
            for line in explain(entry, account, known, self._rules)
            if line.settles
        }
        if settled:
            reading_store.settle(connection, settled)

    @staticmethod
    def _find_known(connection: Connection, entries: Sequence[Entry], account: str) -> Known:
        details = [detail for entry in entries for detail in entry.details]
        debits = [entry for entry in entries if not entry.is_credit]
        # Load a file's payments, which may be many, only for entries that name no individual payment.
        batches = [entry for entry in debits if not any(d.end_to_end_id for d in entry.details)]
        files = {
            name
            for entry in batches
            for name in (entry.batch_message_id, entry.batch_payment_information_id, entry.reference)
        }
        details_of_batches = [detail for entry in batches for detail in entry.details]
        files |= {name for d in details_of_batches for name in (d.message_id, d.payment_information_id)}
        details_of_debits = [detail for entry in debits for detail in entry.details]
        taken_back = {
            name
            for d in details_of_debits
            for name in (d.end_to_end_id, d.transaction_id, d.servicer_reference)
        }
        return reading_store.find_known(
            connection,
            account,
            end_to_end_ids={detail.end_to_end_id for detail in details} - {""},
            files=files - {""},
            taken_back=taken_back - {""},
        )

    def _row(self, line: Line, name: str, entry: Entry, statement: Statement, told: _Told) -> dict[str, Any]:
        by_statements = self._books_by is MessageKind.STATEMENT
        data: dict[str, object] = {
            "bank_reference": line.bank_reference,
            "amount": line.amount_minor,
            "currency": line.currency,
            "booked_at": format_rfc3339(booked_at(entry.booked_on, entry.booked_at)),
            "statement_line": name,
            "account": printable(statement.account)[:_MAX_ID],
            "statement_id": told.statement_id if by_statements else self._statement_id(statement, entry),
            "kind": line.kind.value,
        }
        optional = {
            "reason": "" if line.is_credit else printable(line.reason),
            "text": line.text,
            "end_to_end_id": line.end_to_end_id,
            "entry_reference": line.entry_reference,
            "value_date": entry.value_date.isoformat() if entry.value_date else "",
            "collection_account": line.collection_account,
            "counter_account": printable(line.counter_account)[:_MAX_ID],
            "takes_back": line.takes_back,
        }
        data |= {key: value for key, value in optional.items() if value}
        if line.kind is DebitKind.REVERSAL and not line.reason:
            data["reason"] = "reversal"
        payer = None
        if line.payer.account:
            content = json.dumps([line.payer.name, line.payer.account, line.payer.bank_code])
            payer = self._vault.encrypt(content.encode(), payer_context(name))
        return {
            "statement_line": name,
            "is_credit": line.is_credit,
            "account": statement.account,
            "statement_id": data["statement_id"],
            "booked_on": entry.booked_on,
            "amount_minor": line.amount_minor,
            "currency": line.currency,
            "kind": line.kind.value,
            "end_to_end_id": line.end_to_end_id or None,
            "transaction_id": line.transaction_id or None,
            "data": data,
            "payer": payer,
            "file": told.file,
        }

    # --- statements ---

    def _statement_id(self, statement: Statement, entry: Entry | None = None) -> str:
        """Build the id of a statement, or of an entry's: banks reuse ids and number pages inconsistently."""
        if self._books_by is not MessageKind.STATEMENT:
            # Lines arrive in notifications before their statement is known, so the day serves as its id.
            return f"{entry.booked_on if entry else statement.last_day:%Y%m%d}"
        page = f".p{statement.page}" if statement.is_paged else ""
        return f"{statement.last_day:%Y%m%d}-{printable(statement.statement_id)}{page}"[:_MAX_ID]

    def _close(self, connection: Connection, surveyed: Survey, told: _Told) -> None:
        """Store a statement, if it contains anything new."""
        statement, before = surveyed.statement, told.before
        if before is not None:
            if self._books_by is MessageKind.STATEMENT and told.known_of_this < before["entries"]:
                raise Unreadable(
                    f"statement {statement.statement_id} was read before, with {before['entries']} entries of"
                    f" which it now has {told.known_of_this}"
                )
            if not told.entries:
                return
        elif told.known and not told.entries:
            # Other statements have already reported all of its entries.
            return
        by_notifications = self._books_by is not MessageKind.STATEMENT
        money = surveyed.by_day.values()
        opening = statement.opening_minor
        store.insert_rows(
            connection,
            "statements",
            [
                {
                    "account": statement.account,
                    "statement_id": told.statement_id,
                    "sequence": statement.sequence,
                    "page": statement.page,
                    "first_day": statement.first_day,
                    "last_day": statement.last_day,
                    "currency": statement.currency,
                    # Entries that other statements reported count towards the opening balance.
                    "opening_minor": None if opening is None else opening + told.known_minor,
                    "closing_minor": statement.closing_minor,
                    "net_minor": sum(money) if by_notifications else told.net_minor,
                    "entries": told.entries,
                    "file": told.file,
                }
            ],
            returning="statement_id",
        )


def printable(text: str) -> str:
    """Replace all but printable ASCII with `?`, for fields that the event contract restricts to it."""
    return "".join(character if " " <= character <= "~" else "?" for character in text)


def _in_batches(path: Path) -> Iterator[list[Entry]]:
    """Yield the booked entries in batches, and an empty one at the end of each statement."""
    batch: list[Entry] = []
    for _, entry in read_statements(path):
        if entry is not None:
            if entry.is_booked and entry.amount_minor:
                batch.append(entry)
            if len(batch) < _BATCH:
                continue
        if batch:
            yield batch
            batch = []
        if entry is None:
            yield []
