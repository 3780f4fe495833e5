"""Encrypts an answer to an operator's one-time key, in the form that `ReplyKey.open` reads."""

from collections.abc import Mapping

from nacl.exceptions import CryptoError
from nacl.public import PublicKey, SealedBox

from infra.crypto.own_keys import decode_base64url, encode_base64url
from infra.documents import as_json_text


def seal_reply(reply_key: str, answer: Mapping[str, object]) -> dict[str, str]:
    """Encrypt an answer to a key that `is_reply_key` accepts."""
    sealed = SealedBox(PublicKey(decode_base64url(reply_key))).encrypt(as_json_text(answer).encode())
    return {"sealed": encode_base64url(sealed)}


def is_reply_key(reply_key: str) -> bool:
    """Whether this is an X25519 public key to which an answer can be encrypted."""
    try:
        seal_reply(reply_key, {})
    except CryptoError, ValueError:
        return False
    return True
