"""The Ed25519 key with which the `sellers` process signs events: a 32-byte seed in base64."""

import base64

from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey


def read_page_key(seed: str) -> Ed25519PrivateKey:
    """Parse a seed that the settings have validated."""
    return Ed25519PrivateKey.from_private_bytes(base64.b64decode(seed))


def public_page_key(seed: str) -> str:
    """Return the public half in base64, as `holdfast shop page enable` registers it."""
    return base64.b64encode(read_page_key(seed).public_key().public_bytes_raw()).decode()
