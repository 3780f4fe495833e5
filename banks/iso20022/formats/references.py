"""
Extracts the payment reference from a payer's remittance information.

Banks wrap the text anywhere, move its spaces and add tags. Holdfast compares references ignoring spaces and
case. Guessing between two candidates could fund somebody else's order.

A reversal that has a payer's words and none of its credit's ids reverses the only credit with that text and
amount. If there are several, or the amount differs, it waits in suspense and holds no order. So does a
reversal that repeats neither the credit's ids nor its text.
"""

import re
from collections.abc import Iterable, Sequence

from banks.iso20022.formats.entries import Detail, Entry
from banks.iso20022.formats.typed_references import (
    find_creditor_readings,
    find_creditor_references,
    is_creditor_reference,
    loosen,
    unwrap,
    without_separators,
)
from ledger.references import comparable
from schemas.bank_credited import MAX_OTHER_REFERENCES, OTHER_REFERENCE_PATTERN

# A line of one of these lengths was wrapped, so the next line joins it without a space.
_FULL_LINES = frozenset({35, 70, 140})
_FULL_SUBFIELD = frozenset({27})
MAX_REFERENCE = 140
MAX_TEXT = 500
# In a published text, it precedes references from the entry's other fields. Stored lines rely on it.
ALSO_QUOTED = " | also quoted: "

# Tags that German banks put before parts of the text; the payer's own text follows SVWZ.
_MARKED = re.compile(r"(?:^|\s)(?:SVWZ|EREF|KREF|MREF|CRED|DEBT|ABWA|ABWE|IBAN|BIC|COAM|OAMT)(?:\+|: ?)")
_PAYER_TEXT = re.compile(r"(?:^|\s)SVWZ(?:\+|: ?)")
# What may be a reference of a form that the profile does not list: one word with a digit.
_WORD = re.compile(r"(?=.*[0-9])\S{1,35}")
_NOT_GIVEN = frozenset({"NOTPROVIDED", "NOT PROVIDED", "NONREF", "NONE"})


def given(reference: str) -> str:
    """Return a payment reference, or an empty string if it is a placeholder for a missing one."""
    return "" if reference.upper() in _NOT_GIVEN else reference


def text_of(lines: Sequence[str]) -> str:
    """Rejoin remittance text that the bank wrapped into several lines."""
    joined = ""
    previous_is_full = False
    for line in lines:
        if joined and not previous_is_full:
            joined += " "
        joined += line
        previous_is_full = len(line) in _FULL_LINES
    return " ".join(joined.split())


def payer_text(text: str) -> str:
    """Return the payer's own remittance text, without the parts that the bank added."""
    found = _PAYER_TEXT.search(text)
    if found is None:
        return text
    rest = text[found.end() :]
    following = _MARKED.search(rest)
    return (rest[: following.start()] if following else rest).strip()


def with_also_quoted(text: str, quoted: Iterable[str]) -> str:
    """Append to a published text what it lacks of an entry's other fields, if there is room."""
    lacking = sorted(
        wording for wording in quoted if without_separators(wording) not in without_separators(text)
    )
    if not lacking or len(text + ALSO_QUOTED) >= MAX_TEXT:
        return text
    return text + ALSO_QUOTED + ", ".join(lacking)


def _typed_text(entry: Entry, detail: Detail) -> str:
    """Return the payer's text with a space wherever a line or subfield ended."""
    if entry.subfields:
        return payer_text(unwrap(entry.subfields, _FULL_SUBFIELD))
    return payer_text(unwrap(detail.text, _FULL_LINES))


def _widened(reference: str, sources: Sequence[str]) -> str:
    """Return the ISO 11649 reference that a pattern has matched a part of, or else that match."""
    creditor_references = {
        creditor_reference for source in sources for creditor_reference in find_creditor_references(source)
    }
    enclosing = [
        creditor_reference for creditor_reference in creditor_references if reference in creditor_reference
    ]
    return enclosing[0] if len(enclosing) == 1 and not reference.startswith("RF") else reference


def _is_part_of_any(reference: str, creditor_references: set[str]) -> bool:
    return any(without_separators(reference) in whole for whole in creditor_references)


