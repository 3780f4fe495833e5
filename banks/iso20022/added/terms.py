"""The part of a bank profile that decides how a file is read; an approval ends when it changes."""

import json
from collections.abc import Mapping
from dataclasses import dataclass
from hashlib import sha256
from typing import Any, Final, Self

from nacl.public import PublicKey, SealedBox

from banks.iso20022.profile import Profile

# No path or credential, since every operator can read it. Open proposals have the digest of these.
_STORED: Final[dict[str, Any]] = {
    "bank": {"id", "time_zone"},
    "accounts": True,
    "payments": {"initiating_party", "service_level"},
    "statements": True,
    "any_account": True,
}
_WITHOUT_EFFECT: Final = {"statements": {"keep_payers_days", "keep_texts_days"}}


@dataclass(frozen=True, slots=True)
class ReadingTerms:
    """Those settings as JSON, and the X25519 key to which files are encrypted for the connector."""

    settings: Mapping[str, Any]
    public_key: bytes

    @classmethod
    def of(cls, profile: Profile, public_key: bytes) -> Self:
        # Without defaults, so that a release with a new setting keeps the digest.
        settings = profile.model_dump(
            mode="json", include=_STORED, exclude=_WITHOUT_EFFECT, exclude_defaults=True
        )
        return cls({name: part for name, part in settings.items() if part}, public_key)

    def seal(self, content: bytes) -> bytes:
        """Encrypt a file so that only the connector can read it; it does not share the installation's key."""
        return SealedBox(PublicKey(self.public_key)).encrypt(content)

    @property
    def digest(self) -> str:
        """A hash that changes with any of the settings."""
        return sha256(json.dumps(self.settings, sort_keys=True).encode()).hexdigest()
