"""`holdfast safeguarding`: compare the money owed to clients with the client accounts' bank balances."""

from collections.abc import Sequence
from datetime import date
from pathlib import Path
from typing import Annotated

import typer

from accounting.actions.policy import Resource
from accounting.amounts import money
from accounting.day_close.checks import OPENING_BALANCE_NOTE, Safeguarded
from accounting.day_close.evidence import Evidence, NoEvidence, find_faults, sign_evidence
from accounting.day_close.store import DayRecordKind, find_day_records
from accounting.errors import FAILED, BadUsage, CommandFailed
from holdfast.cli.command_line import example
from holdfast.cli.declarations import subcommand
from holdfast.cli.options import JsonOption, parse_day
from holdfast.cli.output import print_error, print_json, print_line, print_table
from holdfast.cli.running import submitting
from holdfast.environment import Environment, is_set
from holdfast.office.books.chain_cli import read_keys
from holdfast.office.books.commands import SignEvidence
from holdfast.office.books.day_close import check_safeguarding, describe_safeguarding_problems
from holdfast.office.books.reconcile_cli import RecordsOption, print_records
from infra.files import BadText
from infra.postgres.deployment import is_production
from infra.postgres.sweep_marks import note_evidence_written

BusinessDayOption = Annotated[
    date | None,
    typer.Option(
        "--day",
        metavar="DAY",
        help="The bank's business day; default: the last closed one.",
        parser=parse_day,
    ),
]


@subcommand("safeguarding")
@example("--day 2026-11-23 --evidence evidence")
def safeguarding(
    day: BusinessDayOption = None,
    *,
    records: RecordsOption = False,
    evidence: Annotated[
        Path | None,
        typer.Option(
            "--evidence",
            metavar="FOLDER",
            help="Write the day's evidence to this folder: JSON, CSV and a signed manifest.",
        ),
    ] = None,
    verify: Annotated[
        Path | None,
        typer.Option(
            "--verify", metavar="TEXT", help="Verify a signed manifest and its files; needs only --keys."
        ),
    ] = None,
    keys: Annotated[
        Path | None,
        typer.Option("--keys", help="Holdfast's public keys, saved from `holdfast keys public --json`."),
    ] = None,
    json: JsonOption = False,
) -> None:
    """
    Check that the bank accounts for client money hold at least what is owed to buyers, sellers and shops.

    Exits 1 if there is a shortfall, or if the ledger has cash that is not assigned to a registered bank
    account.

    --evidence writes three files for an auditor. evidence-DAY.json has the day's recorded results with items
    in transit, the latest signed head of the ledger's hash chain, and month-to-date figures: days on record,
    highest and lowest requirement (money owed) and resource (money at the bank), shortfalls, the largest
    excess, and your own funding. evidence-DAY.csv has the latest results, one figure per row, in minor units.
    evidence-DAY.txt is the manifest: `holdfast-evidence-1`, the day, the key and the SHA-256 of both files,
    then a line with an Ed25519 signature over the preceding lines. Without the encryption key, the
    `approvals` process compiles and signs them.

    `opening` is the part of the resource that accounts were registered with. It counts as your company's
    money, except for cash that `bank account assign` attributes to the account. `booked` is what your company
    paid in or withdrew that day. A refund that you pay by hand needs no bank account for a week, and shows as
    a surplus until the bank debits it.
    """
    if verify is not None:
        _verify(verify, keys, as_json=json)
        return
    if evidence is not None:
        _write_evidence(evidence, day, as_json=json)
        return
    if records:
        with Environment(Resource.DATABASE).reading() as connection:
            print_records(find_day_records(connection, DayRecordKind.SAFEGUARDING, day, day), as_json=json)
        return
    _check(day, as_json=json)


def _check(day: date | None, *, as_json: bool) -> None:
    with Environment(Resource.DATABASE).reading() as connection:
        found = check_safeguarding(connection, day)
        is_trial = not is_production(connection)
    if as_json:
        shown = [safeguarded.as_json() for safeguarded in found]
        print_json(shown[0] if len(shown) == 1 else shown)
    else:
        _print_text(found)
        if any(safeguarded.requirement.unnamed_minor for safeguarded in found):
            _print_remedy(is_trial=is_trial)
    if not all(safeguarded.ok for safeguarded in found):
        raise typer.Exit(FAILED)


def _print_remedy(*, is_trial: bool) -> None:
    print_line(
        "For cash without an account, register the account with `holdfast bank account add`, and then run"
        " `holdfast bank account assign`."
    )
    if is_trial:
        print_line(
            "With the simulated bank this is expected, because it starts without an account."
            " `holdfast demo --bank-files` shows the check with an account and its statements."
        )


def _sign_evidence(day: date | None) -> Evidence:
    if is_set("encryption_key"):
        environment = Environment(Resource.DATABASE | Resource.VAULT)
        with environment.reading() as connection:
            return sign_evidence(connection, environment.vault, day)
    with submitting(command := SignEvidence(day=day)) as me:
        return Evidence(**me.disclose(command))


def _write_evidence(folder: Path, day: date | None, *, as_json: bool) -> None:
    evidence = _sign_evidence(day)
    try:
        path = evidence.write(folder)
    except OSError as error:
        raise CommandFailed(str(error)) from None
    # An operator's own copy, or one of an earlier day, must not hide that the scheduled job fails.
    if day is None and is_set("encryption_key"):
        try:
            with Environment(Resource.DATABASE).changing() as connection:
                note_evidence_written(connection)
        except CommandFailed as error:
            print_error(f"warning: monitoring will not see this run: {error}")
    if as_json:
        print_json({"text": str(path), "kid": evidence.kid})
    else:
        print_line(f"wrote {path} and the files that it lists; check them with --verify")


def _verify(path: Path, keys: Path | None, *, as_json: bool) -> None:
    """Verify evidence using only public keys."""
    if keys is None:
        raise BadUsage(
            "--verify needs --keys: Holdfast's public keys, saved from `holdfast keys public --json`"
        )
    try:
        faults = find_faults(path, read_keys(keys))
    except (NoEvidence, OSError, BadText) as error:
        raise BadUsage(f"--verify {path}: {error}") from None
    if as_json:
        print_json({"ok": not faults, "faults": faults})
    else:
        print_line("; ".join(faults) or f"{path} and its files are as Holdfast signed them")
    if faults:
        raise typer.Exit(FAILED)


def _print_text(found: Sequence[Safeguarded]) -> None:
    if not found:
        print_line("there is no client money and no client account")
        return
    print_table(
        ("", "currency", "day", "requirement#", "resource#", "difference#", "problem"),
        [
            (
                "ok" if safeguarded.ok else "OPEN",
                safeguarded.currency,
                safeguarded.day,
                money(safeguarded.requirement.minor, safeguarded.currency),
                money(safeguarded.resource_minor, safeguarded.currency),
                money(safeguarded.difference_minor, safeguarded.currency),
                describe_safeguarding_problems(safeguarded),
            )
            for safeguarded in found
        ],
    )
    for safeguarded in found:
        if safeguarded.opening_minor > 0:
            opening = money(safeguarded.opening_minor, safeguarded.currency)
            print_line(f"The resource includes an opening balance of {opening}. {OPENING_BALANCE_NOTE}")
    for safeguarded in found:
        parts = [
            (what, money(owed_minor, safeguarded.currency))
            for what, owed_minor in safeguarded.requirement.by.items()
            if owed_minor
        ]
        parts += [(item.what, money(item.amount_minor, safeguarded.currency)) for item in safeguarded.booked]
        if parts:
            print_table(("what", "amount#"), parts, title=safeguarded.currency)
