"""Questions before a command is submitted, which are asked only on a terminal."""

import sys
from collections.abc import Mapping

from accounting.actions.command import WARNING, BaseCommand, Command, Facts
from accounting.actions.policy import Area
from accounting.amounts import Amount, money
from accounting.errors import CommandFailed
from holdfast.approvals.api import Operator
from holdfast.approvals.catalogue import find_command
from holdfast.approvals.checking import CheckRequest, can_check, with_warning
from infra.documents import printable
from schemas.currencies import CURRENCY_DIGITS


def confirm_bare_amounts(me: Operator, command: BaseCommand) -> None:
    """
    Ask before a command moves an amount given in minor units: `100` is 1.00 EUR, not 100.00 EUR.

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
    readings = []
    for label, amount in bare.items():
        meaning = money(amount.minor, currency) if currency else "in minor units, such as cents"
        readings.append(f"{label}{amount.minor} is {meaning}")
    if not _agrees(f"The amount {', '.join(readings)}. Continue?"):
        raise CommandFailed(
            f"nothing was changed; give major units with their currency: '100.00 {currency or 'EUR'}'"
        )


def confirm_warnings(me: Operator, command: BaseCommand) -> None:
    """Show the warnings of a command that `confirms_warnings`; raise `CommandFailed` unless confirmed."""
    if not (command.confirms_warnings and _is_terminal()):
        return
    warning = None
    if me.is_team_of_one and can_check(type(command)) and not command.files:
        warning = me.disclose(CheckRequest.of(command)).get("warning")
    _confirm(with_warning(me.facts(command), warning))


def confirm_proposal(me: Operator, number: int) -> None:
    """Do the same for the command of an open proposal."""
    if _is_terminal():
        kind = find_command(me.preview(number).proposal["command"])
        if kind is not None and kind.confirms_warnings:
            preview = me.review(number)
            _confirm([*preview.facts, *(fact for record in preview.records for fact in record.facts)])


def _confirm(facts: Facts) -> None:
    warnings = [printable(f"warning: {text}") + "\n" for label, text in facts if label == WARNING]
    sys.stderr.writelines(warnings)
    if warnings and not _agrees("Approve nevertheless?"):
        raise CommandFailed("nothing was approved; a script is not asked if it gives --json")


def _agrees(question: str) -> bool:
    sys.stderr.write(printable(f"{question} [y/N] "))
    sys.stderr.flush()
    return sys.stdin.readline().strip().lower() in {"y", "yes"}


def _amounts(command: BaseCommand) -> dict[str, Amount]:
    """Return a command's amounts, each under a label that says whose share it is, if it is one."""
    found: dict[str, Amount] = {}
    for _, value in command:
        if isinstance(value, Amount):
            found[""] = value
        elif isinstance(value, Mapping):
            found |= {f"{key}=": share for key, share in value.items() if isinstance(share, Amount)}
    return found


def _is_terminal() -> bool:
    return all(stream is not None and stream.isatty() for stream in (sys.stdin, sys.stdout, sys.stderr))
