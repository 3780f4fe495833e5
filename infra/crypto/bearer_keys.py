"""API keys: `hf_<shop>_<seed>`, where the seed is an Ed25519 private key in base64."""

import base64
import re
from dataclasses import dataclass, field
from typing import Final

from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from ledger.ids import ShopId
from schemas.fields import OWNER_ID_PATTERN, unanchored

# Both base64 alphabets, so that the content of a key file, or `openssl`'s output, is a seed as it stands.
_FORMAT: Final = re.compile(rf"hf_({unanchored(OWNER_ID_PATTERN)})_([A-Za-z0-9+/_-]{{43}})=?")


@dataclass(frozen=True, slots=True)
class BearerKey:
    """A well-formed API key, which may or may not be registered."""

    shop_id: ShopId
    private: Ed25519PrivateKey = field(repr=False)

    @property
    def public(self) -> bytes:
        return self.private.public_key().public_bytes_raw()

    def reveal(self) -> str:
        """Return the key as the shop sends it."""
        seed = base64.urlsafe_b64encode(self.private.private_bytes_raw(), padded=False).decode()
        return f"hf_{self.shop_id}_{seed}"


def generate_bearer_key(shop_id: ShopId) -> BearerKey:
    return BearerKey(shop_id, Ed25519PrivateKey.generate())


def parse_bearer_key(text: str) -> BearerKey | None:
    """Read an API key; None if the text has another form."""
    found = _FORMAT.fullmatch(text)
    if found is None:
        return None
    seed = base64.b64decode(found[2].replace("-", "+").replace("_", "/") + "=")
    return BearerKey(ShopId(found[1]), Ed25519PrivateKey.from_private_bytes(seed))
