"""`holdfast audit`: verify the ledger's invariants, hash chain and signatures."""

from dataclasses import dataclass
from pathlib import Path
from typing import Annotated

import typer
from sqlalchemy import Connection

from accounting.actions.policy import Resource
from accounting.audit.archives import ArchiveFolder, check_files
from accounting.audit.inbox_signatures import Proof
from accounting.audit.run import CHECKS, CheckResult, SchemaNotCurrent, must_be_current
from accounting.audit.store import find_last_audit, record_audit
from accounting.audit.verification import verify
from accounting.day_close.checks import DayOutcome
from accounting.day_close.store import DayRecord, find_newest_records
from accounting.errors import FAILED, BadUsage, CommandFailed
from accounting.journal.chain import Coverage, read_coverage
from accounting.operators.store import find_weak_points
from accounting.retention.archive import list_files
from holdfast.cli.command_line import example
from holdfast.cli.declarations import subcommand
from holdfast.cli.options import JsonOption
from holdfast.cli.output import print_error, print_json, print_line, print_table, progress
from holdfast.environment import Environment
from infra.settings import SettingsError


@dataclass(frozen=True, slots=True)
class _Outcome:
    """An audit's result, with the notices and summaries that are printed beside it."""

    findings: list[CheckResult]
    coverage: Coverage
    weak_points: list[str]
    days: list[DayRecord]
    proof: Proof
    previous_audit_at: str | None

    @property
    def ok(self) -> bool:
        return all(finding.ok for finding in self.findings)


@subcommand("audit")
@example("--archive /var/lib/holdfast/archive")
def audit(
    *,
    _full: Annotated[bool, typer.Option("--full", help="Has no effect: every audit is full.")] = False,
    archive: Annotated[
        Path | None,
        typer.Option("--archive", metavar="DIR", help="Also read this folder's archive files."),
    ] = None,
    json: JsonOption = False,
) -> None:
    """
    Check that the ledger is consistent with the orders, transfers and signed events; exits 1 if it is not.

    It reads every row, in one database snapshot, and is safe to run at any time.
    """
    folder = None if archive is None else _list_folder(archive)
    environment = _open()
    with environment.reading() as connection:
        try:
            must_be_current(connection)
        except SchemaNotCurrent as error:
            raise CommandFailed(str(error)) from None
        outcome = _read(connection, environment, folder)
    _record(environment, outcome)
    if json:
        print_json(_as_json_report(outcome))
    else:
        for message in outcome.weak_points:
            print_line(f"notice: {message}")
        _print_text(outcome.findings, outcome.coverage)
        _print_day_summary(outcome.days)
        _print_signature_summary(outcome.proof)
    if not outcome.ok:
        raise typer.Exit(FAILED)


def _list_folder(path: Path) -> ArchiveFolder:
    try:
        return ArchiveFolder(path, list_files(path))
    except OSError as error:
        raise BadUsage(f"--archive {path}: {error.strerror}") from None


def _read(connection: Connection, environment: Environment, folder: ArchiveFolder | None) -> _Outcome:
    """Check everything in one snapshot."""
    vault = environment.vault if environment.has_vault else None
    with progress(len(CHECKS)) as on_check:
        verified = verify(
            connection,
            vault,
            connections=environment.settings.database_pool_size,
            on_check=on_check,
        )
    findings = verified.findings + ([] if folder is None else [check_files(connection, folder)])
    is_whole = all(finding.ok for finding in findings)
    return _Outcome(
        findings=findings,
        coverage=read_coverage(connection, is_whole=is_whole),
        weak_points=find_weak_points(connection),
        days=find_newest_records(connection),
        proof=verified.proof,
        previous_audit_at=find_last_audit(connection),
    )


def _as_json_report(outcome: _Outcome) -> dict[str, object]:
    """Return the report. The keys with constant values say that nothing was skipped."""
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
                "of_new": False,
            }
            for finding in outcome.findings
        ],
        "days": [day.as_json() for day in outcome.days],
        "unread_rows": 0,
        "resumed_messages": 0,
        "proven_before": None,
        "read_in_full_at": outcome.previous_audit_at,
    }


def _open() -> Environment:
    """Also open the vault if its key is set, to verify encrypted values."""
    try:
        return Environment(Resource.DATABASE | Resource.VAULT)
    except SettingsError:
        return Environment(Resource.DATABASE)


def _record(environment: Environment, outcome: _Outcome) -> None:
    """Record the result, or only warn if that is refused, as on a standby."""
    failed_checks = [finding.check.name for finding in outcome.findings if not finding.ok]
    try:
        with environment.changing() as connection:
            record_audit(connection, messages=outcome.proof.messages, failed_checks=failed_checks)
    except CommandFailed as error:
        print_error(f"warning: cannot record this audit for the console and the alerts: {error}")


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
    if proof.by_secret:
        print_line(
            f"{proof.by_secret:,} of {proof.messages:,} messages are signed with a shared secret:"
            " anyone who knows the secret could have signed them"
        )
