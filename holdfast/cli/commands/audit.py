"""`holdfast audit`: verify the ledger's invariants, hash chain and signatures."""

from dataclasses import dataclass
from pathlib import Path
from typing import Annotated

import typer
from sqlalchemy import Connection

from accounting.actions.policy import Resource
from accounting.audit.archives import ArchiveFolder, check_files
from accounting.audit.checkpoints import (
    Checkpoint,
    SignedMark,
    find_failures,
    find_last_full_audit,
    record_failures,
    record_full_audit,
    write_mark,
    write_progress,
)
from accounting.audit.inbox_signatures import Proof
from accounting.audit.run import CHECKS, CheckResult, SchemaNotCurrent, must_be_current
from accounting.audit.signed_checkpoints import NoMark, find_fitting_mark, sign_mark
from accounting.audit.verification import verify
from accounting.day_close.checks import DayOutcome
from accounting.day_close.store import DayRecord, find_newest_records
from accounting.errors import FAILED, BadUsage, CommandFailed
from accounting.journal.chain import Coverage, read_coverage
from accounting.operators.store import find_weak_points
from accounting.retention.archive import list_files
from holdfast.cli.command_line import example
from holdfast.cli.options import JsonOption
from holdfast.cli.output import print_error, print_json, print_line, print_table, progress
from holdfast.environment import Environment
from infra.settings import SettingsError


@dataclass(frozen=True, slots=True)
class _Outcome:
    """An audit's result; `signed` is its checkpoint, or `no_mark` says why it has none."""

    findings: list[CheckResult]
    coverage: Coverage
    weak_points: list[str]
    days: list[DayRecord]
    proof: Proof
    mark: Checkpoint | None
    last_full: str | None
    signed: SignedMark | None
    no_mark: str

    @property
    def ok(self) -> bool:
        return all(finding.ok for finding in self.findings)


@example("--full")
def audit(
    *,
    full: Annotated[
        bool, typer.Option("--full", help="Check everything, including what earlier audits verified.")
    ] = False,
    archive: Annotated[
        Path | None,
        typer.Option("--archive", metavar="DIR", help="With --full, also read this folder's archive files."),
    ] = None,
    json: JsonOption = False,
) -> None:
    """
    Check that the ledger is consistent with the orders, transfers and signed events; exits 1 if it is not.

    It reads one database snapshot and is safe to run at any time. Without --full it skips old rows that an
    earlier audit verified.
    """
    folder = None if archive is None else _list_folder(archive, full=full)
    environment = _open()
    with environment.reading(with_copies=True) as connection:
        try:
            must_be_current(connection)
        except SchemaNotCurrent as error:
            raise CommandFailed(f"{error}: run `holdfast migrate`") from None
        outcome = _read(connection, environment, None if full else find_fitting_mark(connection), folder)
        failed_before = find_failures(connection)
    if (failed := {finding.check.name for finding in outcome.findings if not finding.ok}) != failed_before:
        _record_failures(environment, failed)
    if full or outcome.signed is not None:
        with environment.changing() as connection:
            _leave_marks(connection, outcome, full=full)
    if json:
        print_json(_as_json_report(outcome))
    else:
        for message in outcome.weak_points:
            print_line(f"notice: {message}")
        _print_text(outcome.findings, outcome.coverage)
        _print_day_summary(outcome.days)
        _print_signature_summary(outcome.proof)
        _print_skipped(outcome)
    if not outcome.ok:
        raise typer.Exit(FAILED)


def _list_folder(path: Path, *, full: bool) -> ArchiveFolder:
    if not full:
        raise BadUsage("--archive needs --full")
    try:
        return ArchiveFolder(path, list_files(path))
    except OSError as error:
        raise BadUsage(f"--archive {path}: {error.strerror}") from None


def _read(
    connection: Connection, environment: Environment, mark: Checkpoint | None, folder: ArchiveFolder | None
) -> _Outcome:
    """Check everything, or only what is new since a checkpoint, in one snapshot."""
    vault = environment.vault if environment.has_vault else None
    with progress(len(CHECKS)) as on_check:
        verified = verify(
            connection,
            vault,
            mark,
            connections=environment.settings.database_pool_size,
            begin=environment.changing,
            on_check=on_check,
        )
    findings = verified.findings + ([] if folder is None else [check_files(connection, folder)])
    signed = None
    no_mark = ""
    is_whole = all(finding.ok for finding in findings)
    if is_whole:
        try:
            signed = sign_mark(connection, vault, verified.heads, mark)
        except NoMark as error:
            no_mark = str(error)
    return _Outcome(
        findings=findings,
        coverage=read_coverage(connection, is_whole=is_whole),
        weak_points=find_weak_points(connection),
        days=find_newest_records(connection),
        proof=verified.proof,
        mark=mark,
        last_full=find_last_full_audit(connection, mark),
        signed=signed,
        no_mark=no_mark,
    )


