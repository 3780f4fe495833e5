"""
Finds references in text that a person typed: in any case, and with separators added or left out.

A reference begins and ends with a word, so `ACME 1001` never reads as `ACME-100`. Only the text is searched:
looking for shops' registered references would let one such as `INVOICE` capture other people's credits.
"""

import re
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from itertools import combinations
from string import ascii_uppercase

_LONGEST = 35
# Trying every position for more separators than these would take too long.
_MOST_SEPARATORS = 4
_SEPARATOR = re.compile(r"[\s.\-\u2010-\u2015]")
_START = re.compile(r"(?<![^\W_])[A-Z0-9]")
# A word ends here, or another word follows a number without a space.
_END = re.compile(rf"(?<!{_SEPARATOR.pattern})(?![^\W_])|(?<=[0-9])(?=[A-Z]{{3}})")
_DATE = re.compile(
    r"(?<![0-9])(?<![0-9][.-])"
    r"(?:(?:0?[1-9]|[12][0-9]|3[01])([.-])(?:0?[1-9]|1[0-2])\1(?:20)?[0-9]{2}|20[0-9]{2}-[01][0-9]-[0-3][0-9])"
    r"(?![.-]?[0-9])"
)
# ISO 11649: `RF`, two check digits, and up to 21 letters and digits.
_CREDITOR_REFERENCE = re.compile(r"RF[0-9]{2}[A-Z0-9]{1,21}")
_LETTERS_AS_NUMBERS = {ord(letter): str(int(letter, 36)) for letter in ascii_uppercase}
_GAP = rf"{_SEPARATOR.pattern}*"
_CREDITOR_START = re.compile(rf"(?<![^\W_])R{_GAP}F")
_CREDITOR_RUN = re.compile(rf"(?=(R{_GAP}F(?:{_GAP}[0-9]){{2}}(?:{_GAP}[A-Z0-9]){{1,31}}[0-9]*))")
_NUMBER_OR_LETTER = re.compile(r"[0-9]+|[A-Z]")
_AFTER_CHECK_DIGITS = re.compile(r"RF[0-9]{2}\Z")
_PRINTED = re.compile(r"RF[0-9]{2}([ -])(?:[A-Z0-9]{4}\1)*(?=[A-Z]{0,3}[0-9])[A-Z0-9]{1,4}(?![^\W_])")
# One element of a regular expression: an escape, a set, or a character.
_ELEMENT = re.compile(r"\\.|\[\^?\]?(?:\\.|[^\]\\])*\]|.", re.DOTALL)
_LITERAL_SEPARATORS = {"-": "-", r"\-": "-", "[-]": "-", r"\.": ".", "[.]": "."}


def without_separators(text: str) -> str:
    """Return a text in capitals, without spaces, hyphens and dots."""
    return _SEPARATOR.sub("", text.upper())


def is_creditor_reference(text: str) -> bool:
    """Whether a text without separators is an ISO 11649 reference with valid check digits."""
    if not _CREDITOR_REFERENCE.fullmatch(text):
        return False
    # A text has many readings to check, and `stdnum` takes five times as long for each.
    return int((text[4:] + text[:4]).translate(_LETTERS_AS_NUMBERS)) % 97 == 1


def find_creditor_references(text: str) -> set[str]:
    """Return the ISO 11649 references in a text."""
    text = text.upper()
    if _PRINTED.fullmatch(text):
        # It is one reference in groups of four, and one in 97 of its beginnings is valid by chance.
        return set(filter(is_creditor_reference, [without_separators(text)]))
    found: set[str] = set()
    for start in (match.start() for match in _CREDITOR_START.finditer(text)):
        valid = set(filter(is_creditor_reference, _readings(text, start)))
        # Among other words too, the beginnings of a valid reference in groups of four are no references.
        if (printed := _PRINTED.match(text, start)) and (whole := without_separators(printed[0])) in valid:
            valid = {reference for reference in valid if len(reference) >= len(whole)}
        found |= valid
    return found


def find_creditor_readings(text: str) -> set[str]:
    """
    Return every ISO 11649 reference that a text may mean; only the orders can tell which is right.

    One further word in 97 fits the check digits, and zeros that a bank inserts after them always do.
    """
    found: set[str] = set()
    for match in _CREDITOR_RUN.finditer(text.upper()):
        read = ""
        for piece in _NUMBER_OR_LETTER.findall(match[1]):
            read += piece
            head = read[:4]
            body = read[4:]
            if is_creditor_reference(head + body.lstrip("0")):
                zeros = len(body) - len(body.lstrip("0"))
                found.update(head + body[cut:] for cut in range(zeros + 1))
    return found


def unwrap(lines: Sequence[str], full_lengths: frozenset[int]) -> str:
    """Join lines with a space, which may or may not end a reference, unless a number was cut in two."""
    joined = ""
    previous = ""
    for line in lines:
        is_cut = len(previous) in full_lengths and previous[-1:].isdigit() and line[:1].isdigit()
        joined += line if is_cut and not _DATE.match(line) else f" {line}"
        previous = line
    return " ".join(joined.split())


@dataclass(frozen=True, slots=True)
class LoosePattern:
    """A pattern of references, the same without its separators, and those separators in order."""

    exact: re.Pattern[str]
    bare: re.Pattern[str]
    separators: tuple[str, ...]

    def find(self, text: str) -> set[str]:
        """Return each reference that a text could mean, spelled as the pattern requires."""
        text = _DATE.sub("|", text.upper())
        found: set[str] = set()
        for start in _START.finditer(text):
            bare = [reading for reading in _readings(text, start.start()) if self.bare.fullmatch(reading)]
            # After check digits it is the inside of another reference.
            if bare and not _AFTER_CHECK_DIGITS.search(without_separators(text[: start.start()])):
                found.update(spelling for reading in bare for spelling in self._spellings(reading))
        return found

    def _spellings(self, bare: str) -> Iterator[str]:
        counts = range(len(self.separators) + 1)
        for separators in {some for count in counts for some in combinations(self.separators, count)}:
            for places in combinations(range(1, len(bare)), len(separators)):
                parts = zip((0, *places), (*places, None), (*separators, ""), strict=True)
                spelling = "".join(bare[start:end] + separator for start, end, separator in parts)
                if self.exact.fullmatch(spelling):
                    yield spelling


def loosen(pattern: str) -> LoosePattern | None:
    """Return None for a pattern that allows separators anywhere, because they then tell references apart."""
    elements = _ELEMENT.findall(pattern)
    separators = tuple(_LITERAL_SEPARATORS[element] for element in elements if element in _LITERAL_SEPARATORS)
    bare = ["(?:)" if element in _LITERAL_SEPARATORS else element for element in elements]
    try:
        is_free = any(_may_match_separator(element) for element in bare)
        loose = LoosePattern(re.compile(pattern), re.compile("".join(bare)), separators)
    except re.error:
        return None
    return None if is_free or len(separators) > _MOST_SEPARATORS else loose


def _may_match_separator(element: str) -> bool:
    """Whether an element of a regular expression is an escape, a set or a dot that matches `-` or `.`."""
    return element[0] in "\\[." and any(re.fullmatch(element, sign) for sign in "-.")


def _readings(text: str, start: int) -> Iterator[str]:
    """Yield the text from `start` to the end of each following word, without separators."""
    read = ""
    for end in _END.finditer(text, start + 1):
        read += _SEPARATOR.sub("", text[start : end.start()])
        if len(read) > _LONGEST:
            return
        yield read
        start = end.start()
