"""
Encrypts the files of a stored request, such as a webhook's secret, so that operators cannot read them.

An operator who has the installation's encryption key uses it. Any other makes a libsodium sealed box for the
X25519 form of Holdfast's signing key. `approvals` may not read the key for sellers' passwords.
"""

import json
from collections.abc import Mapping
from contextlib import suppress
from typing import Final

from nacl.exceptions import CryptoError
from nacl.public import SealedBox
from nacl.signing import SigningKey, VerifyKey
from pydantic import TypeAdapter
from sqlalchemy import Connection, Engine

from accounting.errors import CommandFailed
from infra.crypto.encryption import DecryptionFailed, Vault
from infra.crypto.own_keys import KeyUse, decode_base64url
from infra.keys.own import find_own_keys, find_own_public_keys

_FILES: Final = TypeAdapter(dict[str, str])
# A vault's ciphertext begins with its version number instead.
_BOX: Final = b"box:"


class UnreadableFiles(CommandFailed):
    """A request's files cannot be decrypted."""

    def __init__(self) -> None:
        super().__init__(
            "the request's files are encrypted under a key that `approvals` does not have: run the command"
            " again"
        )


def _context(command: str) -> str:
    """Return the encryption context that binds a request's files to its command."""
    return f"instruction {command}"


def encrypt_files(
    connection: Connection, vault: Vault | None, command: str, files: Mapping[str, str]
) -> bytes:
    """Encrypt a command's files with the vault or, without one, to the newest public key."""
    if vault is not None:
        return vault.encrypt(json.dumps(files).encode(), _context(command))
    keys = [key for key in find_own_public_keys(connection)["keys"] if key["use"] == KeyUse.SIGN.value]
    if not keys:
        raise CommandFailed("Holdfast has no public key to encrypt the file to: run `holdfast migrate`")
    box = SealedBox(VerifyKey(decode_base64url(keys[0]["x"])).to_curve25519_public_key())
    return _BOX + box.encrypt(json.dumps({_context(command): files}).encode())


def decrypt_files(engine: Engine, vault: Vault, command: str, encrypted: bytes) -> Mapping[str, str]:
    """
    Return the text of each file, by its name.

    Raises:
        UnreadableFiles: the key is unknown or has expired, or they were encrypted for another command.
    """
    with suppress(DecryptionFailed):
        if not encrypted.startswith(_BOX):
            return _FILES.validate_json(vault.decrypt(encrypted, _context(command)))
        with engine.connect() as connection:
            keys = find_own_keys(connection, vault, KeyUse.SIGN)
        for key in keys:
            box = SealedBox(SigningKey(decode_base64url(key.private_jwk["d"])).to_curve25519_private_key())
            with suppress(CryptoError, ValueError, LookupError, TypeError):
                opened = json.loads(box.decrypt(encrypted.removeprefix(_BOX)))
                return _FILES.validate_python(opened[_context(command)])
    raise UnreadableFiles