def _as_json_report(outcome: _Outcome) -> dict[str, object]:
    mark = outcome.mark
    return {
        "ok": outcome.ok,
        "notices": outcome.weak_points,
        "checks": [
            {
                "name": finding.check.name,
                "ok": finding.ok,
                "checked": finding.checked,
                "violations": finding.violations,
                "examples": finding.examples,
                "of_new": finding.of_new,
            }
            for finding in outcome.findings
        ],
        "days": [day.as_json() for day in outcome.days],
        "unread_rows": outcome.proof.unread_rows,
        "resumed_messages": outcome.proof.resumed,
        "proven_before": mark and {"link": mark.head.link_id, "at": mark.proven_at},
        "read_in_full_at": outcome.last_full,
    }


def _open() -> Environment:
    """Also open the vault if its key is set, to sign a checkpoint for the next audit."""
    try:
        return Environment(Resource.DATABASE | Resource.VAULT)
    except SettingsError:
        return Environment(Resource.DATABASE)


def _record_failures(environment: Environment, checks: set[str]) -> None:
    """Record the failed checks, or only warn if the database is read-only, as a standby is."""
    try:
        with environment.changing() as connection:
            record_failures(connection, checks)
    except CommandFailed as error:
        print_error(f"warning: the console will not show this result: {error}")


def _leave_marks(connection: Connection, outcome: _Outcome, *, full: bool) -> None:
    """Record under this login what was checked, for the next audit and for the alert on audit age."""
    if outcome.signed is not None:
        write_mark(connection, outcome.signed)
    if outcome.mark is None:
        write_progress(connection, None)
    if full:
        record_full_audit(connection, messages=outcome.proof.messages, ok=outcome.ok)


def _print_text(findings: list[CheckResult], coverage: Coverage) -> None:
    print_table(
        ("", "invariant", "check", "checked#", "violations#"),
        [
            (
                "ok" if finding.ok else "BROKEN",
                finding.check.promise,
                finding.check.name,
                f"{finding.checked:,}",
                f"{finding.violations:,}",
            )
            for finding in findings
        ],
    )
    broken = [finding for finding in findings if not finding.ok]
    for finding in broken:
        more = ", ..." if finding.violations > len(finding.examples) else ""
        print_line(f"Does not hold: {finding.check.promise}")
        print_line(f"  {finding.check.name}: {', '.join(finding.examples)}{more}")
    _print_chain_summary(coverage)
    print_line(
        f"{len(broken)} of {len(findings)} checks failed"
        if broken
        else f"all {len(findings)} invariants hold"
    )


def _print_chain_summary(coverage: Coverage) -> None:
    print_line(
        f"the hash chain covers {coverage.chained:,} of {coverage.postings:,} postings in"
        f" {coverage.links:,} links; {coverage.signed:,} are covered by a signed head"
    )
    if not coverage.is_exact:
        print_line(
            "the other postings are not checked: they came from another server, and the relay has"
            " not chained them yet"
        )


def _print_day_summary(days: list[DayRecord]) -> None:
    """Print the last recorded day of each account and currency; a difference there violates no invariant."""
    for record in days:
        subject = record.subject or f"client money in {record.currency}"
        advice = (
            ""
            if record.verdict is DayOutcome.OK
            else ": see `holdfast reconcile` and `holdfast safeguarding`"
        )
        print_line(f"{record.day}, {subject}: {record.verdict.replace('_', ' ')}{advice}")


def _print_signature_summary(proof: Proof) -> None:
    if proof.resumed:
        print_line(
            f"{proof.resumed:,} of {proof.messages:,} messages were verified by an interrupted"
            " audit, and are unchanged since"
        )
    if proof.by_secret:
        print_line(
            f"{proof.by_secret:,} of {proof.messages:,} messages are signed with a shared secret:"
            " anyone who knows the secret could have signed them"
        )


def _print_skipped(outcome: _Outcome) -> None:
    """Print what was skipped, so that an incremental audit is not mistaken for a full one."""
    mark = outcome.mark
    if outcome.no_mark:
        print_line(f"the next audit reads everything again: {outcome.no_mark}")
    if mark is not None:
        print_line(
            f"skipped: what was verified at {mark.proven_at:%Y-%m-%d %H:%M} UTC, up to link"
            f" {mark.head.link_id:,} with {mark.head.total_postings:,} postings; `holdfast audit"
            f" --full` checks it, and last did so at {outcome.last_full} UTC"
        )
