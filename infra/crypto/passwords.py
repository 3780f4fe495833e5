"""
Withdrawal passwords at rest: argon2id, with an optional pepper from the environment.

A check is deliberately expensive in memory and time, so concurrency is bounded and other checks wait.
"""

import hmac
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from typing import Final

from argon2 import PasswordHasher, Type, extract_parameters
from argon2.exceptions import InvalidHashError, VerificationError, VerifyMismatchError

from infra.crypto.peppers import Peppers
from schemas.fields import MAX_PASSWORD_LENGTH, MIN_PASSWORD_LENGTH
from schemas.unicode_text import nfc

# Bounds the input before normalising; NFC composition shortens text by at most this factor.
_MAX_CHARS_BEFORE_NFC: Final = 8 * MAX_PASSWORD_LENGTH
# Upper bounds on a stored hash's cost: a tampered row could otherwise exhaust the machine.
_MAX_MEMORY_KIB: Final = 1_048_576
_MAX_ITERATIONS: Final = 100
_MAX_PARALLELISM: Final = 64

_ARGON2ID_PREFIX: Final = "$argon2id$"
# A peppered hash has the prefix "$hp$<version>" before argon2's own "$argon2id$…".
_PEPPER_PREFIX: Final = "$hp$"


class PasswordRefused(ValueError):
    """The text is not a valid withdrawal password; the message never includes it."""


class StoredHashUnusable(Exception):
    """A stored hash is invalid or needs a pepper that is not configured; this is not a wrong password."""


class PasswordsBusy(Exception):
    """Too many checks are running; retry later."""


@dataclass(frozen=True, slots=True)
class PasswordCheck:
    """Whether the password was right, and whether it should be rehashed with the current parameters."""

    ok: bool
    needs_rehash: bool


class Passwords:
    """Hashes and checks withdrawal passwords. Thread-safe."""

    def __init__(
        self,
        *,
        memory_kib: int,
        iterations: int,
        parallelism: int,
        concurrency: int = 2,
        wait_seconds: float = 30.0,
        peppers: Peppers | None = None,
    ) -> None:
        """
        Set the cost of a hash.

        Args:
            memory_kib: Memory of one check.
            iterations: Passes over that memory.
            parallelism: Argon2's lanes.
            concurrency: How many checks run at once: memory is bounded by this times `memory_kib`.
            wait_seconds: How long a check waits for its turn before `PasswordsBusy`.
            peppers: None where the installation has none; production needs one.
        """
        self._hasher = PasswordHasher(
            time_cost=iterations, memory_cost=memory_kib, parallelism=parallelism, type=Type.ID
        )
        self._turns = threading.BoundedSemaphore(concurrency)
        self._wait_seconds = wait_seconds
        self._peppers = peppers
        # A dummy hash, verified for an unknown seller so that the check takes the same time.
        self._dummy_hash = self._hasher.hash("nobody has this password")

    def hash(self, password: str) -> str:
        """
        Hash a new password with the current parameters.

        Raises:
            PasswordRefused: not 8 to 128 code points after NFC, or not Unicode text.
            PasswordsBusy: no slot became free within `wait_seconds`.
        """
        normal = normalise(password)
        with self._turn():
            if self._peppers is None:
                return self._hasher.hash(normal)
            version = self._peppers.current
            return f"{_PEPPER_PREFIX}{version}{self._hasher.hash(self._peppered(normal, version))}"

    def verify(self, stored: str | None, password: str) -> PasswordCheck:
        """
        Check a password against a stored hash; with None (unknown seller) it fails in the same time.

        Raises:
            StoredHashUnusable: invalid hash or missing pepper; must not count as a wrong password.
            PasswordsBusy: no slot became free within `wait_seconds`.
        """
        version, argon2_hash = (None, self._dummy_hash) if stored is None else self._split(stored)
        try:
            secret = normalise(password)
            possible = stored is not None
        except PasswordRefused:
            secret = "not a possible password"  # noqa: S105 - a stand-in that never counts as a match
            possible = False
        with self._turn():
            right = self._matches(argon2_hash, self._peppered(secret, version)) and possible
        current = self._peppers.current if self._peppers else None
        outdated = version != current or self._hasher.check_needs_rehash(argon2_hash)
        return PasswordCheck(ok=right, needs_rehash=right and outdated)

    def _matches(self, argon2_hash: str, secret: str | bytes) -> bool:
        try:
            return self._hasher.verify(argon2_hash, secret)
        except VerifyMismatchError:
            return False
        except VerificationError, InvalidHashError:
            raise StoredHashUnusable("a stored password hash is damaged") from None

    def _split(self, stored: str) -> tuple[str | None, str]:
        """Split a stored hash into the pepper's version and argon2's encoded string."""
        version: str | None = None
        argon2_hash = stored
        if stored.startswith(_PEPPER_PREFIX):
            version, mark, rest = stored.removeprefix(_PEPPER_PREFIX).partition("$")
            argon2_hash = mark + rest
            if self._peppers is None or version not in self._peppers.secrets:
                raise StoredHashUnusable("a stored password hash needs a pepper that is not configured")
        if not argon2_hash.startswith(_ARGON2ID_PREFIX):
            raise StoredHashUnusable("a stored password hash is not argon2id")
        try:
            parameters = extract_parameters(argon2_hash)
        except InvalidHashError, ValueError:
            raise StoredHashUnusable("a stored password hash is damaged") from None
        if (
            parameters.memory_cost > _MAX_MEMORY_KIB
            or parameters.time_cost > _MAX_ITERATIONS
            or parameters.parallelism > _MAX_PARALLELISM
        ):
            raise StoredHashUnusable("a stored password hash has cost parameters above the allowed maximum")
        return version, argon2_hash

    def _peppered(self, normal: str, version: str | None) -> str | bytes:
        if version is None or self._peppers is None:
            return normal
        return hmac.digest(self._peppers.secrets[version], normal.encode(), "sha256")

    @contextmanager
    def _turn(self) -> Iterator[None]:
        if not self._turns.acquire(timeout=self._wait_seconds):
            raise PasswordsBusy(f"no password check slot became free within {self._wait_seconds:g} s")
        try:
            yield
        finally:
            self._turns.release()


def normalise(password: str) -> str:
    """Normalise a password to Unicode NFC, the form that is hashed, and check its length.

    Raises:
        PasswordRefused: not 8 to 128 code points after NFC, or not Unicode text.
    """
    if len(password) > _MAX_CHARS_BEFORE_NFC:
        raise PasswordRefused(f"a password has at most {MAX_PASSWORD_LENGTH} characters")
    try:
        password.encode()
    except UnicodeEncodeError:
        raise PasswordRefused("a password is Unicode text, without lone surrogates") from None
    normal = nfc(password)
    if not MIN_PASSWORD_LENGTH <= len(normal) <= MAX_PASSWORD_LENGTH:
        raise PasswordRefused(f"a password has {MIN_PASSWORD_LENGTH} to {MAX_PASSWORD_LENGTH} characters")
    return normal
