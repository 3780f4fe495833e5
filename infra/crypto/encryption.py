"""
Encryption at rest: AES-256-GCM under a key from the environment.

Each ciphertext carries its key id and is bound to its row. A ciphertext copied to another row fails to
decrypt, and keys can be rotated one row at a time.
"""

import base64
import binascii
import hashlib
import hmac
import os
from collections.abc import Sequence
from typing import Final

from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers.aead import AESGCM

_VERSION: Final = b"\x01"
_KEY_BYTES: Final = 32
_KEY_ID_BYTES: Final = 8
# With random nonces a key is safe for 2^32 encryptions (NIST SP 800-38D), far more than the number of keys
# and destinations that are registered.
_NONCE_BYTES: Final = 12
_TAG_BYTES: Final = 16
_PREFIX_BYTES: Final = len(_VERSION) + _KEY_ID_BYTES
_HEAD_BYTES: Final = _PREFIX_BYTES + _NONCE_BYTES


class BadEncryptionKey(ValueError):
    """The value is not a valid vault key. The message never includes it."""


class DecryptionFailed(Exception):
    """
    A stored ciphertext cannot be decrypted.

    It was changed, moved to another row, or its key is not among those in the environment.
    """


class Vault:
    """
    Encrypts with the current key; decrypts with that and the old ones.

    The envelope is: version (1 byte), key id (8), nonce (12), ciphertext with tag. Version and key id
    are authenticated together with the context.
    """

    def __init__(self, current_key: str, old_keys: Sequence[str] = ()) -> None:
        """
        Load the keys.

        Args:
            current_key: 32 bytes in standard base64; encrypts everything new.
            old_keys: The same form; they only decrypt, while rows are moved to the current key.

        Raises:
            BadEncryptionKey: a key is malformed.
        """
        current = _decode_key(current_key)
        self._current_id = _key_id(current)
        self._ciphers = {_key_id(key): AESGCM(key) for key in map(_decode_key, old_keys)}
        self._ciphers[self._current_id] = AESGCM(current)

    def encrypt(self, plaintext: bytes, context: str) -> bytes:
        """Encrypt with `context`, which identifies the row, as associated data; decrypting needs the same."""
        prefix = _VERSION + self._current_id
        nonce = os.urandom(_NONCE_BYTES)
        cipher = self._ciphers[self._current_id]
        return prefix + nonce + cipher.encrypt(nonce, plaintext, _associated_data(prefix, context))

    def decrypt(self, envelope: bytes, context: str) -> bytes:
        """
        Decrypt what was encrypted for the row that `context` names.

        Raises:
            DecryptionFailed: the ciphertext was changed or moved, or its key is unknown.
        """
        envelope = bytes(envelope)
        if len(envelope) < _HEAD_BYTES + _TAG_BYTES or not envelope.startswith(_VERSION):
            raise DecryptionFailed("not a ciphertext of this vault")
        prefix = envelope[:_PREFIX_BYTES]
        nonce = envelope[_PREFIX_BYTES:_HEAD_BYTES]
        cipher = self._ciphers.get(prefix[len(_VERSION) :])
        if cipher is None:
            raise DecryptionFailed(
                "encrypted under a key that is neither in HOLDFAST_ENCRYPTION_KEY"
                " nor in HOLDFAST_OLD_ENCRYPTION_KEYS"
            )
        try:
            return cipher.decrypt(nonce, envelope[_HEAD_BYTES:], _associated_data(prefix, context))
        except InvalidTag:
            raise DecryptionFailed(
                "the ciphertext was changed, or moved from the row that it was encrypted for"
            ) from None

    def has_key_for(self, prefix: bytes) -> bool:
        """Return whether the vault has the key, current or old, that this ciphertext prefix identifies."""
        return prefix.removeprefix(_VERSION) in self._ciphers

    @property
    def current_prefix(self) -> bytes:
        """The prefix of ciphertexts under the current key; any other ciphertext needs re-encryption."""
        return _VERSION + self._current_id


def _associated_data(prefix: bytes, context: str) -> bytes:
    if not context:
        raise ValueError("a ciphertext without a context could be moved anywhere")
    return prefix + context.encode()


def _decode_key(text: str) -> bytes:
    try:
        key = base64.b64decode(text, validate=True)
    except binascii.Error, ValueError:
        raise BadEncryptionKey("an encryption key must be standard base64") from None
    if len(key) != _KEY_BYTES:
        raise BadEncryptionKey(f"an encryption key has {_KEY_BYTES} bytes, this has {len(key)}")
    return key


def _key_id(key: bytes) -> bytes:
    """Derive a key id that reveals nothing about the key."""
    return hmac.digest(key, b"holdfast vault key id", hashlib.sha256)[:_KEY_ID_BYTES]
