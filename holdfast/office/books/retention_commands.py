"""The operator command that applies the retention settings."""

from datetime import datetime, timedelta
from pathlib import Path
from typing import Final

from accounting.actions.command import PagedCommand
from accounting.actions.context import CommandSession
from accounting.actions.policy import Approval, Policy, Resource
from accounting.actions.result import Result, Table
from accounting.errors import CommandFailed
from accounting.retention.erasure_list import add_erasures, find_lost
from accounting.retention.horizon_store import Kind
from accounting.retention.personal_data import blank_bank_texts, overwrite_payees
from accounting.retention.personal_store import find_erasures
from accounting.retention.store import may_archive
from accounting.retention_runs.archiving import RetentionResult, apply_retention
from holdfast.office.books.actions import RETENTION_APPLIED

_FILES_NAMED: Final = 5


class RunRetention(PagedCommand):
    """
    Run the audit, delete the rows that earlier runs archived, and archive rows past their retention.

    It also overwrites personal data and deletes archive files whose retention has ended. It uses the
    HOLDFAST_RETAIN_ settings and HOLDFAST_ARCHIVE_FOLDER, and is safe to interrupt and repeat.
    """

    policy = Policy("retention run", Approval.OWNER, uses=Resource.DATABASE | Resource.VAULT)

    def execute(self, session: CommandSession) -> Result:
        settings = session.settings
        days = {
            Kind.EVENTS: settings.retain_events_days,
            Kind.MESSAGES: settings.retain_messages_days,
            Kind.INBOX: settings.retain_inbox_days,
            Kind.ATTEMPTS: settings.retain_password_attempts_days,
        }
        personal = (
            settings.retain_payees_days,
            settings.retain_bank_texts_days,
            settings.retain_archives_days,
        )
        if not any((*days.values(), *personal)):
            raise CommandFailed("retention is off: set HOLDFAST_RETAIN_EVENTS_DAYS or one of its siblings")
        folder = settings.archive_folder
        if folder is None:
            raise CommandFailed("HOLDFAST_ARCHIVE_FOLDER is not set: name a folder for the archive files")
        now = _begin(session)
        payees, texts, files = (None if kept is None else now - timedelta(days=kept) for kept in personal)
        done = apply_retention(
            session.engine,
            session.vault,
            folder,
            {kind: now - timedelta(days=kept) for kind, kept in days.items() if kept is not None},
            connections=settings.database_pool_size,
            delete_files_before=files,
        )
        # Only after the audit has passed: an investigation may need this data.
        erased = {
            "sellers": overwrite_payees(session.engine, before=payees) if payees else 0,
            "bank_entries": blank_bank_texts(session.engine, before=texts, now=now) if texts else 0,
            "archive_files": done.deleted_files,
        }
        return _finish(session, folder, done, erased if any(personal) else {})


def _begin(session: CommandSession) -> datetime:
    """Check that this login may run retention; return the time from which ages are counted."""
    with session.transaction() as context:
        if not may_archive(context.connection):
            raise CommandFailed("only the database owner may run retention: use the owner's login")
        # Both clocks must agree that a row is old.
        return context.work.certain_now


def _finish(session: CommandSession, folder: Path, done: RetentionResult, erased: dict[str, int]) -> Result:
    """Log what the run has done, bring the list of erasures up to date, and report."""
    counts = {
        kind.value: {
            "archived": done.archived[kind],
            "deleted": done.removed[kind],
            "waiting": done.waiting[kind],
        }
        for kind in Kind
    }
    with session.transaction() as context:
        if done.archived or done.removed or any(erased.values()):
            context.record(RETENTION_APPLIED, "history", counts | ({"erased": erased} if erased else {}))
        stored = find_erasures(context.connection)
    lost = find_lost(add_erasures(folder, stored), stored)
    tables = [
        Table(
            ("table", "archived#", "deleted#", "waiting#"),
            [(kind, *(f"{count:,}" for count in row.values())) for kind, row in counts.items()],
        )
    ]
    if erased:
        rows = [(what.replace("_", " "), f"{count:,}") for what, count in erased.items()]
        tables.append(Table(("personal data", "erased#"), rows))
    return Result(
        {"tables": counts, "erased": erased, "problems": [*done.lost, *done.problems]},
        tables,
        warning=f"the database has lost {len(lost)} erasure(s): see `holdfast recover report`"
        if lost
        else None,
        failure=_describe_bad_files(done),
    )


def _describe_bad_files(done: RetentionResult) -> str | None:
    messages = []
    if done.lost:
        messages.append(
            f"deleted rows have lost their only copy in {len(done.lost):,} archive file(s)"
            f" ({'; '.join(done.lost[:_FILES_NAMED])}): restore them from the folder's backup"
        )
    if done.problems:
        messages.append(f"rows were kept, because {'; '.join(done.problems[:_FILES_NAMED])}")
    return "; ".join(messages) or None
