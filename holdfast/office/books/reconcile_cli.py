"""`holdfast reconcile`: compare bank balances with ledger cash, by account and day."""

from collections.abc import Sequence
from datetime import date
from typing import Annotated

import typer

from accounting.actions.policy import Resource
from accounting.amounts import money
from accounting.day_close.checks import Reconciled
from accounting.day_close.store import DayRecord, DayRecordKind, find_day_records
from accounting.errors import FAILED, CommandFailed
from accounting.reconciliation.store import (
    find_operating_accounts,
)
from holdfast.cli.command_line import example
from holdfast.cli.declarations import subcommand
from holdfast.cli.options import JsonOption, external_id, parse_day
from holdfast.cli.output import print_json, print_line, print_table
from holdfast.environment import Environment
from holdfast.office.books.day_close import describe_reconciliation_problems, reconcile_accounts
from ledger.references import comparable

RecordsOption = Annotated[
    bool, typer.Option("--records", help="Show the stored daily results instead of reconciling again.")
]


@subcommand("reconcile")
@example("--day 2026-11-23")
def reconcile(
    account: Annotated[
        str | None, typer.Option("--account", help="Only this account; default: all.", callback=external_id)
    ] = None,
    day: Annotated[
        date | None,
        typer.Option(
            "--day",
            metavar="DAY",
            help="The bank's business day; default: the last closed one.",
            parser=parse_day,
        ),
    ] = None,
    *,
    full: Annotated[
        bool,
        typer.Option("--full", help="Start from the first posting, not from the last recorded day."),
    ] = False,
    records: RecordsOption = False,
    json: JsonOption = False,
) -> None:
    """
    Compare each bank account's closing balance on its statement with its balance in the ledger.

    Exits 1 if they disagree, or if a past business day's statement is missing (`closing` is then null).

    `opening` and `closing` are the bank's balances. `ledger` is the registered opening balance plus all cash
    postings since. `in_transit` lists items that only the bank or only the ledger has booked, signed by their
    effect on closing minus ledger. `open` lists unmatched entries and transfers in progress, for information.

    `difference` is closing minus ledger minus the items in transit. `continuous` means that the statement
    starts where the previous one ended. `ok` means no difference, continuous, and no entry missing.

    No statement is missing if the next one continues both the balance and the numbering. Business days follow
    the bank profile. With another connector, or one with its own database, they follow TARGET for EUR, and
    are otherwise Monday to Friday.
    """
    with Environment(Resource.DATABASE).reading() as connection:
        accounts = find_operating_accounts(connection, comparable(account) if account else None)
        if account is not None and not accounts:
            raise CommandFailed(f"account {account} is not registered: run `holdfast bank account add`")
        if records:
            subjects = {f"{operating.bank_id}/{operating.key}" for operating in accounts}
            kept = find_day_records(connection, DayRecordKind.RECONCILIATION, day, day)
            print_records([record for record in kept if record.subject in subjects], as_json=json)
            return
        found = reconcile_accounts(connection, accounts, day, whole=full)
    if json:
        shown = [reconciled.as_json() for reconciled in found]
        print_json(shown[0] if len(shown) == 1 else shown)
    else:
        _print_text(found)
    if not all(reconciled.ok for reconciled in found):
        raise typer.Exit(FAILED)


def _print_text(found: Sequence[Reconciled]) -> None:
    if not found:
        print_line("no registered account has a day to reconcile")
        return
    print_table(
        ("", "bank", "account", "day", "closing#", "ledger#", "in transit#", "difference#", "problem"),
        [
            (
                "ok" if reconciled.ok else "OPEN",
                reconciled.account.bank_id,
                reconciled.account.account,
                reconciled.day,
                *_amounts(reconciled),
                describe_reconciliation_problems(reconciled),
            )
            for reconciled in found
        ],
    )
    for title, items in (("in transit", "in_transit"), ("open, without effect", "open")):
        rows = [
            (
                reconciled.account.account,
                item.what,
                money(item.amount_minor, reconciled.account.currency),
                item.since,
                item.id,
            )
            for reconciled in found
            for item in getattr(reconciled.cash, items)
        ]
        if rows:
            print_table(("account", "what", "amount#", "since", "id"), rows, title=title)


def _amounts(reconciled: Reconciled) -> Sequence[str]:
    if reconciled.difference_minor is None:
        return ("", "", "", "")
    in_transit_minor = sum(item.amount_minor for item in reconciled.cash.in_transit)
    closing_minor = reconciled.statements[-1].closing_minor
    shown = (closing_minor, reconciled.cash.ledger_minor, in_transit_minor, reconciled.difference_minor)
    return [money(amount_minor, reconciled.account.currency) for amount_minor in shown]


def print_records(records: Sequence[DayRecord], *, as_json: bool) -> None:
    """Print the relay's daily results, newest first; a later record of a day supersedes earlier ones."""
    if as_json:
        print_json([record.as_json() for record in records])
        return
    print_table(
        ("day", "subject", "verdict", "difference#", "recorded (UTC)", "payouts"),
        [
            (
                record.day,
                record.subject or f"client money in {record.currency}",
                record.verdict,
                money(record.difference_minor, record.currency),
                record.recorded_at,
                "paused" if record.paused_payouts else "",
            )
            for record in records
        ],
    )
