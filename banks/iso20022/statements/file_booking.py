"""Books one plain bank file: a statement, a status report or announced returns."""

from collections.abc import Sequence
from dataclasses import asdict, dataclass
from pathlib import Path

from sqlalchemy import Connection

from banks.iso20022.formats import answers
from banks.iso20022.formats.answers import StatusReport
from banks.iso20022.formats.camt import kind_of
from banks.iso20022.formats.detection import Format, format_of
from banks.iso20022.formats.messages import ACCOUNT_MESSAGES, AnnouncedReturn, MessageKind
from banks.iso20022.formats.own_ids import as_ours, spellings
from banks.iso20022.payments import store
from banks.iso20022.profile import Profile
from banks.iso20022.statements import reading_store, statuses
from banks.iso20022.statements.booking import FileOutcome, StatementBook
from banks.iso20022.statements.decisions import Rules
from banks.iso20022.statements.observing import Observer
from banks.iso20022.statements.statement_files import StatementFile, open_statement_file
from banks.iso20022.statements.surveys import Survey


@dataclass(frozen=True, slots=True)
class ParsedFile:
    """A file after its first pass; `name` is its name in the journal."""

    name: str
    sha256: str
    rules: Rules
    kind: MessageKind
    statements: StatementFile
    reports: Sequence[StatusReport]
    returns: Sequence[AnnouncedReturn]

    @property
    def surveys(self) -> Sequence[Survey]:
        return self.statements.surveys


def parse_file(path: Path, profile: Profile, *, name: str, sha256: str, rules: Rules) -> ParsedFile:
    """Validate a file. Call it outside a transaction: a large file takes longer than one may stay idle."""
    is_old = rules.as_release_0_12
    kind = MessageKind.MT940 if format_of(path) is Format.MT940 else kind_of(path, as_release_0_12=is_old)[0]
    reports = []
    if kind is MessageKind.STATUS:
        reports = answers.read_status_reports(path, profile.days.zone, as_release_0_12=is_old)
    statements = StatementFile(surveys=[], read=lambda: iter(()))
    if kind in ACCOUNT_MESSAGES:
        statements = open_statement_file(path, profile, as_release_0_12=is_old)
    return ParsedFile(
        name=name,
        sha256=sha256,
        rules=rules,
        kind=kind,
        statements=statements,
        reports=reports,
        returns=answers.read_returns(path, as_release_0_12=is_old) if kind is MessageKind.RETURN else [],
    )


def book_file(
    connection: Connection, book: StatementBook, parsed: ParsedFile, *, observer: Observer | None = None
) -> FileOutcome:
    """Book a file and record it as read, in the caller's transaction; raise `Unreadable` to refuse it."""
    applied = statuses.apply_reports(connection, parsed.reports) if parsed.reports else None
    if applied is None:
        outcome = _book_entries(connection, book, parsed, observer)
        statuses.refresh_held_files(connection)
    else:
        outcome = FileOutcome(statements=0, entries=applied.entries, sentence=applied.summary)
    row = {"file": parsed.name, "sha256": parsed.sha256, "state": "read", "kind": parsed.kind}
    reading_store.write_file(connection, {**row, **asdict(outcome)})
    if applied is not None and applied.has_unmatched_rejection:
        store.mark_unmatched_rejection(connection, parsed.name)
    return outcome


def _book_entries(
    connection: Connection, book: StatementBook, parsed: ParsedFile, observer: Observer | None
) -> FileOutcome:
    if parsed.kind is not MessageKind.RETURN:
        return book.book(
            connection,
            parsed.statements,
            parsed.name,
            rules=parsed.rules,
            sha256=parsed.sha256,
            observer=observer,
        )
    returns = parsed.returns
    quoted = {spelling for announced in returns for spelling in spellings(announced.end_to_end_id)}
    ours = reading_store.find_transfer_ids(connection, quoted)
    reading_store.announce_returns(
        connection, {as_ours(announced.end_to_end_id, ours): announced.reason for announced in returns}
    )
    return FileOutcome(statements=0, entries=len(returns), sentence=f"announces {len(returns)} returns")
