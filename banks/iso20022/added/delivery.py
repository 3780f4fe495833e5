"""
Takes approved files from the journal to the folder from which the reader books them.

A file's row stays until the journal shows the file as read or refused, so neither a crash nor a lost folder
loses it. The reader recognises a file by its hash, so one that is delivered twice is booked once.
"""

import hashlib
import os
import time

import structlog
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from nacl.exceptions import CryptoError
from nacl.public import SealedBox
from nacl.signing import SigningKey
from sqlalchemy import Engine

from banks.iso20022.added import store
from banks.iso20022.added.store import AddedFile
from banks.iso20022.added.terms import ReadingTerms
from banks.iso20022.profile import Profile
from banks.iso20022.statements import reading_store
from banks.iso20022.statements.releases import VERIFIED
from banks.iso20022.transport.kept_files import write_durably
from infra.failpoints import failpoint

log = structlog.get_logger(__name__)


class Delivery:
    """Delivers approved files. Use it in the reader's thread, so that no file is being read meanwhile."""

    def __init__(self, engine: Engine, profile: Profile, signing_key: Ed25519PrivateKey) -> None:
        key = SigningKey(signing_key.private_bytes_raw()).to_curve25519_private_key()
        self._engine = engine
        self._profile = profile
        self._box = SealedBox(key)
        self.terms = ReadingTerms.of(profile, bytes(key.public_key))
        # Two operators stand in for the bank's PGP signature. The reader empties this folder without PGP too.
        self._inbox = profile.folders.done / VERIFIED

    def publish_terms(self) -> None:
        """Let operators add files if the profile has `bank.by_hand`, and otherwise stop them."""
        terms = self.terms if self._profile.bank.by_hand else None
        with self._engine.begin() as connection:
            if store.find_terms(connection) != terms:
                store.save_terms(connection, terms)

    def deliver(self) -> None:
        """Deliver each approved file that is not read yet, also if `bank.by_hand` is off by now."""
        with self._engine.begin() as connection:
            if not store.find_files(connection):
                return
            store.delete_finished(connection)
            waiting = store.find_files(connection)
            failpoint("added files: deleting")
        for added in waiting:
            if not self._is_in_a_folder(added):
                self._deliver(added)

    def decrypt(self, sealed: bytes) -> bytes | None:
        """Return what `terms.seal` has encrypted; None if that was for another key."""
        try:
            return self._box.decrypt(sealed)
        except CryptoError:
            return None

    def _is_in_a_folder(self, added: AddedFile) -> bool:
        """Whether the reader will find the file: in `done` after a restore, or under a name that it gave."""
        folders = self._profile.folders
        if (folders.done / added.file).exists():
            return True
        patterns = (added.file, f".{added.file}.reading")
        return any(
            (folder / name).exists() for folder in (self._inbox, folders.incoming) for name in patterns
        )

    def _deliver(self, added: AddedFile) -> None:
        if added.terms_digest != self.terms.digest:
            self._refuse(added, "was approved under another bank profile: add it again")
            return
        content = self._read_content(added)
        if content is None:
            self._refuse(added, "was encrypted for another signing key of the connector: add it again")
            return
        with self._engine.begin() as connection:
            reading_store.delete_refusal(connection, added.sha256)
        path = self._inbox / added.file
        self._inbox.mkdir(exist_ok=True)
        write_durably(path, content)
        failpoint("added files: delivered")
        # Files are read in the order of their times, and this one is complete.
        settled_ns = time.time_ns() - self._profile.folders.settle_seconds * 10**9
        os.utime(path, ns=(settled_ns, settled_ns))

    def _read_content(self, added: AddedFile) -> bytes | None:
        with self._engine.begin() as connection:
            sealed = store.find_sealed(connection, added)
        content = self.decrypt(sealed)
        return content if content and hashlib.sha256(content).hexdigest() == added.sha256 else None

    def _refuse(self, added: AddedFile, reason: str) -> None:
        """Record the refusal without the file: one operator could have it read with `bank files retry`."""
        row = {"file": added.file, "sha256": added.sha256, "kind": None, "statements": 0, "entries": 0}
        with self._engine.begin() as connection:
            reading_store.write_file(connection, {**row, "state": "refused", "sentence": reason})
        log.error("bank_file_refused", file=added.file, sentence=reason)
