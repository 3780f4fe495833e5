"""
Whether two names are spellings of one name: pure rules.

A false match lets an account in another name pass without review, so no rule guesses: there is no edit
distance, no initial for a word, and no reading of another script.
"""

import re
import unicodedata
from collections.abc import Iterator, Sequence
from typing import Final

from ledger.names import person

Words = tuple[str, ...]

# Only the marks of the Latin, Greek and Cyrillic alphabets: in other scripts a mark makes another letter.
_ACCENTS: Final = re.compile("[\u0300-\u036f]")
# Letters that Unicode does not decompose, and apostrophes, which do not end a word.
_PLAIN: Final = str.maketrans(
    {"ø": "o", "ł": "l", "đ": "d", "ð": "d", "þ": "th", "ħ": "h", "\u0131": "i", "æ": "ae", "œ": "oe"}
    | dict.fromkeys("'`\u2019\u02bc", "")
)
# As passports (ICAO 9303) and banks write these letters out.
_WRITTEN_OUT: Final = str.maketrans({"ä": "ae", "ö": "oe", "ü": "ue", "ø": "oe", "å": "aa"})
_SPACE_BETWEEN_INITIALS: Final = re.compile(r"(?<=(?<![^ ])[^ ]) (?=[^ ](?![^ ]))")
# Longer phrases first. A conjunction goes, as `&` and `+` do.
_SHORT_FORMS: Final = {
    "gesellschaft mit beschraenkter haftung": "gmbh",
    "gesellschaft mit beschrankter haftung": "gmbh",
    "limited liability partnership": "llp",
    "limited liability company": "llc",
    "public limited company": "plc",
    "kommanditgesellschaft": "kg",
    "aktiengesellschaft": "ag",
    "besloten vennootschap": "bv",
    "societe anonyme": "sa",
    "sociedad anonima": "sa",
    "sociedad limitada": "sl",
    "incorporated": "inc",
    "corporation": "corp",
    "proprietary": "pty",
    "company": "co",
    "limited": "ltd",
    "private": "pvt",
    "and": "",
    "und": "",
}
_LONG_FORM: Final = re.compile(rf"(?<![^ ])(?:{'|'.join(_SHORT_FORMS)})(?![^ ])")
_ACADEMIC_TITLES: Final = re.compile(r"^(?:(?:prof|dr) )+(?=\S+ \S)")
# Chinese, Japanese and Korean, where spaces in a name are optional.
_UNSPACED: Final = re.compile("[\u3005-\u3007\u3040-\u30ff\u3400-\ud7a3\uf900-\ufaff\U00020000-\U0003ffff]+")
# A name of n words can be joined in 2^(n-1) ways.
_MAX_JOINED_WORDS: Final = 8


def is_same_name(name: str, other: str) -> bool:
    """
    Return whether two names have the same words, ignoring case, accents, word order and punctuation.

    `Müller & Co. Limited` equals `MUELLER AND CO LTD`, and `WANG XIAOMING` equals `Xiao Ming Wang`. A
    missing or added word, or an initial for a word, is a difference.
    """
    ours = _spellings(name)
    theirs = _spellings(other)
    return _is_joined_from(ours, theirs) or _is_joined_from(theirs, ours)


def _spellings(name: str) -> set[Words]:
    """Return a name's words in each way to read its letters, dots and legal form."""
    composed = unicodedata.normalize("NFC", person(name))
    texts = set()
    for letters in {composed, composed.translate(_WRITTEN_OUT)}:
        plain = _ACCENTS.sub("", unicodedata.normalize("NFD", letters)).translate(_PLAIN)
        plain = unicodedata.normalize("NFC", plain)
        spaced = _spaced(plain)
        # A dot may end a word or be part of one.
        texts |= {spaced, _spaced(plain.replace(".", "")), _SPACE_BETWEEN_INITIALS.sub("", spaced)}
    texts |= {_shortened(text) for text in texts}
    return {tuple(text.split()) for text in texts} - {()}


def _spaced(text: str) -> str:
    """Replace each run of punctuation and white space with one space."""
    return " ".join("".join(char if unicodedata.category(char)[0] in "LMN" else " " for char in text).split())


def _shortened(text: str) -> str:
    return _LONG_FORM.sub(lambda found: _SHORT_FORMS[found[0]], _ACADEMIC_TITLES.sub("", text))


def _is_joined_from(joined: set[Words], parts: set[Words]) -> bool:
    """Only one side is joined, so that `Anna Smith` and `Ann Asmith` differ."""
    wanted = {tuple(sorted(words)) for words in joined}
    return any(
        tuple(sorted(grouped)) in wanted
        for words in parts
        for grouped in (_groupings(words) if len(words) <= _MAX_JOINED_WORDS else [words])
        # `Li Na` is not everyone called `Lina`.
        if len(grouped) > 1 or len(words) == 1 or _UNSPACED.fullmatch(grouped[0])
    )


def _groupings(words: Words) -> Iterator[Words]:
    """Yield every way to write neighbouring words as one."""
    if not words:
        yield ()
    for end in range(1, len(words) + 1):
        if end == 1 or _may_join(words[:end]):
            yield from (("".join(words[:end]), *rest) for rest in _groupings(words[end:]))


def _may_join(words: Sequence[str]) -> bool:
    """A single letter is an initial, except in `O Brien`; numbers stay apart."""
    if _UNSPACED.fullmatch("".join(words)):
        return True
    without_prefix = words[1:] if words[0] == "o" else words
    return all(word.isalpha() and len(word) > 1 for word in without_prefix)
