"""Verify the previous audit's checkpoint, sign the next one, and save a running audit's progress."""

import json
import time
from collections.abc import Callable
from contextlib import AbstractContextManager
from dataclasses import dataclass
from typing import Final

from sqlalchemy import Connection

from accounting.audit.changed_rows import may_copy
from accounting.audit.checkpoints import (
    Checkpoint,
    SignedMark,
    digest_of,
    find_newest_mark,
    fits,
    measure,
    read_mark,
    write_progress,
)
from accounting.audit.inbox_signatures import Proven
from accounting.audit.run import CHECKS
from accounting.journal.chain import find_signed_heads
from infra.crypto.chain_heads import Head, is_signed_by, sign, verifies
from infra.crypto.encryption import DecryptionFailed, Vault
from infra.crypto.own_keys import KeyUse, OwnKey
from infra.keys.own import find_all_public_signing_keys, find_own_keys

# An interrupted run loses at most this much signature checking, plus its longest portion.
KEEP_SECONDS: Final = 10.0


class NoMark(Exception):
    """The audit cannot leave a checkpoint for the next one; the message says why."""


@dataclass(frozen=True, slots=True)
class HeadsProof:
    """The result of verifying chain heads: their count, the invalid ones, and the newest valid one."""

    heads: int
    broken: tuple[str, ...]
    newest: Head | None


def find_fitting_mark(connection: Connection) -> Checkpoint | None:
    """Return the newest audit checkpoint, if its signature is valid and it applies to this database."""
    kept = find_newest_mark(connection)
    if kept is None or not may_copy(connection):
        return None
    keys = find_all_public_signing_keys(connection)
    if not verifies(_signed_content(kept.content), kept.signature, kept.kid, keys):
        return None
    mark = read_mark(kept.content)
    return mark if fits(connection, mark, CHECKS) else None


def prove_heads(connection: Connection, mark: Checkpoint | None) -> HeadsProof:
    """Verify the signatures of the chain's heads since a checkpoint, or of all heads."""
    keys = find_all_public_signing_keys(connection)
    newest = None if mark is None else mark.head
    above = 0 if mark is None else mark.head.link_id
    count = 0
    broken: list[str] = []
    while heads := find_signed_heads(connection, above=above):
        above = heads[-1].head.link_id
        count += len(heads)
        for signed in heads:
            if is_signed_by(signed, keys):
                newest = signed.head
            else:
                broken.append(f"signed link {signed.head.link_id} is not signed by key {signed.kid}")
    return HeadsProof(count, tuple(broken), newest)


def sign_mark(
    connection: Connection, vault: Vault | None, heads: HeadsProof, before: Checkpoint | None
) -> SignedMark:
    """
    Build and sign a checkpoint of this audit, in the audit's own snapshot.

    Raises:
        NoMark: the chain has no signed head, or there is no key to sign with.
    """
    if heads.newest is None:
        raise NoMark("no head of the hash chain is signed yet")
    key = _find_checkpoint_key(connection, vault)
    mark = measure(
        connection, heads.newest, CHECKS, read_in_full_at=None if before is None else before.read_in_full_at
    )
    if mark is None:
        raise NoMark("the relay has not yet chained the postings from another server")
    content = mark.write()
    return SignedMark(content, key.kid, sign(key, _signed_content(content)))


def _find_checkpoint_key(connection: Connection, vault: Vault | None) -> OwnKey:
    if not may_copy(connection):
        raise NoMark("this server or login does not allow temporary tables")
    return find_signing_key(connection, vault)


def find_signing_key(connection: Connection, vault: Vault | None) -> OwnKey:
    """
    Return Holdfast's current signing key.

    Raises:
        NoMark: there is no signing key, or the encryption key does not decrypt it.
    """
    if vault is None:
        raise NoMark("HOLDFAST_ENCRYPTION_KEY is not set, so no checkpoint can be signed")
    try:
        keys = find_own_keys(connection, vault, KeyUse.SIGN)
    except DecryptionFailed:
        raise NoMark("HOLDFAST_ENCRYPTION_KEY does not decrypt the signing key") from None
    if not keys:
        raise NoMark("there is no signing key")
    return keys[0]


def find_progress(connection: Connection, vault: Vault | None) -> Proven:
    """
    Return the message checks that an interrupted full audit completed, if the checks are unchanged.

    Only the current signing key, decrypted with the encryption key, is trusted: the database's owner could
    insert other public keys.
    """
    kept = find_newest_mark(connection, is_progress=True)
    try:
        key = _find_checkpoint_key(connection, vault)
    except NoMark:
        return {}
    if kept is None or not verifies(
        _signed_progress(kept.content), kept.signature, kept.kid, {key.kid: key.public_jwk}
    ):
        return {}
    given = json.loads(kept.content)
    if given["statements"] != digest_of(CHECKS):
        return {}
    return {digest: (messages, by_secret) for digest, (messages, by_secret) in given["portions"].items()}


def progress_keeper(
    connection: Connection, vault: Vault | None, begin: Callable[[], AbstractContextManager[Connection]]
) -> Callable[[Proven], None]:
    """Return a callback that signs and saves progress every few seconds; a no-op without a signing key."""
    try:
        key = _find_checkpoint_key(connection, vault)
    except NoMark:
        return lambda _proven: None
    kept_at = time.monotonic()

    def keep(proven: Proven) -> None:
        nonlocal kept_at
        if time.monotonic() - kept_at < KEEP_SECONDS:
            return
        content = json.dumps({"statements": digest_of(CHECKS), "portions": proven})
        signed = SignedMark(content, key.kid, sign(key, _signed_progress(content)))
        with begin() as changing:
            write_progress(changing, signed)
        kept_at = time.monotonic()

    return keep


def _signed_content(content: str) -> bytes:
    # Domain separation: the prefix distinguishes this signature from those over heads and events.
    return b"holdfast-proven-1|" + content.encode()


def _signed_progress(content: str) -> bytes:
    # Increment the version when messages get stricter checks; that invalidates progress saved before.
    return b"holdfast-progress-1|" + content.encode()
