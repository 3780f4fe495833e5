"""
Peppers: secrets that are mixed into every password hash and never stored in the database.

Without the pepper, an attacker with a stolen database cannot test password guesses.
"""

import base64
import binascii
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Final

_MIN_PEPPER_BYTES: Final = 32
_MAX_VERSION_DIGITS: Final = 6


class BadPeppers(ValueError):
    """The value is not a valid list of peppers. The message never includes a pepper."""


@dataclass(frozen=True, slots=True)
class Peppers:
    """The peppers by version: new hashes use `current`, and the others verify older hashes."""

    current: str
    secrets: Mapping[str, bytes] = field(repr=False)

    def __post_init__(self) -> None:
        if self.current not in self.secrets:
            raise BadPeppers("the current pepper is not among the peppers")
        if any(len(secret) < _MIN_PEPPER_BYTES for secret in self.secrets.values()):
            raise BadPeppers(f"a pepper has at least {_MIN_PEPPER_BYTES} bytes")
        if any(not (version.isascii() and version.isalnum()) for version in self.secrets):
            raise BadPeppers("a pepper's version is ASCII letters and digits")


def parse_peppers(text: str) -> Peppers:
    """
    Read `version:base64`, several separated by commas; the highest version is the current one.

    Versions are integers from 1, so the order of the list does not decide which one is current.

    Raises:
        BadPeppers: the text is malformed, a version appears twice, or a pepper has fewer than 32 bytes.
    """
    secrets: dict[int, bytes] = {}
    for part in text.split(","):
        version, mark, encoded = part.strip().partition(":")
        if not mark or not _is_version(version):
            raise BadPeppers("must be version:base64, versions being whole numbers from 1 on")
        if int(version) in secrets:
            raise BadPeppers(f"version {int(version)} appears twice")
        try:
            secrets[int(version)] = base64.b64decode(encoded, validate=True)
        except binascii.Error, ValueError:
            raise BadPeppers(f"version {int(version)} must be standard base64") from None
    return Peppers(str(max(secrets)), {str(version): secret for version, secret in secrets.items()})


def _is_version(text: str) -> bool:
    return text.isascii() and text.isdecimal() and len(text) <= _MAX_VERSION_DIGITS and int(text) >= 1
