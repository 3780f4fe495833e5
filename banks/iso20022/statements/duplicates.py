"""
Pure rules that recognise an entry which was booked before, in whatever file it comes.

An entry's id derives from its content, so an unchanged entry is found by id. An entry that comes again with
more or less detail has another id, and is compared with those of the statements that may overlap its own.
Entries without a bank id are counted first (`counting.py`), since equal ones may be separate bookings.

A statement that continues another's balance has its own entries, even under a reference that the bank reuses.
"""

import hashlib
from collections import defaultdict
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from datetime import date
from functools import lru_cache
from typing import NamedTuple

from banks.iso20022.formats.entries import Detail, Entry
from banks.iso20022.formats.references import ALSO_QUOTED, MAX_REFERENCE, MAX_TEXT, text_of
from banks.iso20022.formats.typed_references import without_separators
from ledger.references import comparable

# A shorter reference is a sequence number that restarts with each statement, so it identifies nothing.
_MIN_ENTRY_REFERENCE = 8


def has_bank_id(entry: Entry) -> bool:
    """Whether the entry has a bank id that is unique across statements, which `NtryRef` is not."""
    return bool(entry.servicer_reference or entry.transaction_id)


def identity_of(entry: Entry, account: str, scope: str, *, by_entry_reference: bool = False) -> bytes:
    """Return a fingerprint that identifies an entry within its account. Stored ids rely on this algorithm.

    Use the bank's ids if there are any. Otherwise use the whole content plus `scope`, the day's opening
    balance. Release 0.2 took `NtryRef` alone for an id; `by_entry_reference` reproduces that.
    """
    entry = entry.as_release_0_3
    details = entry.details
    reference = [entry.reference] if _is_distinctive(entry.reference) else []
    if has_bank_id(entry) or (reference and by_entry_reference):
        given = [entry.servicer_reference, *([entry.transaction_id] if details else []), *reference]
    else:
        parties = [f"{detail.debtor.account}/{detail.creditor.account}" for detail in details]
        texts = [
            text for detail in details for text in (*detail.text, *detail.structured, detail.end_to_end_id)
        ]
        given = [scope, entry.information, *parties, *texts, *reference]
    money = f"{'+' if entry.is_credit else '-'}{entry.amount_minor} {entry.currency}"
    return _digest("\x1f".join([comparable(account), entry.id_day.isoformat(), money, *given]))


def content_key(entry: Entry) -> str:
    """Return what equal entries of one account and day share; empty if the entry has a bank id.

    It begins with the day, and ignores how the text is wrapped. Stored extracts rely on this algorithm.
    """
    if has_bank_id(entry):
        return ""
    read = entry.as_release_0_3
    given = [
        str(entry.signed_minor),
        read.information,
        *references_of(read),
        *entry.as_release_0_11.other_ibans,
    ]
    for detail in read.details:
        given += [
            detail.debtor.account,
            detail.creditor.account,
            "".join(detail.text),
            *detail.structured,
            detail.end_to_end_id,
        ]
    return entry.id_day.isoformat() + _digest("\x1f".join("".join(part.split()) for part in given)).hex()


def day_of_key(key: str) -> str:
    """Return the ISO date with which a content key begins."""
    return key[: len("YYYY-MM-DD")]


def _digest(content: str) -> bytes:
    return hashlib.sha256(content.encode("utf-8", "surrogatepass")).digest()[:16]


def statement_line(identity: bytes, day: date, ordinal: int, part: int = 0) -> str:
    """Build a line's id: stable for the same entry, with an ordinal that separates identical entries."""
    name = f"{_compact(day)}-{identity.hex()}"
    return name + (f"-{ordinal}" if ordinal > 1 else "") + (f".{part}" if part else "")


@lru_cache
def _compact(day: date) -> str:
    return f"{day:%Y%m%d}"


def references_of(entry: Entry) -> list[str]:
    """Return an entry's bank references, used to look for a stored duplicate of it."""
    reference = entry.reference if _is_distinctive(entry.reference) else ""
    return [
        candidate[:MAX_REFERENCE]
        for candidate in (entry.servicer_reference, entry.transaction_id, reference)
        if candidate
    ]


def _is_distinctive(reference: str) -> bool:
    return len(reference.lstrip("0")) >= _MIN_ENTRY_REFERENCE


class BookedAmount(NamedTuple):
    """A bank entry that is already stored, with the total of its lines."""

    name: str
    statement_id: str
    booked_on: date
    signed_minor: int


