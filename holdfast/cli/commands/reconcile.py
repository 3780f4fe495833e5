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
from holdfast.cli.options import JsonOption, external_id, parse_day
from holdfast.cli.output import print_json, print_line, print_table
from holdfast.environment import Environment
from ledger.references import comparable
from workers.query.finance.day_close import describe_reconciliation_problems, reconcile_accounts

RecordsOption = Annotated[
    bool, typer.Option("--records", help="Show the stored daily results instead of reconciling again.")
]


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
    """
    with Environment(Resource.DATABASE).reading() as connection:
        accounts = find_operating_accounts(connection, comparable(account) if account else None)
        if account is not None and not accounts:
            raise CommandFailed(f"account {account} is not registered: run `holdfast bank account add`")
        if records:
            subjects = {f"{one.bank_id}/{one.key}" for one in accounts}
            kept = find_day_records(connection, DayRecordKind.RECONCILIATION, day, day)
            print_records([one for one in kept if one.subject in subjects], as_json=json)
            return
        found = reconcile_accounts(connection, accounts, day, whole=full)
    if json:
        shown = [one.as_json() for one in found]
        print_json(shown[0] if len(shown) == 1 else shown)
    else:
        _print_text(found)
    if not all(one.ok for one in found):
        raise typer.Exit(FAILED)


def _print_text(found: Sequence[Reconciled]) -> None:
    if not found:
        print_line("no registered account has a day to reconcile")
        return
    print_table(
        ("", "bank", "account", "day", "closing#", "ledger#", "in transit#", "difference#", "problem"),
        [
            (
                "ok" if one.ok else "OPEN",
                one.account.bank_id,
                one.account.account,
                one.day,
                *_amounts(one),
                describe_reconciliation_problems(one),
            )
            for one in found
        ],
    )
    for title, items in (("in transit", "in_transit"), ("open, without effect", "open")):
        rows = [
            (
                one.account.account,
                item.what,
                money(item.amount_minor, one.account.currency),
                item.since,
                item.id,
            )
            for one in found
            for item in getattr(one.cash, items)
        ]
        if rows:
            print_table(("account", "what", "amount#", "since", "id"), rows, title=title)


def _amounts(one: Reconciled) -> Sequence[str]:
    if one.difference_minor is None:
        return ("", "", "", "")
    on_its_way = sum(item.amount_minor for item in one.cash.in_transit)
    shown = (one.statements[-1].closing_minor, one.cash.ledger_minor, on_its_way, one.difference_minor)
    return [money(amount_minor, one.account.currency) for amount_minor in shown]


def print_records(records: Sequence[DayRecord], *, as_json: bool) -> None:
    """Print the relay's daily results, newest first; a later record of a day supersedes earlier ones."""
    if as_json:
        print_json([one.as_json() for one in records])
        return
    print_table(
        ("day", "subject", "verdict", "difference#", "recorded (UTC)", "payouts"),
        [
            (
                one.day,
                one.subject or f"client money in {one.currency}",
                one.verdict,
                money(one.difference_minor, one.currency),
                one.recorded_at,
                "paused" if one.paused_payouts else "",
            )
            for one in records
        ],
    )
