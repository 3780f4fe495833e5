"""Stores statement lines in the connector's journal, and updates the transfers and batches they affect."""

import hashlib
import re
from collections import Counter, defaultdict
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from copy import replace
from datetime import date
from pathlib import Path
from typing import Any

import msgspec
import structlog
from sqlalchemy import Connection

from banks.amounts import booked_at
from banks.iso20022.formats.entries import Entry
from banks.iso20022.formats.own_ids import as_ours, file_ids_in, searched_text, spellings, transfer_ids_in
from banks.iso20022.formats.references import MAX_REFERENCE
from banks.iso20022.payments import store
from banks.iso20022.payments.schemes import is_within_sepa
from banks.iso20022.payments.unsent_debits import record_debited_ids
from banks.iso20022.statements import reading_store
from banks.iso20022.statements.batches import Breakdown, OpenBatch, choose_breakdown, disguised, entries_of
from banks.iso20022.statements.continuity import sort_by_number
from banks.iso20022.statements.decisions import (
    Known,
    Line,
    Rules,
    accounts_paid_by_batch,
    debited_ids,
    explain,
    explain_breakdown,
    known_after,
    named_files,
    reversed_amounts,
)
from banks.iso20022.statements.observing import Observer
from banks.iso20022.statements.payee_checks import PayeeChecker
from banks.iso20022.statements.reading_store import payer_context
from banks.iso20022.statements.surveys import Survey
from banks.settlements.store import find_provider_accounts
from infra.crypto.destinations import mask_iban
from infra.crypto.encryption import DecryptionFailed, Vault
from ledger.references import comparable
from ledger.statement_order import in_order
from schemas.bank_line import CreditKind, DebitKind
from schemas.fields import format_rfc3339

log = structlog.get_logger(__name__)

MAX_ID = 64
# The number of entries that are classified and stored at once.
BATCH = 500
# Id suffixes of an entry's first line: unsplit, split by its own details, or split by a camt.054.
FIRST_LINES = ("", ".1", ".b1")
_UNPRINTABLE = re.compile("[^ -~]")
_COPIED = ("account", "sequence", "page", "first_day", "last_day", "currency", "closing_minor", "format")


class _Place(msgspec.Struct, frozen=True):
    """The statement, dates and bank reference that all lines of one entry share, in published form."""

    statement_id: str
    booked_on: date
    booked_at: str
    value_date: str
    servicer_reference: str


