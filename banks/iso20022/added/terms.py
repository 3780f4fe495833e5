"""The part of a bank profile that decides how a file is read, for the `approvals` process, which has none."""

import json
from collections.abc import Mapping
from dataclasses import dataclass
from hashlib import sha256
from typing import Any, Final, Self

from banks.iso20022.profile import Profile

# No path or credential, since every operator can read it. `payments` has only what makes it a valid profile.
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

    @property
    def profile(self) -> Profile:
        """A profile that reads files as the connector's does. Its other settings are the defaults."""
        return Profile.model_validate(self.settings)

    @property
    def digest(self) -> str:
        """A hash that changes with any of the settings."""
        return sha256(json.dumps(self.settings, sort_keys=True).encode()).hexdigest()
