"""`holdfast proposal show`: what a proposal would change, for its approver to review."""

from collections.abc import Mapping, Sequence
from dataclasses import replace
from itertools import groupby
from operator import itemgetter
from typing import Annotated, Any

import typer

from accounting.actions.command import Facts
from accounting.actions.review import Record
from accounting.amounts import money
from accounting.errors import CommandFailed
from holdfast.approvals.api import Preview
from holdfast.approvals.describe import describe_approval
from holdfast.approvals.records import review_of
from holdfast.approvals.store import ShownProposal
from holdfast.cli.command_line import example
from holdfast.cli.declarations import subcommand
from holdfast.cli.options import JsonOption
from holdfast.cli.output import print_json, print_line, print_table
from holdfast.cli.running import connected
from holdfast.office.staff.proposal_cli import ProposalArgument
from holdfast.office.staff.proposal_commands import (
    DIFFERENT_ACCOUNT,
    ShowProposedAccount,
    ShowProposedEntries,
    describe_whole_account,
    is_same_number,
)
from infra.postgres.states import ProposalState


@subcommand("proposal show")
@example("17")
def show(
    proposal: ProposalArgument,
    *,
    account: Annotated[
        str | None,
        typer.Option(
            "--account",
            metavar="NUMBER",
            help="Compare the payout account that it registers with this IBAN or number, and show all of it."
            " Exits 1 if they differ.",
        ),
    ] = None,
    entries: Annotated[
        bool,
        typer.Option(
            "--entries", help="Also list the entries of the bank files that it adds. This is logged."
        ),
    ] = False,
    json: JsonOption = False,
) -> None:
    """Show a proposal and what it would change: amounts, old and new values, and the current facts."""
    with connected() as me:
        preview = me.review(proposal)
        whole = None if account is None else me.disclose(ShowProposedAccount(proposal=proposal))
        disclosed = me.disclose(ShowProposedEntries(proposal=proposal)) if entries else {}
    if whole is not None:
        preview = replace(
            preview, records=[Record("Account", describe_whole_account(whole)), *preview.records]
        )
    if json:
        records = [{"title": record.title, "facts": _as_json(record.facts)} for record in preview.records]
        print_json({**preview.proposal, "facts": _as_json(preview.facts), "records": records, **disclosed})
    else:
        _print_preview(preview)
        if entries:
            _print_entries(disclosed["entries"])
    if account is not None and whole is not None:
        if not is_same_number(whole, account):
            raise CommandFailed(DIFFERENT_ACCOUNT)
        if not json:
            print_line("the account number is the one that you gave")


def _as_json(facts: Facts) -> list[dict[str, str]]:
    return [{"label": label, "value": value} for label, value in facts]


def _print_entries(entries: Sequence[Mapping[str, Any]]) -> None:
    for file, of_file in groupby(entries, key=itemgetter("file")):
        print_line(f"entries of {file}:")
        print_table(
            ("entry#", "day", "amount#", "type", "name", "account", "reference", "text"),
            [
                (
                    entry["number"],
                    entry["day"],
                    money(entry["amount"], entry["currency"]),
                    entry["kind"],
                    entry["name"],
                    entry["account"],
                    ", ".join(entry["references"]),
                    entry["text"],
                )
                for entry in of_file
            ],
        )


def _print_preview(preview: Preview) -> None:
    found = preview.proposal
    print_line(f"proposal {found['proposal']} is {found['state']}: {preview.request}")
    print_line(
        f"proposed by {found['proposed_by']} (login {found['proposed_login']}):"
        f" {found['why'] or 'no reason given'}"
    )
    print_line(f"{preview.title}:")
    for line in preview.changes:
        print_line(f"  {line}")
    if preview.facts:
        print_line("current facts:")
    for label, value in preview.facts:
        print_line(f"  {label}: {value}")
    for record in preview.records:
        print_line(f"{record.title}:")
        for label, value in record.facts:
            print_line(f"  {label}: {value}")
    if found["decided_by"]:
        print_line(
            f"decided by {found['decided_by']} (login {found['decided_login']}):"
            f" {found['decided_why'] or 'no reason given'}"
        )
    if found["complained"]:
        print_line(found["complained"])
    if found["state"] == ProposalState.PROPOSED:
        _print_next_steps(found)


def _print_next_steps(proposal: ShownProposal) -> None:
    if next_step := review_of(proposal["command"]).next_step:
        print_line(next_step.format(show=f"holdfast proposal show {proposal['proposal']}"))
    print_line(describe_approval(proposal))