@dataclass(frozen=True, slots=True)
class BookedEntry:
    """A bank entry that is already stored: its first line's fields, and its total in `signed_minor`."""

    name: str
    statement_line: str
    statement_id: str
    booked_on: date
    signed_minor: int
    # None in lines of release 0.2, where `entry_reference` has it if the entry had no `NtryRef`.
    servicer_reference: str | None
    entry_reference: str
    transaction_id: str
    end_to_end_id: str
    bank_reference: str
    text: str
    payer: bytes | None


class EntryContent(NamedTuple):
    """A bank entry that is stored: its total, its file, and the fields of its largest line."""

    name: str
    statement_line: str
    statement_id: str
    booked_on: date
    signed_minor: int
    file: str
    end_to_end_id: str
    bank_reference: str
    text: str
    booked_at: str
    value_date: str
    payer: bytes | None


class BookedEntries:
    """An index of stored entries, for finding duplicates in a new statement; each can match only once."""

    def __init__(self, entries: Iterable[BookedEntry], payer_of: Callable[[BookedEntry], str]) -> None:
        self._payer_of = payer_of
        self._by_name = {booked.name: booked for booked in entries}
        self._by_reference: dict[tuple[int, str], dict[str, BookedEntry]] = defaultdict(dict)
        for booked in self._by_name.values():
            for key in _keys(booked):
                self._by_reference[key][booked.name] = booked

    def remove(self, name: str) -> None:
        if (booked := self._by_name.pop(name, None)) is not None:
            for key in _keys(booked):
                del self._by_reference[key][name]

    def take(self, entry: Entry) -> BookedEntry | None:
        """Remove and return the stored entry that `entry` duplicates; None if there is none."""
        for reference in references_of(entry):
            candidates = self._by_reference.get((entry.signed_minor, reference), {}).values()
            found = next((booked for booked in candidates if self._is_same(entry, booked)), None)
            if found is not None:
                self.remove(found.name)
                return found
        return None

    def _is_same(self, entry: Entry, booked: BookedEntry) -> bool:
        """Whether two entries that share a reference are the same; a field that either lacks is ignored."""
        first = entry.details[0] if entry.details else Detail()
        servicer_reference = booked.servicer_reference or ""
        if booked.servicer_reference is None and booked.entry_reference != entry.reference:
            servicer_reference = booked.entry_reference
        ids = ((entry.servicer_reference, servicer_reference), (entry.transaction_id, booked.transaction_id))
        if (
            (booked.booked_on != entry.booked_on and not booked.name.startswith(f"{entry.id_day:%Y%m%d}"))
            or any(_differ(*pair) for pair in ids)
            or _differ(first.end_to_end_id, booked.end_to_end_id)
        ):
            return False
        is_renumbered = _is_distinctive(entry.reference) and booked.entry_reference not in (
            *references_of(entry),
            "",
        )
        needs_same_text = is_renumbered or not any(ours and theirs for ours, theirs in ids)
        if needs_same_text and not any(_reads_alike(read, booked) for read in (entry, entry.as_release_0_11)):
            return False
        return not _differ(comparable(first.debtor.account), comparable(self._payer_of(booked)))


def _keys(booked: BookedEntry) -> set[tuple[int, str]]:
    references = (booked.servicer_reference, booked.transaction_id, booked.entry_reference)
    return {(booked.signed_minor, reference) for reference in references if reference}


def _differ(ours: str, theirs: str) -> bool:
    return bool(ours and theirs) and ours[:MAX_REFERENCE] != theirs


def _reads_alike(entry: Entry, booked: BookedEntry) -> bool:
    """Whether the entry's remittance text and reference match the stored entry's, or it has none."""
    details = entry.details
    lines = [line for detail in details for line in detail.text]
    others = [
        text
        for detail in details
        for text in (*detail.structured, *detail.other_remittance, detail.information, detail.end_to_end_id)
    ]
    information = " ".join(entry.information.split())
    if not (lines or information or any(others)):
        return True
    first_text = text_of(details[0].text) if details else ""
    everything = without_separators("".join([*lines, *others, information]))
    if without_separators(booked.bank_reference) not in everything:
        return False
    texts = {comparable(text[:MAX_TEXT]) for text in (first_text, information, "")}
    stored = (booked.text, booked.text.rsplit(ALSO_QUOTED, 1)[0])
    # The text of a batch that was not split is that of its first transactions.
    is_of_batch = len(details) > 1 and text_of(lines).startswith(stored)
    return not (first_text or information) or not texts.isdisjoint(map(comparable, stored)) or is_of_batch
