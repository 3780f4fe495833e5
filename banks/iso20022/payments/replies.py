"""Encrypts the connector's answer to an operator, in the form that `ReplyKey.open` reads."""

import json
from collections.abc import Mapping

from nacl.exceptions import CryptoError
from nacl.public import PublicKey, SealedBox

from infra.crypto.own_keys import decode_base64url, encode_base64url


def seal_reply(reply_key: str, answer: Mapping[str, object]) -> str:
    """Encrypt an answer to a key that `is_reply_key` accepts."""
    sealed = SealedBox(PublicKey(decode_base64url(reply_key))).encrypt(json.dumps(answer).encode())
    return json.dumps({"sealed": encode_base64url(sealed)})


def is_reply_key(reply_key: str) -> bool:
    """Whether this is an X25519 public key to which an answer can be encrypted."""
    try:
        seal_reply(reply_key, {})
    except (CryptoError, ValueError):
        return False
    return True
