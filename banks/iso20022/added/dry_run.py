"""
Reads an upload as the connector would, in one transaction that is rolled back.

Nothing here restates a rule of the reader. It only adds what an upload must satisfy beyond a bank's delivery.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from datetime import date
from pathlib import Path
from typing import Final

from sqlalchemy import Connection, Engine

from banks.iso20022.added import store
from banks.iso20022.added.members import EXPORT_LESS, Member, Refused, read_members, refusing
from banks.iso20022.added.periods import require_ended_days, require_whole_days
from banks.iso20022.added.preview import Answer, MemberPreview, ShownEntry, StatementPreview, Upload
from banks.iso20022.added.recording import Recorder
from banks.iso20022.added.terms import ReadingTerms
from banks.iso20022.formats import mt940, xml_files
from banks.iso20022.formats.entries import EntryFormat
from banks.iso20022.formats.messages import MessageKind, Unreadable
from banks.iso20022.profile import Profile
from banks.iso20022.statements import reading_store
from banks.iso20022.statements.booking import StatementBook
from banks.iso20022.statements.continuity import find_export_gaps
from banks.iso20022.statements.file_booking import ParsedFile, book_file, parse_file
from banks.iso20022.statements.surveys import Survey
from infra.crypto.encryption import Vault
from infra.crypto.replies import seal_reply

# 10 MiB of MT940 can have eight times as many, and the connector reads no other file meanwhile.
MAX_ENTRIES: Final = 50_000
# A camt.054 itemises the batches of a camt.053, and a camt.053 closes the days that camt.054 books.
_COMPLEMENTARY: Final = frozenset({EntryFormat.STATEMENT, EntryFormat.NOTIFICATION})


@dataclass(frozen=True, slots=True)
class DryRun:
    """An upload, the connector's settings, and an empty temporary folder for the members."""

    upload: Upload
    profile: Profile
    terms: ReadingTerms
    folder: Path


def run_dry(engine: Engine, vault: Vault, job: DryRun) -> Answer:
    """Return what an upload would book, or why it is refused; change nothing outside the job's folder."""
    try:
        return _run(engine, vault, job)
    except Refused as refusal:
        return Answer(refusal=str(refusal))


def _run(engine: Engine, vault: Vault, job: DryRun) -> Answer:
    members = read_members(job.upload.name, job.upload.content, job.folder)
    book = StatementBook(job.profile, vault, dry_run_folder=job.folder)
    with engine.connect() as connection:
        known = store.find_known(connection, [member.sha256 for member in members])
        new = [member for member in members if member.sha256 not in known]
        rules = [book.rules_of(connection, member.path, member.name) for member in new]
    _require_few_entries(new)
    files = []
    for member, its_rules in zip(new, rules, strict=True):
        with refusing(member.given_name):
            files.append(
                parse_file(member.path, job.profile, name=member.name, sha256=member.sha256, rules=its_rules)
            )
    _require_addable(new, files, job)
    previews = []
    entries: list[ShownEntry] = []
    # Never committed: leaving the block rolls it back.
    with engine.connect() as connection:
        for member, parsed in zip(new, files, strict=True):
            recorder = Recorder(connection, parsed)
            with refusing(member.given_name):
                book_file(connection, book, parsed, observer=recorder)
            previews.append(recorder.finish())
            entries += recorder.entries
        _note_missing_days(connection, previews, job.profile)
    reply_key = job.upload.reply_key
    return Answer(
        terms_digest=job.terms.digest,
        members=previews,
        sealed=[job.terms.seal(member.path.read_bytes()) for member in new],
        added_before=len(known),
        entries=None if reply_key is None else seal_reply(reply_key, {"entries": entries}),
    )


def _require_few_entries(members: Sequence[Member]) -> None:
    entries = 0
    for member in members:
        with refusing(member.given_name):
            count = mt940.count_entries if member.kind is MessageKind.MT940 else xml_files.count_entries
            entries += count(member.path)
            if entries > MAX_ENTRIES:
                raise Unreadable(f"brings the upload to more than {MAX_ENTRIES:,} entries", EXPORT_LESS)


def _require_addable(members: Sequence[Member], files: Sequence[ParsedFile], job: DryRun) -> None:
    """Refuse what a bank may deliver, but what is a mistake in an operator's export."""
    of_upload = [surveyed.statement for parsed in files for surveyed in parsed.surveys]
    for member, parsed in zip(members, files, strict=True):
        statements = [surveyed.statement for surveyed in parsed.surveys]
        with refusing(member.given_name):
            for surveyed in parsed.surveys:
                _require_booked_format(surveyed)
            if job.upload.added_at is not None:
                require_ended_days(statements, job.upload.added_at, job.profile.days.zone)
            require_whole_days(statements, of_upload)


def _require_booked_format(surveyed: Survey) -> None:
    given = surveyed.statement.format
    book_by = surveyed.book_by
    if given is not book_by and {given, book_by} != _COMPLEMENTARY:
        raise Unreadable(
            f"is {given}, and would book nothing, because `book_by` in the bank profile is {book_by}",
            f'export {book_by}, or if the bank has none, set `book_by = "{given}"` and restart the connector',
        )


def _note_missing_days(connection: Connection, members: Sequence[MemberPreview], profile: Profile) -> None:
    """Give each gap that remains after the whole upload to the first of its statements that follows."""
    by_account: dict[str, list[StatementPreview]] = {}
    for statement in (statement for member in members for statement in member.statements):
        if statement.format is not EntryFormat.NOTIFICATION:
            by_account.setdefault(statement.account, []).append(statement)
    for account, statements in by_account.items():
        statements.sort(key=lambda statement: statement.last_day)
        first_day = min(statement.first_day for statement in statements)
        rows = reading_store.find_statements_since(connection, account, first_day)
        stored = [reading_store.as_read_statement(row) for row in rows if not row["awaits_pages"]]
        for resumes_on, days in find_export_gaps(stored, profile.statement_calendar):
            if following := _first_from(statements, resumes_on):
                following.missing = (min(days[0], (following.missing or days)[0]), days[1])


def _first_from(statements: Sequence[StatementPreview], day: date) -> StatementPreview | None:
    return next((statement for statement in statements if day <= statement.last_day), None)
