"""
Normalization of references and account numbers, and attribution of a credit to a shop by its reference.

People and banks write the same reference in several ways, such as in groups of four or in lower case. So
comparisons ignore spaces and the case of a-z; every other character counts. See
docs/internals/bank.md.
"""

import hashlib
import re
from string import ascii_lowercase, ascii_uppercase
from typing import Final

lazy from stdnum.iso7064 import mod_97_10

MAX_PREFIX_LENGTH: Final = 12
MAX_DERIVING_PREFIX_LENGTH: Final = 8

_COMPARABLE: Final = str.maketrans(ascii_lowercase, ascii_uppercase, " ")
# ISO 11649: `RF`, two check digits, then the creditor's own reference.
_CREDITOR_REFERENCE: Final = re.compile(r"RF[0-9]{2}")
_CHECKED: Final = 4
_PREFIX: Final = re.compile(rf"[A-Z0-9/?:().,'+-]{{1,{MAX_PREFIX_LENGTH}}}\Z")
_DERIVING_PREFIX: Final = re.compile(rf"[A-Z0-9]{{1,{MAX_DERIVING_PREFIX_LENGTH}}}")
# No two of these look alike, and 13 of them hold 60 bits.
_HASH_ALPHABET: Final = "23456789ACDEFHJKMNPRTVWXY"
_HASH_LENGTH: Final = 13


def comparable(text: str) -> str:
    """Normalize a reference or an account number for comparison: remove spaces, and upper-case a-z."""
    # ASCII fast path: the same result as `translate` in a third of the time.
    return text.replace(" ", "").upper() if text.isascii() else text.translate(_COMPARABLE)


def identifying_part(reference: str) -> str:
    """Strip the ISO 11649 header (`RF` and two check digits), if any, from a normalized reference."""
    return reference[_CHECKED:] if _CREDITOR_REFERENCE.match(reference) else reference


def is_prefix(text: str) -> bool:
    """Return whether normalized text is a valid reference prefix; it must not start with ISO 11649 `RFnn`."""
    return _PREFIX.match(text) is not None and not _CREDITOR_REFERENCE.match(text)


def derive_reference(prefix: str, shop_id: str, order_id: str) -> str | None:
    """
    Return the ISO 11649 reference for an order that has none; None if the prefix does not fit into one.

    The result must never change: it is part of the order's content, and `holdfast-client` derives the same.
    """
    if not _DERIVING_PREFIX.fullmatch(prefix):
        return None
    body = prefix
    rest = int.from_bytes(hashlib.sha256(f"{shop_id}\n{order_id}".encode()).digest())
    for _ in range(_HASH_LENGTH):
        rest, digit = divmod(rest, len(_HASH_ALPHABET))
        body += _HASH_ALPHABET[digit]
    check_digits = mod_97_10.calc_check_digits(f"{body}RF")
    return f"RF{check_digits}{body}"
