"""Answers operators who bank by hand: they take the waiting payments, or ask for a taken file's payees."""

from collections.abc import Callable
from contextlib import suppress
from datetime import datetime
from typing import Final

from sqlalchemy import Engine
from sqlalchemy.exc import SQLAlchemyError

from banks.iso20022.formats.messages import Unreadable
from banks.iso20022.formats.pain001 import read_payees
from banks.iso20022.payments import request_store, upload_store
from banks.iso20022.payments.request_store import FileRequest
from banks.iso20022.payments.uploading import Uploader
from banks.iso20022.transport.kept_files import KeptFiles
from infra.crypto.replies import is_reply_key, seal_reply
from infra.failpoints import failpoint

LAPSED: Final = "the request has lapsed, after a minute or at a restart of the database"
_DATA_LOSS: Final = "the database may have lost data; see `holdfast recover report`"
_FAILED: Final = "the bank connector has failed; `holdfast doctor` names the cause"


class RequestAnswerer:
    """Answers requests one at a time, so that two takes never share a file. Not thread-safe."""

    def __init__(
        self, engine: Engine, kept: KeptFiles, uploader: Uploader, may_upload: Callable[[], bool]
    ) -> None:
        self._engine = engine
        self._kept = kept
        self._uploader = uploader
        self._may_upload = may_upload

    def answer_all(self, now: datetime, write_files: Callable[[], None]) -> int:
        """Answer the open requests; return how many files were taken.

        `write_files` puts all waiting payments into archived files.
        """
        with self._engine.begin() as connection:
            requests = request_store.find_open_requests(connection)
            has_data_loss = upload_store.has_open_data_loss(connection)
        if has_data_loss:
            for request in requests:
                self._end(request, _DATA_LOSS)
            return 0
        taken = 0
        for request in requests:
            try:
                taken += self._answer(request, now, write_files)
            except OSError:
                with suppress(SQLAlchemyError):
                    self._end(request, _FAILED)
                raise
        self._uploader.update_copy()
        return taken

    def _answer(self, request: FileRequest, now: datetime, write_files: Callable[[], None]) -> int:
        if not self._is_open(request):
            self._end(request, LAPSED)
        elif not is_reply_key(request.reply_key):
            self._end(request, "its reply key is not an X25519 public key")
        elif request.message_id is not None:
            self._end(request, self._show_payees(request, request.message_id))
        elif self._uploader.update_copy() and self._may_upload() and self._is_open(request):
            return self._take(request, now, write_files)
        return 0

    def _take(self, request: FileRequest, now: datetime, write_files: Callable[[], None]) -> int:
        write_files()
        taken = 0
        for file, upload in self._uploader.reconcile():
            if not self._is_open(request):
                self._end(request, LAPSED)
                return taken
            taken += self._uploader.give(request, file, upload, now)
        failpoint("takes: given")
        self._end(request, None if taken or self._is_open(request) else LAPSED)
        return taken

    def _show_payees(self, request: FileRequest, message_id: str) -> str | None:
        """Answer with the payees of the archived file, which is what was taken; return why that failed."""
        try:
            upload = self._kept.find_upload(message_id)
            if upload is None or upload.taken_by is None:
                return "no operator has taken this file"
            payees = read_payees(self._kept.path(message_id))
        except ValueError, Unreadable:
            return "the file cannot be read in the folder `kept`"
        sealed = seal_reply(request.reply_key, {"payees": payees})
        with self._engine.begin() as connection:
            request_store.insert_answer(connection, request, message_id, sealed, upload_step=None)
        return None

    def _is_open(self, request: FileRequest) -> bool:
        with self._engine.begin() as connection:
            return request_store.is_open(connection, request)

    def _end(self, request: FileRequest, problem: str | None) -> None:
        with self._engine.begin() as connection:
            request_store.end_request(connection, request, problem)