class LineWriter:
    """Writes the lines of one statement or notification, in the caller's transaction."""

    def __init__(
        self,
        connection: Connection,
        vault: Vault,
        rules: Rules,
        surveyed: Survey,
        file: str,
        *,
        kept: Path,
        observer: Observer | None,
    ) -> None:
        self._observer = observer
        self._payees = PayeeChecker(kept, file)
        self._connection = connection
        self._vault = vault
        self._rules = rules
        self._file = file
        self._account = surveyed.statement.account
        self._published_account = printable(self._account)[:MAX_ID]
        self._number = surveyed.number
        self._message_id = surveyed.statement.message_id
        self._provider_accounts = find_provider_accounts(connection)
        self._known = Known()
        self._breakdowns: dict[str, dict[str, Breakdown]] = {}
        self._copies: Counter[str] = Counter()
        self._rows: list[dict[str, Any]] = []
        self._open: list[dict[str, Any]] = []
        self._used: set[str] = set()
        self._settled: dict[str, str | None] = {}
        self._paid_accounts: dict[str, str] = {}
        self._returns: list[dict[str, Any]] = []
        self.lines = 0
        # The number of batch entries that were booked without itemising all of their transactions.
        self.unsplit = 0

    def book(self, entries: Sequence[tuple[Entry, str, str]], *, with_breakdowns: bool) -> None:
        """Classify new entries, each given with its id and statement id, and store their lines."""
        batches = [
            entry
            for entry, *_ in entries
            if with_breakdowns and (entry.servicer_reference or entry.breakdown_id)
        ]
        self._load(
            [entry for entry, *_ in entries],
            references={entry.servicer_reference for entry in batches},
            message_ids={entry.breakdown_id for entry in batches},
        )
        self._note_debits(entry for entry, *_ in entries)
        for entry, name, statement_id in entries:
            explained = explain(entry, self._number, self._known, self._rules)
            lines = {
                name if len(explained) == 1 else f"{name}.{number}": line
                for number, line in enumerate(explained, start=1)
            }
            batch = self._open_batch(entry, lines) if with_breakdowns else None
            if batch is not None and (parts := self._parts(batch)):
                del lines[batch.statement_line]
                lines |= parts
            elif batch is not None:
                self._open.append(_batch_row(batch))
            is_batch = entry.breakdown_id or max(entry.batch_size, len(entry.details)) > 1
            self.unsplit += bool(is_batch) and any(line.is_open for line in lines.values())
            place = _Place(
                statement_id=statement_id,
                booked_on=entry.booked_on,
                booked_at=format_rfc3339(booked_at(entry.booked_on, entry.booked_at)),
                value_date=entry.value_date.isoformat() if entry.value_date else "",
                servicer_reference=entry.servicer_reference,
            )
            self._add(lines, place, awaits_breakdown=batch is not None)
            if self._observer is not None:
                self._observer.note_entry(self._file, name, entry, lines.values())
        self._flush()

    def settle(self, entries: Sequence[Entry]) -> None:
        """Mark the transfers that these debits pay as settled, without storing any statement lines."""
        # A long run of credits needs no query.
        reading_store.keep_alive(self._connection)
        debits = [entry for entry in entries if not entry.is_credit]
        self._load(debits)
        self._note_debits(debits)
        for entry in debits:
            lines = explain(entry, self._number, self._known, self._rules)
            self._settled |= {line.settles: None for line in lines if line.settles}
            self._note_paid_accounts(lines)
            if self._observer is not None and any(line.settles for line in lines):
                self._observer.note_settlement(entry, lines)
        self._flush()

    def _note_debits(self, entries: Iterable[Entry]) -> None:
        """Note the ids and accounts that debits name, whether or not they settle anything."""
        ids: set[str] = set()
        for entry in entries:
            ids |= debited_ids(entry, self._number, self._rules)
            self._paid_accounts |= accounts_paid_by_batch(entry, self._number, self._known, self._rules)
        record_debited_ids(self._connection, ids, self._file)

    def _note_paid_accounts(self, lines: Iterable[Line]) -> None:
        self._paid_accounts |= {line.end_to_end_id: line.paid_account for line in lines if line.paid_account}

    # --- breakdowns ---

    def keep_breakdowns(self, entries: Sequence[Entry]) -> None:
        """Store camt.054 entries, encrypted, to itemise the batch entries of a statement later."""
        rows = []
        for entry in entries:
            encoded = msgspec.json.encode(replace(entry, line=0))
            digest = _breakdown_digest(encoded)
            self._copies[digest] += 1
            content = f"{digest}-{self._copies[digest]}"
            id_ = hashlib.sha256(f"{self._account}\n{self._message_id}\n{content}".encode()).hexdigest()[:32]
            rows.append(
                {
                    "id": id_,
                    "content": content,
                    "account": self._account,
                    "message_id": self._message_id,
                    "servicer_reference": entry.servicer_reference or None,
                    "entry": self._vault.encrypt(encoded, payer_context(id_)),
                }
            )
        store.insert_rows(self._connection, "breakdowns", rows, returning="id")

    def split_booked_batches(self, references: Collection[str]) -> int:
        """Split already stored batch entries into the transactions that this camt.054 lists; return how many.

        Published lines never change, so an offsetting line cancels the batch amount and total cash is
        unchanged.
        """
        rows = reading_store.find_open_batches(
            self._connection, self._account, references=references, message_ids={self._message_id} - {""}
        )
        batches = [_batch_of(row) for row in rows]
        self._load(
            [],
            references={batch.servicer_reference for batch in batches},
            message_ids={batch.breakdown_id for batch in batches},
        )
        statement_ids: dict[str, str] = {}
        split = 0
        for row, batch in zip(rows, batches, strict=True):
            if parts := self._parts(batch):
                if row["statement_id"] not in statement_ids:
                    statement_ids[row["statement_id"]] = self._supplement(row["statement_id"])
                self._replace(row, parts, statement_ids[row["statement_id"]])
                split += 1
        self._flush()
        return split

    def _replace(self, row: store.Row, parts: Mapping[str, Line], statement_id: str) -> None:
        name = row["statement_line"]
        data = row["data"]
        offset = Line(
            is_credit=not row["is_credit"],
            amount_minor=row["amount_minor"],
            currency=row["currency"],
            kind=DebitKind.REVERSAL if row["is_credit"] else CreditKind.OTHER,
            text=f"Offsets batch {name}, which a camt.054 has split",
            entry_reference=data.get("entry_reference", ""),
            reason="batch split",
            takes_back=name if row["is_credit"] else "",
        )
        place = _Place(
            statement_id=statement_id,
            booked_on=row["booked_on"],
            booked_at=data["booked_at"],
            value_date=data.get("value_date", ""),
            servicer_reference=row["servicer_reference"] or "",
        )
        offset_name = f"{name.partition('.')[0]}.b0"
        self._add({offset_name: offset, **parts}, place)
        if self._observer is not None:
            self._observer.note_split(place.booked_on, parts.values())
        reading_store.close_batch(self._connection, name, offset_line=offset_name)

    def _supplement(self, statement_id: str) -> str:
        """Return the statement id for a batch's offsetting lines; add a statement if its own is complete."""
        row = describe_supplement(self._connection, self._account, statement_id)
        if row is None:
            return statement_id
        store.insert_rows(
            self._connection, "statements", [row | {"file": self._file}], returning="statement_id"
        )
        return str(row["statement_id"])

    def _open_batch(self, entry: Entry, lines: Mapping[str, Line]) -> OpenBatch | None:
        name = next((name for name, line in lines.items() if line.is_open), None)
        if name is None or not (entry.servicer_reference or entry.breakdown_id):
            return None
        return OpenBatch(
            statement_line=name,
            account=self._account,
            currency=entry.currency,
            booked_on=entry.booked_on,
            entry_minor=entry.signed_minor,
            servicer_reference=entry.servicer_reference,
            breakdown_id=entry.breakdown_id,
            bank_reference=lines[name].bank_reference,
            other_references=lines[name].other_references,
            shown=[
                disguised(line.shown) if line.free_text else line.shown
                for line in lines.values()
                if not line.is_open
            ],
        )

    def _parts(self, batch: OpenBatch) -> dict[str, Line]:
        """Return the itemised lines that replace a batch's unexplained amount, by line id.

        The ids are the same whether the statement or the camt.054 arrives first.
        """
        candidates = self._breakdowns.get(batch.servicer_reference, {}) | self._breakdowns.get(
            batch.breakdown_id, {}
        )
        chosen = choose_breakdown(
            batch, [breakdown for breakdown in candidates.values() if breakdown.id not in self._used]
        )
        lines = explain_breakdown(batch, entries_of(batch, chosen), self._number, self._known, self._rules)
        if lines:
            self._used |= {breakdown.id for breakdown in chosen}
        entry_name = batch.statement_line.partition(".")[0]
        return {f"{entry_name}.b{number}": line for number, line in enumerate(lines, start=1)}

    # --- the journal ---

    def _load(
        self, entries: Sequence[Entry], *, references: Iterable[str] = (), message_ids: Iterable[str] = ()
    ) -> None:
        """Load the matching camt.054 entries, and the transfers and credits that they and `entries` name."""
        self._breakdowns = defaultdict(dict)
        listed = []
        references = {*references} - {""}
        message_ids = {*message_ids} - {""}
        rows = []
        if references or message_ids:
            rows = reading_store.find_breakdowns(
                self._connection, self._account, references=references, message_ids=message_ids
            )
        for row in rows:
            try:
                content = self._vault.decrypt(row["entry"], payer_context(row["id"]))
            except DecryptionFailed:
                # Its batch stays in suspense; the rest of the statement is booked.
                log.error("breakdown_not_readable", message_id=row["message_id"])  # noqa: TRY400 - no trace
                continue
            entry = msgspec.json.decode(content, type=Entry)
            listed.append(entry)
            for key in {entry.servicer_reference, row["message_id"]} - {""}:
                self._breakdowns[key][row["id"]] = Breakdown(
                    row["id"], row["content"], row["message_id"], entry
                )
        loaded = [*entries, *listed]
        amounts_minor = set[int]().union(
            *(reversed_amounts(entry, self._number, self._rules) for entry in loaded)
        )
        self._known = replace(
            find_known_of(self._connection, loaded, self._account),
            unreferenced=reading_store.find_unreferenced_credits(
                self._connection, self._account, amounts_minor
            ),
        )

    def _add(self, lines: Mapping[str, Line], place: _Place, *, awaits_breakdown: bool = False) -> None:
        self._known = known_after(self._known, lines)
        self.lines += len(lines)
        self._note_paid_accounts(lines.values())
        for name, line in lines.items():
            row = self._row(line, name, place)
            if awaits_breakdown and line.is_open and line.kind is DebitKind.OTHER:
                # Holdfast offsets a debit against a credit only if its kind is `reversal` or not given.
                del row["data"]["kind"]
            self._rows.append(row)
            if line.settles:
                self._settled[line.settles] = name
            if line.returns:
                self._returns.append(
                    {
                        "end_to_end_id": line.returns,
                        "reason": line.reason,
                        "amount_minor": line.amount_minor,
                        "statement_line": name,
                    }
                )

    def _flush(self) -> None:
        connection = self._connection
        store.insert_rows(connection, "lines", self._rows, returning="seq")
        store.insert_rows(connection, "open_batches", self._open, returning="statement_line")
        if self._used:
            reading_store.use_breakdowns(connection, self._used)
        if self._settled:
            reading_store.settle(connection, self._settled)
        if self._paid_accounts:
            self._payees.check(connection, self._paid_accounts)
        if self._returns:
            reading_store.book_returns(connection, self._returns)
        self._rows = []
        self._open = []
        self._used = set()
        self._settled = {}
        self._paid_accounts = {}
        self._returns = []

    def _provider_account(self, line: Line) -> str:
        """Return the other party's account if it is a provider's. Buyers' accounts are never published."""
        account = line.payer.account if line.is_credit else line.payee_account
        return account if comparable(account) in self._provider_accounts else ""

    def _row(self, line: Line, name: str, place: _Place) -> dict[str, Any]:
        data: dict[str, object] = {
            "bank_reference": line.bank_reference,
            "amount": line.amount_minor,
            "currency": line.currency,
            "booked_at": place.booked_at,
            "statement_line": name,
            "account": self._published_account,
            "statement_id": place.statement_id,
            "kind": line.kind.value,
        }
        optional = {
            "reason": "" if line.is_credit else printable(line.reason),
            "text": line.text,
            "other_references": line.other_references,
            "end_to_end_id": line.end_to_end_id,
            "entry_reference": line.entry_reference,
            "value_date": place.value_date,
            "collection_account": line.collection_account,
            "counter_account": printable(line.counter_account or self._provider_account(line))[:MAX_ID],
            "takes_back": line.takes_back,
        }
        data |= {key: value for key, value in optional.items() if value}
        if line.kind is DebitKind.REVERSAL and not line.reason:
            data["reason"] = "reversal"
        payer = None
        if line.payer.account:
            content: list[object] = [line.payer.name, line.payer.account, line.payer.bank_code]
            # Only a refund outside SEPA needs the address.
            if line.payer.address and not is_within_sepa(line.currency, self._number, line.payer.account):
                content.append(dict(line.payer.address))
            payer = self._vault.encrypt(msgspec.json.encode(content), payer_context(name))
        return {
            "statement_line": name,
            "is_credit": line.is_credit,
            "account": self._account,
            "statement_id": place.statement_id,
            "booked_on": place.booked_on,
            "amount_minor": line.amount_minor,
            "currency": line.currency,
            "kind": line.kind.value,
            "end_to_end_id": line.end_to_end_id or None,
            "transaction_id": line.transaction_id or None,
            "servicer_reference": place.servicer_reference[:MAX_REFERENCE],
            "data": data,
            "payer": payer,
            "payer_masked": mask_iban(line.payer.account) if payer else None,
            "named_file": line.named_file or None,
            "file": self._file,
        }


