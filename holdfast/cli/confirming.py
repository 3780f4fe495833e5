"""On a terminal, confirms an amount that was typed as a bare integer: `100` is 1.00 EUR, not 100.00 EUR."""

import sys
from collections.abc import Mapping

from accounting.actions.command import BaseCommand, Command
from accounting.actions.policy import Area
from accounting.amounts import Amount, money
from accounting.errors import CommandFailed
from holdfast.approvals.api import Operator
from infra.documents import printable
from schemas.currencies import CURRENCY_DIGITS


def confirm_bare_amounts(me: Operator, command: BaseCommand) -> None:
    """
    Ask before a command moves an amount given in minor units. Scripts, which have no terminal, are not asked.

    Raises:
        CommandFailed: the operator does not confirm.
    """
    is_dry_run = isinstance(command, Command) and command.is_dry_run
    bare = {label: amount for label, amount in _amounts(command).items() if amount.currency is None}
    if not bare or command.policy.area is not Area.MONEY or is_dry_run or not _is_terminal():
        return
    currency = me.currency_of(command)
    if currency is not None and not CURRENCY_DIGITS.get(currency):
        return
    shown = ", ".join(
        f"{label}{one.minor} is {money(one.minor, currency) if currency else 'in minor units, such as cents'}"
        for label, one in bare.items()
    )
    sys.stderr.write(printable(f"The amount {shown}. Continue? [y/N] "))
    sys.stderr.flush()
    if sys.stdin.readline().strip().lower() not in {"y", "yes"}:
        raise CommandFailed(
            f"nothing was changed; give major units with their currency: '100.00 {currency or 'EUR'}'"
        )


def _amounts(command: BaseCommand) -> dict[str, Amount]:
    """Return a command's amounts, each under a label that says whose share it is, if it is one."""
    found: dict[str, Amount] = {}
    for _, value in command:
        if isinstance(value, Amount):
            found[""] = value
        elif isinstance(value, Mapping):
            found |= {f"{key}=": one for key, one in value.items() if isinstance(one, Amount)}
    return found


def _is_terminal() -> bool:
    return all(stream is not None and stream.isatty() for stream in (sys.stdin, sys.stdout, sys.stderr))
