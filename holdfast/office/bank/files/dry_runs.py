"""Has the bank connector read an upload in a dry run, for a command that shows or adds it."""

import hashlib
import time
from datetime import datetime
from typing import Final

from sqlalchemy import Connection

from accounting.actions.context import CommandSession
from accounting.actions.fields import RawFile
from accounting.errors import CommandFailed, Deferred, NotYet
from banks.iso20022.added import preview_store, store
from banks.iso20022.added.members import plain_name
from banks.iso20022.added.preview import PATIENCE_SECONDS, Answer
from banks.iso20022.added.preview_store import PreviewRequest
from banks.iso20022.added.terms import ReadingTerms

_POLL_SECONDS: Final = 0.1


def request_dry_run(
    session: CommandSession,
    upload: RawFile,
    *,
    added_at: datetime | None = None,
    reply_key: str | None = None,
) -> None:
    """
    Return once `read_dry_run` has an answer. Only an operator's own process waits for it.

    Raises:
        Deferred: `approvals` is to take the request again later.
        NotYet: the connector has not answered in time.
    """
    key = _key(session, upload)
    with session.engine.begin() as connection:
        progress = None if session.request is None else preview_store.find_progress(connection, key)
        if progress is None or progress.is_outdated:
            sealed = require_terms(connection).seal(upload.content)
            request = PreviewRequest(plain_name(upload.name), sealed, added_at, reply_key)
            preview_store.insert_request(connection, key, request)
    while not _is_answered(session, key):
        if session.request is not None:
            raise Deferred
        time.sleep(_POLL_SECONDS)


def read_dry_run(connection: Connection, session: CommandSession, upload: RawFile) -> Answer:
    """Return the answer that `request_dry_run` has waited for; raise `CommandFailed` if it is a refusal."""
    answer = preview_store.find_answer(connection, _key(session, upload))
    if answer is None:
        raise _no_answer()
    if answer.is_temporary:
        raise NotYet(f"nothing was added: {answer.refusal}: try again")
    if answer.refusal is not None:
        raise CommandFailed(f"nothing was added: {answer.refusal}")
    return answer


def require_terms(connection: Connection) -> ReadingTerms:
    terms = store.find_terms(connection)
    if terms is None:
        raise CommandFailed(
            "the bank connector takes no files from operators: set `by_hand = true` under [bank] in its"
            " profile, and restart it"
        )
    return terms


def _key(session: CommandSession, upload: RawFile) -> str:
    """Return what identifies this run of a command. Each approval gets a dry run of its own."""
    request = session.request
    asker = session.operator
    if request is not None:
        asker = f"{request.proposal_id} {(request.approved_at or request.proposed_at).timestamp()}"
    return f"{asker} {hashlib.sha256(upload.content).hexdigest()}"


def _is_answered(session: CommandSession, key: str) -> bool:
    with session.engine.begin() as connection:
        progress = preview_store.find_progress(connection, key)
    if progress is None or (progress.is_overdue and not progress.is_answered):
        raise _no_answer()
    return progress.is_answered


def _no_answer() -> NotYet:
    return NotYet(
        f"the bank connector has not read the file within {PATIENCE_SECONDS} s: check with `holdfast doctor`"
        " that it is running and upgraded, and try again"
    )