class ReferenceFinder:
    """Finds the reference of a credit.

    Args:
        patterns: regular expressions for the operator's references, in capital letters and digits without
            spaces. With none, the content of the reference fields is used as it is.
        is_exact: recognise no retyped reference, as release 0.4.0 did not.
        respells: also find a pattern's reference with other separators, and return it in the pattern's form.
    """

    def __init__(self, patterns: Sequence[str], *, is_exact: bool = False, respells: bool = True) -> None:
        self._is_exact = is_exact
        self._respells = respells
        self._loose = [*filter(None, map(loosen, patterns))]
        joined = "|".join(f"(?:{pattern})" for pattern in patterns)
        self._whole = re.compile(rf"(?<![A-Z0-9])(?:{joined})(?![A-Z0-9])") if patterns else None
        # With spaces removed the next word follows directly; only a further digit makes it another reference.
        self._within = re.compile(rf"(?:{joined})(?![0-9])") if patterns else None

    def find(self, entry: Entry, detail: Detail) -> str:
        """Return the reference, or else the field that may be one; empty if there is none or several."""
        text = text_of(detail.text)
        information = text_of(entry.information.splitlines())
        written = payer_text(text or information)
        # The usual fields take precedence; the others count only if those have no reference.
        usual = [*detail.structured, written, detail.end_to_end_id]
        others = [*detail.other_remittance, detail.information, text, information]
        is_exact = self._is_exact or detail.is_several
        if found := self._matches(usual) or self._matches(others):
            if len(found) > 1:
                return ""
            return (found.pop() if is_exact else _widened(found.pop(), usual))[:MAX_REFERENCE]
        structured = {reference.strip() for reference in detail.structured}
        if len(structured) > 1:
            return ""
        remittance = payer_text(text) or " ".join(dict.fromkeys(detail.other_remittance))
        # The bank's own remarks count only if they are a single word.
        remark = "" if " " in detail.information else detail.information
        candidates = (*structured, remittance, written, detail.end_to_end_id, remark)
        chosen = next((candidate for candidate in candidates if candidate), "")
        if not is_exact:
            typed = _typed_text(entry, detail) if chosen == payer_text(text) != "" else chosen
            # Only the chosen field is searched, because it may be a reference of an unknown form.
            found = self._retyped(typed)
            if len(found) == 1:
                return found.pop()
        return chosen if len(chosen) <= MAX_REFERENCE else ""

    def find_others(self, reference: str, entry: Entry, detail: Detail) -> tuple[str, ...]:
        """Return the references of either kind that any field may mean, normalized, except `reference`."""
        wrapped = (detail.text, detail.other_remittance, entry.information.splitlines())
        ids = (detail.end_to_end_id, detail.payment_information_id, detail.message_id, *detail.other_ids)
        sources = {*detail.structured, *ids, detail.information}
        spaced: set[str] = set()
        if any(wrapped) or entry.subfields:
            sources |= {*map(text_of, wrapped), _typed_text(entry, detail)}
            # Check digits make it safe to let a reference end with its line.
            spaced = {*map(" ".join, (*wrapped, entry.subfields))}
        readings = {text: find_creditor_readings(text) for text in sources | spaced if text}
        found = set[str]().union(*readings.values())
        for source in sources - {"", reference} if self.has_patterns else ():
            creditors = readings[source]
            candidates = self._matches([source]) | self._retyped(source)
            found.update(candidate for candidate in candidates if not _is_part_of_any(candidate, creditors))
        found = {comparable(candidate.strip()) for candidate in (*found, *detail.structured)} - {
            comparable(reference)
        }
        others = sorted(candidate for candidate in found if re.fullmatch(OTHER_REFERENCE_PATTERN, candidate))
        # A part of them could hide that two orders are named.
        return tuple(others) if len(others) <= MAX_OTHER_REFERENCES else ()

    def with_quoted(self, text: str, entry: Entry, detail: Detail) -> str:
        """Add to the text of an ambiguous credit the references that it lacks, for the standing rules."""
        others = [*detail.other_remittance, detail.information, text_of(entry.information.splitlines())]
        quoted = {reference.strip() for reference in detail.structured} | self._matches(others)
        return with_also_quoted(text, quoted)

    def is_free_text(self, found: str, detail: Detail) -> bool:
        """
        Whether a result of `find` is only a payer's words, which may name a person.

        `INV-17` may be a reference although no pattern lists it. `Erika Mustermann, Heidestr. 17` is none.
        """
        if not found or _WORD.fullmatch(found) or found in map(str.strip, detail.structured):
            return False
        bare = without_separators(found)
        if is_creditor_reference(bare) or any(pattern.bare.fullmatch(bare) for pattern in self._loose):
            return False
        return self._matches([found]) != {comparable(found)}

    @property
    def has_patterns(self) -> bool:
        return self._whole is not None

    def is_reference(self, text: str) -> bool:
        """Whether a text has the configured form of a reference."""
        is_creditors = self.has_patterns and not self._is_exact and is_creditor_reference(text)
        return is_creditors or bool(self._matches([text]))

    def _retyped(self, text: str) -> set[str]:
        creditors = find_creditor_references(text)
        retyped: set[str] = set()
        for pattern in self._loose:
            for reference in pattern.find(text):
                is_spelling_allowed = self._respells or reference in text.upper()
                if is_spelling_allowed and not _is_part_of_any(reference, creditors):
                    retyped.add(reference)
        return creditors | retyped

    def _matches(self, sources: Sequence[str]) -> set[str]:
        if self._whole is None or self._within is None:
            return set()
        for pattern, blanks in ((self._whole, True), (self._within, False)):
            found = {
                # Use the whole match: a pattern may have groups.
                match[0].replace(" ", "")
                for source in sources
                for match in pattern.finditer(source.upper() if blanks else source.upper().replace(" ", ""))
            }
            if found:
                return found
        return set()
