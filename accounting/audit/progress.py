"""Save an audit's progress through the signed messages, so that an interrupted audit can resume."""

import hashlib
import json
import time
from collections.abc import Callable
from contextlib import AbstractContextManager
from typing import Final

from sqlalchemy import Connection

from accounting.audit.inbox_signatures import Proven
from accounting.audit.own_signatures import NoSigningKey, find_signing_key
from accounting.audit.run import CHECKS
from accounting.audit.store import SignedProgress, find_signed_progress, may_record, write_progress
from infra.crypto.chain_heads import sign, verifies
from infra.crypto.encryption import Vault
from infra.crypto.own_keys import OwnKey

# An interrupted run loses at most this much signature checking, plus its longest portion.
KEEP_SECONDS: Final = 10.0


def find_progress_key(connection: Connection, vault: Vault | None) -> OwnKey | None:
    """
    Return the key that signs progress; None if this audit must neither save nor resume any.

    An audit that cannot record could not clear the progress, and would skip the same messages every time.
    """
    if vault is None or not may_record(connection):
        return None
    try:
        return find_signing_key(connection, vault)
    except NoSigningKey:
        return None


def find_progress(connection: Connection, key: OwnKey | None) -> Proven:
    """
    Return the message checks that an interrupted audit completed, if the checks are unchanged.

    Only the current signing key, decrypted with the encryption key, is trusted: the database's owner could
    insert other public keys.
    """
    kept = find_signed_progress(connection)
    if key is None or kept is None:
        return {}
    if not verifies(_signed_content(kept.content), kept.signature, kept.kid, {key.kid: key.public_jwk}):
        return {}
    given = json.loads(kept.content)
    if given["statements"] != _digest_of_checks():
        return {}
    return {digest: (messages, by_secret) for digest, (messages, by_secret) in given["portions"].items()}


def progress_keeper(
    key: OwnKey | None, begin: Callable[[], AbstractContextManager[Connection]]
) -> Callable[[Proven], None]:
    """Return a callback that signs and saves progress every few seconds; a no-op without a key."""
    kept_at = time.monotonic()

    def keep(proven: Proven) -> None:
        nonlocal kept_at
        if key is None or time.monotonic() - kept_at < KEEP_SECONDS:
            return
        content = json.dumps({"statements": _digest_of_checks(), "portions": proven})
        with begin() as changing:
            write_progress(changing, SignedProgress(content, key.kid, sign(key, _signed_content(content))))
        kept_at = time.monotonic()

    return keep


def _digest_of_checks() -> str:
    lines = sorted(f"{check.name}\n{check.statement}" for check in CHECKS)
    return hashlib.sha256("\0".join(lines).encode()).hexdigest()


def _signed_content(content: str) -> bytes:
    # The prefix distinguishes this signature from those over heads and events. Increment its version when
    # messages get stricter checks; that invalidates progress saved before.
    return b"holdfast-progress-1|" + content.encode()
