"""
Extracts the payment reference from a payer's remittance information.

Banks wrap the text anywhere, move its spaces and add tags. Holdfast compares references ignoring spaces and
case. Guessing between two candidates could fund somebody else's order.
"""

import re
from collections.abc import Sequence

from banks.iso20022.messages import Detail, Entry

# A line of one of these lengths was wrapped, so the next line joins it without a space.
_FULL_LINES = frozenset({35, 70, 140})
MAX_REFERENCE = 140
MAX_TEXT = 500

# Tags that German banks put before parts of the text; the payer's own text follows SVWZ.
_MARKED = re.compile(r"(?:^|\s)(?:SVWZ|EREF|KREF|MREF|CRED|DEBT|ABWA|ABWE|IBAN|BIC|COAM|OAMT)(?:\+|: ?)")
_OWN_WORDS = re.compile(r"(?:^|\s)SVWZ(?:\+|: ?)")


def text_of(lines: Sequence[str]) -> str:
    """Join the lines of a text as they were before the bank cut them."""
    joined, previous_is_full = "", False
    for line in lines:
        if joined and not previous_is_full:
            joined += " "
        joined += line
        previous_is_full = len(line) in _FULL_LINES
    return " ".join(joined.split())


def own_words(text: str) -> str:
    """Return what the payer wrote, without the parts that the bank has put beside it."""
    found = _OWN_WORDS.search(text)
    if found is None:
        return text
    rest = text[found.end() :]
    following = _MARKED.search(rest)
    return (rest[: following.start()] if following else rest).strip()


class ReferenceFinder:
    """
    Finds the reference of a credit.

    Args:
        patterns: how references of the house look, as regular expressions over capital letters and digits
            without blanks; without any, what stands where references belong is taken as it is.
    """

    def __init__(self, patterns: Sequence[str]) -> None:
        joined = "|".join(f"(?:{pattern})" for pattern in patterns)
        self._whole = re.compile(rf"(?<![A-Z0-9])(?:{joined})(?![A-Z0-9])") if patterns else None
        # With spaces removed the next word follows directly; only a further digit makes it another reference.
        self._within = re.compile(rf"(?:{joined})(?![0-9])") if patterns else None

    def find(self, entry: Entry, detail: Detail) -> str:
        """Return the reference; empty if there is none or it is ambiguous."""
        text = text_of(detail.text) or text_of(entry.information.splitlines())
        written = own_words(text)
        sources = [*detail.structured, written, detail.end_to_end_id]
        if self._whole is not None and self._within is not None:
            for pattern, blanks in ((self._whole, True), (self._within, False)):
                found = {
                    # Use the whole match: a pattern may have groups.
                    match[0].replace(" ", "")
                    for source in sources
                    for match in pattern.finditer(
                        source.upper() if blanks else source.upper().replace(" ", "")
                    )
                }
                if found:
                    return found.pop()[:MAX_REFERENCE] if len(found) == 1 else ""
        structured = {one.strip() for one in detail.structured}
        if len(structured) > 1:
            return ""
        chosen = next((one for one in (*structured, written, detail.end_to_end_id) if one), "")
        return chosen if len(chosen) <= MAX_REFERENCE else ""
