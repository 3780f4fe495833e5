"""The operator command that applies the retention settings."""

from datetime import timedelta
from typing import Final

from accounting.actions.command import PagedCommand
from accounting.actions.context import Session
from accounting.actions.errors import CommandFailed
from accounting.actions.policy import Approval, Policy, Resource
from accounting.actions.result import Result, Table
from accounting.retention.archiving import RetentionResult, apply_retention
from accounting.retention.horizon_store import Kind
from accounting.retention.store import may_archive

# The migration that added archives.
_REVISION: Final = "0077"
_FILES_NAMED: Final = 5


class RunRetention(PagedCommand):
    """
    Run a full audit, delete the rows that earlier runs archived, and archive rows past their retention.

    It uses the HOLDFAST_RETAIN_ settings and HOLDFAST_ARCHIVE_FOLDER, and is safe to interrupt and repeat.
    """

    policy = Policy("retention run", Approval.OWNER, uses=Resource.DATABASE | Resource.VAULT)

    def execute(self, session: Session) -> Result:
        settings = session.settings
        days = {
            Kind.EVENTS: settings.retain_events_days,
            Kind.MESSAGES: settings.retain_messages_days,
            Kind.INBOX: settings.retain_inbox_days,
            Kind.ATTEMPTS: settings.retain_password_attempts_days,
        }
        if not any(days.values()):
            raise CommandFailed("retention is off: set HOLDFAST_RETAIN_EVENTS_DAYS or one of its siblings")
        if settings.archive_folder is None:
            raise CommandFailed("HOLDFAST_ARCHIVE_FOLDER is not set: name a folder for the archive files")
        with session.transaction() as context:
            if not may_archive(context.connection):
                raise CommandFailed("only the database owner may run retention: use the owner's login")
            context.require_finalized(_REVISION, "leave archives out of the hash chain")
            # Both clocks must agree that a row is old.
            now = context.work.certain_now
        cutoffs = {kind: now - timedelta(days=kept) for kind, kept in days.items() if kept is not None}
        done = apply_retention(
            session.engine,
            session.vault,
            settings.archive_folder,
            cutoffs,
            connections=settings.database_pool_size,
        )
        counts = {
            kind.value: {
                "archived": done.archived[kind],
                "deleted": done.removed[kind],
                "waiting": done.waiting[kind],
            }
            for kind in Kind
        }
        if done.archived or done.removed:
            with session.transaction() as context:
                context.record("retention_applied", "history", counts)
        return Result(
            {"tables": counts, "problems": [*done.lost, *done.problems]},
            Table(
                ("table", "archived#", "deleted#", "waiting#"),
                [(kind, *(f"{count:,}" for count in row.values())) for kind, row in counts.items()],
            ),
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
