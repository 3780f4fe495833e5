"""Payment files that wait in the local folder `out`, which the bank does not have yet.

The bank's client moves a file out of the folder before it sends it. So if the connector can rename a file
there, the client has not taken it, and never will.
"""

import os
import time
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any

from sqlalchemy import Engine

from banks.iso20022.payments import upload_store
from banks.iso20022.transport.folders import move
from infra.failpoints import failpoint
from infra.files import sync_path

File = Mapping[str, Any]

_WITHDRAWN = ".withdrawn"
_SURVEY_SECONDS = 60


class WaitingFiles:
    """Records in the journal which files wait in `out`, and withdraws them. Not thread-safe."""

    def __init__(self, engine: Engine, folder: Path, name_of: Callable[[File], str]) -> None:
        """`name_of` returns the name that the profile gives a file."""
        self._engine = engine
        self._folder = folder
        self._name_of = name_of
        # The name of each waiting file, by its id.
        self._waiting: dict[str, str] = {}
        self._epoch: object = None
        self._survey_at = 0.0

    @property
    def is_accessible(self) -> bool:
        """Whether a file that is not found in the folder has really left it."""
        return os.access(self._folder, os.W_OK | os.X_OK)

    def look_for(self, file: File) -> None:
        """Record whether a file is in the folder."""
        message_id = file["message_id"]
        # The profile's pattern may have changed since the upload.
        names = (file["out_name"], self._name_of(file))
        found = next((name for name in names if name and self._has(message_id, name)), None)
        if found != file["out_name"]:
            self._record(message_id, found)
        if found is not None:
            self._waiting[message_id] = found

    def update(self, epoch: object) -> None:
        """Notice which files have left. Once a minute and in a new `epoch`, look for every unpaid file."""
        if not self.is_accessible:
            return
        if epoch != self._epoch:
            self._remove_cancelled()
        if epoch != self._epoch or time.monotonic() >= self._survey_at:
            with self._engine.begin() as connection:
                unpaid = upload_store.find_unpaid_uploads(connection)
            self._waiting = {}
            for file in unpaid:
                self.look_for(file)
            self._epoch = epoch
            self._survey_at = time.monotonic() + _SURVEY_SECONDS
        for message_id, name in [*self._waiting.items()]:
            if not self._has(message_id, name):
                self._record(message_id, None)
                del self._waiting[message_id]

    def _remove_cancelled(self) -> None:
        """Release 0.11 left a cancelled file in the folder, and a restored disk can bring one back."""
        with self._engine.begin() as connection:
            cancelled = upload_store.find_cancelled_uploads(connection)
        for file in cancelled:
            if self.withdraw(file):
                self.release(file["message_id"])

    def withdraw(self, file: File) -> bool:
        """Take a file out of the client's reach; return whether the client had not taken it.

        The renamed file is the proof, also after a crash, until `release` deletes it.
        """
        proof = self._proof(file["message_id"])
        for name in filter(None, {file["out_name"], self._name_of(file)}):
            try:
                move(self._folder / name, proof)
            except FileNotFoundError:
                continue
        return proof.exists()

    def release(self, message_id: str) -> None:
        """Delete a withdrawn file, once `kept` has recorded what becomes of it."""
        proof = self._proof(message_id)
        if self.is_accessible and proof.exists():
            failpoint("resolution: recorded")
            proof.unlink()
            sync_path(self._folder)
        self._waiting.pop(message_id, None)

    def _has(self, message_id: str, name: str) -> bool:
        # A restore can lose the decision for which a file was withdrawn. The bank still does not have it.
        return (self._folder / name).exists() or self._proof(message_id).exists()

    def _proof(self, message_id: str) -> Path:
        return self._folder / f".{message_id}{_WITHDRAWN}"

    def _record(self, message_id: str, name: str | None) -> None:
        with self._engine.begin() as connection:
            upload_store.set_out_name(connection, message_id, name)