def describe_supplement(connection: Connection, account: str, statement_id: str) -> dict[str, Any] | None:
    """Return the row of a statement for lines that cancel out; None if this one can still take them."""
    stored = reading_store.find_statement(connection, account, statement_id)
    if stored is None or stored["awaits_pages"] or None in (stored["opening_minor"], stored["closing_minor"]):
        return None
    # It follows the day's last statement, so that it leaves the day's closing balance as it is.
    day = stored["last_day"]
    of_day = {
        row["statement_id"]: row
        for row in reading_store.find_statements_between(connection, account, day, day)
        if row["last_day"] == day and row["closing_minor"] is not None and not row["awaits_pages"]
    }
    last = in_order(sort_by_number(map(reading_store.as_read_statement, of_day.values())))[-1]
    row = {name: of_day[last.statement_id][name] for name in _COPIED}
    row |= {"statement_id": version_id(statement_id, stored["versions"] + 1)}
    return row | {"opening_minor": last.closing_minor, "net_minor": 0, "entries": 0}


def in_batches(read: Iterator[tuple[object, Entry | None]]) -> Iterator[list[Entry]]:
    """Yield the booked entries in batches, and an empty one at the end of each statement."""
    batch: list[Entry] = []
    for _, entry in read:
        if entry is not None:
            if entry.is_booked and entry.amount_minor:
                batch.append(entry)
            if len(batch) < BATCH:
                continue
        if batch:
            yield batch
            batch = []
        if entry is None:
            yield []


