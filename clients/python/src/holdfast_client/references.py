"""Payment references with check digits."""

import hashlib
import re

# No two of these look alike, and 13 of them hold 60 bits.
_HASH_ALPHABET = "23456789ACDEFHJKMNPRTVWXY"
_HASH_LENGTH = 13


def creditor_reference(prefix: str, order_number: int | str) -> str:
    """
    Return the ISO 11649 reference of an order: `RF61ACME100001` for `ACME` and 100001.

    Raises:
        ValueError: a part is empty or has other characters than letters and digits, or both exceed 21.
    """
    for name, part in (("prefix", prefix), ("order_number", order_number)):
        if type(part) not in (int, str) or not re.fullmatch(r"[A-Za-z0-9]+", str(part)):
            raise ValueError(f"{name} must consist of the letters A to Z and digits")
    body = f"{prefix}{order_number}".upper()
    if len(body) > 21:  # noqa: PLR2004 - the standard's limit
        raise ValueError("prefix and order_number may have at most 21 characters together")
    number = int("".join(str(int(character, 36)) for character in f"{body}RF00"))
    return f"RF{98 - number % 97:02d}{body}"


def derive_reference(prefix: str, shop: str, order_id: str) -> str | None:
    """
    Return the reference for an order that has none; None if the prefix does not fit into one.

    The result must never change: it is part of the order's content, and the HTTP API derives the same.
    """
    if not re.fullmatch(r"[A-Za-z0-9]{1,8}", prefix):
        return None
    code = ""
    rest = int.from_bytes(hashlib.sha256(f"{shop}\n{order_id}".encode()).digest())
    for _ in range(_HASH_LENGTH):
        rest, digit = divmod(rest, len(_HASH_ALPHABET))
        code += _HASH_ALPHABET[digit]
    return creditor_reference(prefix, code)
