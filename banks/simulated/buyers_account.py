"""The account that buyers pay into: its statement lines, and the unreversed amount of each credit."""

import hashlib
from collections import Counter, defaultdict
from collections.abc import Sequence
from dataclasses import dataclass
from datetime import UTC, datetime
from enum import StrEnum
from http import HTTPStatus

from banks.publishing import BankEvent
from banks.simulated import statements
from banks.simulated.journal import Entry
from banks.simulated.statements import Statements, event_of, name_of
from banks.simulated.wire import CreditRequest, DebitRequest, SettlementRequest, StatementRequest
from banks.wire import RequestRefused, invalid
from schemas.bank_line import DebitKind


class BookedSide(StrEnum):
    """The two kinds of line on the statement of the account that buyers pay into."""

    CREDITED = "credited"
    DEBITED = "debited"


@dataclass(frozen=True, slots=True)
class Booking:
    """An earlier request for statement lines, recognised by its Idempotency-Key; `note` is its sender's."""

    content_hash: str
    statement_lines: tuple[str, ...]
    amount_minor: int
    note: str | None


class BuyersAccount:
    """The account's state, built from the journal. Drafts entries for the book to write. Not thread-safe."""

    def __init__(self) -> None:
        # Moved money per currency, minor units.
        self.credited: Counter[str] = Counter()
        self.debited: Counter[str] = Counter()
        self.unpublished: dict[str, Entry] = {}
        self._lines = 0
        self._statement: dict[str, Entry] = {}
        self._statements = Statements()
        self._standing: defaultdict[tuple[str, str], int] = defaultdict(int)
        self._bookings: dict[str, Booking] = {}

    def find_booking(self, key: str | None) -> Booking | None:
        """Return what was booked under this Idempotency-Key, if anything."""
        return None if key is None else self._bookings.get(key)

    def refuse_overdraft(self, requests: Sequence[DebitRequest]) -> None:
        """Check that the debits reverse no more than remains of their credits.

        Raises:
            RequestRefused: 400; the reversal exceeds what was credited.
        """
        wanted: Counter[tuple[str, str]] = Counter()
        for index, request in enumerate(requests):
            # A debit that names its credit may arrive before that credit.
            if request.takes_back is not None or not request.takes_a_credit_back:
                continue
            account = (request.bank_reference, request.currency)
            wanted[account] += request.amount
            standing = self._standing.get(account, 0)
            if wanted[account] > standing:
                raise invalid(
                    f"{index}.amount",
                    f"only {standing} {request.currency} of this bank_reference can be reversed",
                )

    def draft(
        self,
        journal_id: str,
        kind: BookedSide,
        requests: Sequence[CreditRequest | DebitRequest],
        key: str | None,
        note: str | None,
    ) -> tuple[list[str], list[Entry]]:
        """Return a request's statement lines, and their journal entries unless they are already booked.

        Raises:
            RequestRefused: 422; the key belongs to a request with different content.
        """
        content = hashlib.sha256(kind.encode())
        for request in requests:
            content.update(b"\n" + request.model_dump_json(exclude_none=True).encode())
        known = self.find_booking(key)
        if known is not None:
            if known.content_hash != content.hexdigest():
                raise RequestRefused(
                    HTTPStatus.UNPROCESSABLE_ENTITY,
                    "conflicting_duplicate",
                    "this Idempotency-Key was used for different statement lines",
                )
            return list(known.statement_lines), []
        statement_lines = [
            f"{journal_id}-{number:010d}"
            for number in range(self._lines + 1, self._lines + 1 + len(requests))
        ]
        entries: list[Entry] = [
            _line_entry(kind, statement_line, request)
            for statement_line, request in zip(statement_lines, requests, strict=True)
        ]
        if key is not None:
            entries.append(
                {
                    "kind": "request_booked",
                    "key": key,
                    "content_hash": content.hexdigest(),
                    "statement_lines": statement_lines,
                    "note": note,
                }
            )
        return statement_lines, entries

    def draft_settlement(
        self, journal_id: str, request: SettlementRequest, key: str | None, note: str | None
    ) -> tuple[list[str], list[Entry]]:
        """Return the statement line that pays a settlement, if it needs one, and the journal entries."""
        report = request.report
        reported: Entry = {
            "kind": statements.REPORTED,
            "event_id": f"settled-{report.content_hash().hex()[:32]}",
            "report": report.model_dump(mode="json", exclude_none=True),
        }
        if not report.net:
            return [], [reported]
        fields = {
            "bank_reference": "",
            "text": f"PAYOUT {report.settlement_id}",
            "amount": abs(report.net),
            "currency": report.currency,
            "account": request.account,
        }
        line: CreditRequest | DebitRequest
        if report.net > 0:
            kind = BookedSide.CREDITED
            line = CreditRequest.model_validate(fields)
        else:
            kind = BookedSide.DEBITED
            line = DebitRequest.model_validate(fields | {"kind": DebitKind.OTHER})
        statement_lines, entries = self.draft(journal_id, kind, [line], key or reported["event_id"], note)
        return statement_lines, [reported, *entries]

    def draft_closing(self, journal_id: str, request: StatementRequest) -> list[Entry]:
        """Return the entries that close an account's open statements, one per currency."""
        today = datetime.now(UTC).date()
        return self._statements.closing(request.account, request.currency, journal_id, today)

    def unchanged_since(self, events: Sequence[BankEvent]) -> list[str]:
        """Return the keys of the events whose lines are unchanged since they were read for publishing.

        Closing a statement changes its lines.
        """
        names = {event.data.get("statement_line", event.id): event for event in events}
        return [
            name
            for name, event in names.items()
            if name in self.unpublished and event_of(self.unpublished[name]) == event
        ]

    def apply(self, entry: Entry) -> None:
        """Apply a journal entry to this account."""
        match entry["kind"]:
            case BookedSide.CREDITED | BookedSide.DEBITED:
                self._apply_line(entry)
            case "statement_published":
                for name in entry["statement_lines"]:
                    self.unpublished.pop(name, None)
            case "statement_repeated":
                self.unpublished = dict(self._statement)
            case statements.CLOSED:
                self._apply_closing(entry)
            case statements.REPORTED:
                self._statement[name_of(entry)] = self.unpublished[name_of(entry)] = entry
            case "request_booked":
                lines = tuple(entry["statement_lines"])
                self._bookings[entry["key"]] = Booking(
                    content_hash=entry["content_hash"],
                    statement_lines=lines,
                    amount_minor=sum(self._statement[line]["amount"] for line in lines),
                    # Journals of releases up to 0.13 have no notes.
                    note=entry.get("note"),
                )

    def _apply_closing(self, entry: Entry) -> None:
        # The lines were published without a statement id; re-publish them with it.
        told = {name_of(entry): entry} | {
            name: {**self._statement[name], "statement_id": entry["statement"]["statement_id"]}
            for name in self._statements.close(entry)
        }
        self._statement |= told
        self.unpublished |= told

    def _apply_line(self, entry: Entry) -> None:
        self._lines += 1
        self._statements.enter(entry)
        self._statement[entry["statement_line"]] = entry
        self.unpublished[entry["statement_line"]] = entry
        taken = self._statement.get(entry.get("takes_back", ""), entry)
        account = (taken["bank_reference"], entry["currency"])
        if entry["kind"] == BookedSide.CREDITED:
            self._standing[account] += entry["amount"]
            self.credited[entry["currency"]] += entry["amount"]
        else:
            if entry.get("line_kind", DebitKind.REVERSAL) == DebitKind.REVERSAL:
                self._standing[account] -= entry["amount"]
            self.debited[entry["currency"]] += entry["amount"]


def _line_entry(kind: BookedSide, statement_line: str, request: CreditRequest | DebitRequest) -> Entry:
    """Build a line's journal entry; the request's `kind` becomes `line_kind`, as the entry has its own."""
    told = request.model_dump(mode="json", exclude_none=True)
    line_kind = told.pop("kind", None)
    return {
        "kind": kind,
        "statement_line": statement_line,
        **told,
        **({} if line_kind is None else {"line_kind": line_kind}),
    }