def printable(text: str) -> str:
    """Replace all but printable ASCII with `?`, for fields that the event contract restricts to it."""
    return _UNPRINTABLE.sub("?", text)


def version_id(statement_id: str, version: int) -> str:
    """Return the id of a supplementary statement, for lines added to one that is already stored."""
    return f"{statement_id[: MAX_ID - 4]}~{version}"


def _breakdown_digest(encoded: bytes) -> str:
    """Hash an encoded entry without the fields that later releases added, to recognise stored copies."""
    entry = msgspec.json.decode(encoded)
    for detail in entry["details"]:
        del detail["other_ids"], detail["own_code"]
    return hashlib.sha256(msgspec.json.encode(entry)).hexdigest()[:32]


def _batch_row(batch: OpenBatch) -> dict[str, Any]:
    return {
        "statement_line": batch.statement_line,
        "account": batch.account,
        "entry_minor": batch.entry_minor,
        "servicer_reference": batch.servicer_reference or None,
        "breakdown_id": batch.breakdown_id or None,
        "shown": batch.shown,
    }


def _batch_of(row: store.Row) -> OpenBatch:
    return OpenBatch(
        statement_line=row["statement_line"],
        account=row["account"],
        currency=row["currency"],
        booked_on=row["booked_on"],
        entry_minor=row["entry_minor"],
        servicer_reference=row["servicer_reference"] or "",
        breakdown_id=row["breakdown_id"] or "",
        bank_reference=row["data"]["bank_reference"],
        other_references=row["data"].get("other_references", ()),
        shown=[(amount, reference, id_) for amount, reference, id_ in row["shown"]],
    )


