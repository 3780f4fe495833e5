"""`holdfast doctor`: check a deployment, and suggest a fix for each problem."""

import textwrap
from collections.abc import Iterator, Sequence
from dataclasses import asdict
from typing import Final

import typer

from accounting.errors import FAILED
from holdfast.cli.declarations import subcommand
from holdfast.cli.options import JsonOption
from holdfast.cli.output import print_json, print_line
from holdfast.doctor.alarms import check_alarms
from holdfast.doctor.backlog import check_backlog
from holdfast.doctor.bank import check_bank, check_bank_files
from holdfast.doctor.broker import check_broker, check_topology, probe_broker
from holdfast.doctor.certificates import check_certificates
from holdfast.doctor.database import check_database
from holdfast.doctor.deferred import check_deferred_work
from holdfast.doctor.diagnosis import Diagnosis, Level, merge_by_name
from holdfast.doctor.environment import check_settings
from holdfast.doctor.references import check_references
from holdfast.doctor.running import DoctorCheck, run_checks
from holdfast.doctor.shops import check_closing_shops, check_shops, check_webhooks
from holdfast.doctor.writes import check_writes
from infra.documents import printable

# With start-up, the command ends within 15 s even if a server hangs.
_SECONDS = 11.0
# The topology alone takes hundreds of round trips, so a broker that still answers gets longer.
_SECONDS_IF_SLOW: Final = 60.0
# Narrow enough to paste into a ticket or chat.
_COLUMNS: Final = 100
# The text output's labels for checks whose `name` in JSON is kept for scripts.
_LABELS: Final = {
    "bounds": "approval limits",
    "forgetting": "data loss",
    "half said": "void proposals",
    "marks": "loss detection",
    "memory": "data loss",
    "progress": "stuck work",
    "rights": "privileges",
    "sweep": "overdue scan",
    "whose money": "credit routing",
}

_CHECKS = (
    DoctorCheck("settings", check_settings),
    DoctorCheck("database", check_database),
    DoctorCheck("writes", check_writes),
    DoctorCheck("broker", check_broker, probe=probe_broker),
    DoctorCheck("broker alarms", check_alarms, probe=probe_broker),
    DoctorCheck("topology", check_topology, probe=probe_broker),
    DoctorCheck("certificates", check_certificates),
    DoctorCheck("backlog", check_backlog),
    DoctorCheck("deferred work", check_deferred_work),
    DoctorCheck("shops", check_shops),
    DoctorCheck("closing shops", check_closing_shops),
    DoctorCheck("references", check_references),
    DoctorCheck("webhooks", check_webhooks),
    DoctorCheck("bank", check_bank, "check the bank connector and HOLDFAST_BANK_URL"),
    DoctorCheck("bank files", check_bank_files),
)


@subcommand("doctor")
def doctor(*, json: JsonOption = False) -> None:
    """
    Check the settings, database, broker, workers and bank. Exits 1 on errors, but not on warnings.

    It ends within 15 seconds if a server hangs. A broker that is slow but answers gets up to a minute, and a
    warning.
    """
    diagnoses = merge_by_name(run_checks(_CHECKS, seconds=_SECONDS, seconds_if_slow=_SECONDS_IF_SLOW))
    ok = all(diagnosis.ok for diagnosis in diagnoses)
    if json:
        print_json(
            {"ok": ok, "checks": [asdict(diagnosis) | {"level": diagnosis.level} for diagnosis in diagnoses]}
        )
    else:
        for line in blocks(diagnoses):
            print_line(line)
        print_line(summary(diagnoses))
    if not ok:
        raise typer.Exit(FAILED)


def summary(found: Sequence[Diagnosis]) -> str:
    """Return the last line, which counts errors and warnings."""
    counts = {
        level: sum(diagnosis.level is level for diagnosis in found) for level in (Level.ERROR, Level.WARNING)
    }
    problems = [f"{count} {level}{'s' if count > 1 else ''}" for level, count in counts.items() if count]
    return f"{' and '.join(problems)} in {len(found)} checks" if problems else "all is well"


def blocks(found: Sequence[Diagnosis]) -> Iterator[str]:
    """Yield the text output: each check's level and detail, with its remedy below."""
    width = max(len(_LABELS.get(diagnosis.name, diagnosis.name)) for diagnosis in found)
    for diagnosis in found:
        margin = " " * (width + 11)
        head = f"{diagnosis.level:7}  {_LABELS.get(diagnosis.name, diagnosis.name):{width}}  "
        yield from _wrapped(diagnosis.detail, head, margin)
        if diagnosis.remedy:
            yield from _wrapped(diagnosis.remedy, f"{margin}-> ", f"{margin}   ")


def _wrapped(text: str, first: str, others: str) -> list[str]:
    """Wrap only between words, so that names and addresses can be copied."""
    return textwrap.wrap(
        printable(text),
        _COLUMNS,
        initial_indent=first,
        subsequent_indent=others,
        break_long_words=False,
        break_on_hyphens=False,
    ) or [first.rstrip()]
