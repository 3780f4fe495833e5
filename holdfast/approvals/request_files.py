"""
Encrypts the files of a stored request, such as a webhook's secret, so that only `approvals` can read them.

An operator who has the installation's encryption key uses it. Any other encrypts to Holdfast's public key.
"""

import json
from collections.abc import Mapping
from typing import Final

from pydantic import TypeAdapter
from sqlalchemy import Connection, Engine

from accounting.actions.errors import BadUsage, CommandFailed
from infra.crypto.encryption import DecryptionFailed, Vault
from infra.crypto.own_keys import KeyUse
from infra.crypto.sealed import MAX_SEALED_CHARS, Opener, SealedRefused, seal
from infra.keys.own import find_own_keys, find_own_public_keys

_FILES: Final = TypeAdapter(dict[str, str])
# A compact JWE begins with `{"` in base64, and a vault's ciphertext with its version number.
_JWE_PREFIX: Final = b"ey"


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
    keys = [key for key in find_own_public_keys(connection)["keys"] if key["use"] == KeyUse.SEAL.value]
    if not keys:
        raise CommandFailed("Holdfast has no public key to encrypt the file to: run `holdfast migrate`")
    token = seal({_context(command): files}, keys[0])
    if len(token) > MAX_SEALED_CHARS:
        raise BadUsage("the file is too long: without HOLDFAST_ENCRYPTION_KEY, the limit is about 11 kB")
    return token.encode()


def decrypt_files(engine: Engine, vault: Vault, command: str, encrypted: bytes) -> Mapping[str, str]:
    """
    Return the text of each file, by its name.

    Raises:
        UnreadableFiles: the key is unknown or has expired, or they were encrypted for something else.
    """
    try:
        if not encrypted.startswith(_JWE_PREFIX):
            return _FILES.validate_json(vault.decrypt(encrypted, _context(command)))
        with engine.connect() as connection:
            opener = Opener([key.private_jwk for key in find_own_keys(connection, vault, KeyUse.SEAL)])
        # Sellers' passwords and accounts are encrypted to the same key. They lack the context, so a request
        # cannot pass them off as its files.
        return _FILES.validate_python(json.loads(opener.open(encrypted.decode()))[_context(command)])
    except (DecryptionFailed, SealedRefused, ValueError, LookupError, TypeError):
        raise UnreadableFiles from None