def find_known_of(connection: Connection, entries: Sequence[Entry], account: str) -> Known:
    """Load the transfers, payment files and credits that these entries name."""
    details = [detail for entry in entries for detail in entry.details]
    texts = [searched_text(entry, entry.details) for entry in entries]
    quoted = {
        spelling for detail in details if detail.end_to_end_id for spelling in spellings(detail.end_to_end_id)
    }
    outgoing = [
        detail
        for entry in entries
        for detail in entry.details
        if not entry.is_credit or detail.is_credit is False
    ]
    taken_back = {
        name
        for detail in outgoing
        for name in (detail.end_to_end_id, detail.transaction_id, detail.servicer_reference)
    }
    known = reading_store.find_known(
        connection,
        account,
        end_to_end_ids=quoted.union(*map(transfer_ids_in, texts)),
        taken_back=taken_back - {""},
    )
    files: set[str] = set()
    for entry, text in zip(entries, texts, strict=True):
        # Load a file's payments, which may be many, only for debits that do not name each payment.
        if not entry.is_credit and not _names_its_payments(entry, text, known):
            files.update(file_ids_in(text), *map(spellings, named_files(entry)))
    return replace(known, files=reading_store.find_files(connection, files - {""}))


def _names_its_payments(entry: Entry, text: str, known: Known) -> bool:
    if entry.batch_size > len(entry.details):
        return False
    if any(as_ours(detail.end_to_end_id, known.transfers) in known.transfers for detail in entry.details):
        return True
    quoted = [
        known.transfers[end_to_end_id]
        for end_to_end_id in transfer_ids_in(text)
        if end_to_end_id in known.transfers
    ]
    return any(transfer.amount_minor == entry.amount_minor for transfer in quoted)
