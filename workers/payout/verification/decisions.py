"""Whether a verdict's times are acceptable, and whether two names are the same: pure rules."""

import re
import unicodedata
from datetime import datetime, timedelta
from typing import Final

from ledger.names import person

# A verdict dated far ahead would outrank every verdict until then.
MAX_AHEAD: Final = timedelta(minutes=5)

# Only the marks of the Latin, Greek and Cyrillic alphabets: in other scripts a mark makes another letter.
_ACCENTS: Final = re.compile("[\u0300-\u036f]")
# Letters that Unicode does not decompose, and apostrophes, which do not end a word.
_PLAIN: Final = str.maketrans(
    {"ø": "o", "ł": "l", "đ": "d", "ħ": "h", "\u0131": "i", "æ": "ae", "œ": "oe"}
    | dict.fromkeys("'`\u2019\u02bc", "")
)
_SPACE_BETWEEN_INITIALS: Final = re.compile(r"(?<=(?<![^ ])[^ ]) (?=[^ ](?![^ ]))")


def find_time_problem(*, decided_at: datetime, valid_until: datetime | None, now: datetime) -> str | None:
    """Return what is wrong with a verdict's times, naming the field; None if nothing is."""
    if decided_at > now + MAX_AHEAD:
        return f"decided_at: more than {MAX_AHEAD.seconds // 60} minutes in the future"
    if valid_until is not None and valid_until <= decided_at:
        return "valid_until: not later than decided_at"
    return None


def is_same_name(one: str, other: str) -> bool:
    """
    Return whether two names have the same words, ignoring case, accents, word order and punctuation.

    `Müller G.m.b.H.` equals `MULLER GmbH`. A missing, added or abbreviated word is a difference.
    """
    return any(words and words == others for words, others in zip(_forms(one), _forms(other), strict=True))


def _forms(name: str) -> list[list[str]]:
    """Return a name's sorted words in three ways, since a dot may end a word or be part of one."""
    plain = _ACCENTS.sub("", person(name)).translate(_PLAIN)
    spaced = _spaced(plain)
    forms = (spaced, _spaced(plain.replace(".", "")), _SPACE_BETWEEN_INITIALS.sub("", spaced))
    return [sorted(form.split()) for form in forms]


def _spaced(text: str) -> str:
    """Replace each run of punctuation and white space with one space."""
    return " ".join("".join(one if unicodedata.category(one)[0] in "LMN" else " " for one in text).split())
