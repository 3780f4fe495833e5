"""
End-of-day checks: reconciliation of each bank account, and safeguarding of client money.

Commands recompute a day on every run. The relay stores its results: see `accounting.day_close.store`.

A day's record first waits:

- up to an hour for missing entries, and for the clawbacks of reversals;
- one business day, and never more than six days, for operators to assign a debit that matches a pending file
  or payment;
- one business day for a missing statement, if pending payments can explain the gap.

A late statement has all later days checked again, and its account's newest day recorded again. A shortfall
that a later day has made good pauses nothing.
"""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from datetime import date
from enum import StrEnum
from itertools import pairwise
from typing import Any, Final

from sqlalchemy import Connection

from accounting.reconciliation.store import (
    Cash,
    Item,
    OperatingAccount,
    Statement,
    find_operating_accounts,
    find_statements,
    read_cash,
)
from accounting.safeguarding.decisions import Requirement
from accounting.safeguarding.store import find_operator_funds_booked, read_requirement, require_snapshot
from ledger.statement_order import in_order

OPENING_BALANCE_NOTE: Final = (
    "An opening balance counts as your company's money and covers shortfalls, so sellers' money must come by"
    " transfer."
)
_NO_CASH: Final = Cash(0, (), ())


class DayOutcome(StrEnum):
    """The outcome of a day's reconciliation or safeguarding check; all but `OK` need an operator."""

    OK = "ok"
    UNEXPLAINED = "unexplained"
    SHORTFALL = "shortfall"
    # Some cash is attributed to no operating account, so its location is unknown.
    NO_ACCOUNT = "no_account"


@dataclass(frozen=True, slots=True)
class Reconciled:
    """The reconciliation of one bank account for one day; `statements` is empty if the bank closed none."""

    account: OperatingAccount
    day: date
    statements: Sequence[Statement] = ()
    cash: Cash = _NO_CASH
    continuous: bool = False
    # For a day in or after a gap, the first and last day of the export that fills it; never stored.
    days_to_export: tuple[date, date] | None = None

    @property
    def difference_minor(self) -> int | None:
        """The bank's closing balance minus ledger cash and items in transit; None without a statement."""
        if not self.statements:
            return None
        explained = self.cash.ledger_minor + sum(item.amount_minor for item in self.cash.in_transit)
        return self.statements[-1].closing_minor - explained

    @property
    def ok(self) -> bool:
        complete = all(statement.is_complete for statement in self.statements)
        return complete and self.continuous and self.difference_minor == 0

    @property
    def verdict(self) -> DayOutcome:
        return DayOutcome.OK if self.ok else DayOutcome.UNEXPLAINED

    def as_json(self, *, with_ages: bool = False) -> dict[str, Any]:
        """Return the result as `holdfast reconcile` prints it, optionally with each item's opening day."""
        has_statement = bool(self.statements)

        def shown(items: Sequence[Item]) -> list[dict[str, object]]:
            return [item.as_json() | ({"since": item.since} if with_ages else {}) for item in items]

        return {
            "bank": self.account.bank_id,
            "account": self.account.account,
            "day": self.day,
            "currency": self.account.currency,
            "opening": self.statements[0].opening_minor if has_statement else None,
            "closing": self.statements[-1].closing_minor if has_statement else None,
            "ledger": self.cash.ledger_minor if has_statement else None,
            "in_transit": shown(self.cash.in_transit),
            "open": shown(self.cash.open),
            "difference": self.difference_minor,
            "continuous": self.continuous,
            "ok": self.ok,
        }


def reconcile_day(
    connection: Connection,
    account: OperatingAccount,
    statements: Sequence[Statement],
    day: date,
    *,
    whole: bool = False,
) -> Reconciled | None:
    """
    Reconcile an account's ledger cash with the bank's closing balance for a day.

    `statements` must be sorted by `in_order`. Return None if no statement ends on that day, or if the day is
    not after the account's opening day.
    """
    of_day = [statement for statement in statements if statement.last_day == day]
    if not of_day or day <= (account.opening_day or date.min):
        return None
    before = [statement for statement in statements if statement.last_day < day]
    opening = before[-1].closing_minor if before else account.opening_minor
    continuous = opening in {None, of_day[0].opening_minor} and all(
        statement.closing_minor == following.opening_minor for statement, following in pairwise(of_day)
    )
    return Reconciled(
        account=account,
        day=day,
        statements=of_day,
        cash=read_cash(connection, account, day, whole=whole),
        continuous=continuous,
    )


def find_ordered_statements(connection: Connection, account: OperatingAccount) -> list[Statement]:
    """Return an account's statements in the order in which the bank made them."""
    return in_order(
        find_statements(connection, account),
        opening_minor=account.opening_minor,
        opening_day=account.opening_day,
    )


@dataclass(frozen=True, slots=True)
class Safeguarded:
    """The safeguarding check for one currency and day: client money owed against cash held; minor units."""

    day: date
    currency: str
    requirement: Requirement
    resource_minor: int
    # The operator's funds that were booked in or out that day.
    booked: Sequence[Item]
    # The part of the resource that the accounts were registered with.
    opening_minor: int = 0

    @property
    def difference_minor(self) -> int:
        """The surplus over the requirement; a negative value is a shortfall."""
        return self.resource_minor - self.requirement.minor

    @property
    def ok(self) -> bool:
        return self.difference_minor >= 0 and self.requirement.unnamed_minor == 0

    @property
    def verdict(self) -> DayOutcome:
        """Report a shortfall only if it exceeds the cash that may be in an unregistered account."""
        if self.difference_minor + max(0, self.requirement.unnamed_minor) < 0:
            return DayOutcome.SHORTFALL
        return DayOutcome.OK if self.ok else DayOutcome.NO_ACCOUNT

    def as_json(self) -> dict[str, Any]:
        """Return the result as `holdfast safeguarding` prints it."""
        return {
            "day": self.day,
            "currency": self.currency,
            "requirement": self.requirement.minor,
            "by": self.requirement.by,
            "resource": self.resource_minor,
            "difference": self.difference_minor,
            **({"opening": self.opening_minor} if self.opening_minor else {}),
            "booked": [item.as_json() for item in self.booked],
            "ok": self.ok,
        }


def safeguard_day(
    connection: Connection, currency: str, day: date, accounts: Sequence[OperatingAccount]
) -> Safeguarded:
    """Run the safeguarding check for one currency and day, over that currency's client accounts."""
    return Safeguarded(
        day=day,
        currency=currency,
        requirement=read_requirement(connection, currency, day),
        resource_minor=sum(_read_resource(connection, account, day) for account in accounts),
        booked=find_operator_funds_booked(connection, currency, day),
        opening_minor=sum_opening_balances(accounts, currency, day),
    )


def sum_opening_balances(accounts: Iterable[OperatingAccount], currency: str, day: date) -> int:
    """Return the registered opening balances that a currency's client accounts have by a day; minor units."""
    return sum(
        account.opening_minor or 0
        for account in accounts
        if (account.purpose, account.currency) == ("clients", currency)
        and (account.opening_day or date.max) <= day
    )


def _read_resource(connection: Connection, account: OperatingAccount, day: date) -> int:
    """
    Return the bank's last closing balance up to a day, adjusted for items in transit.

    Movements after that balance come from the ledger. An account with no known balance counts as zero.
    """
    since = account.opening_day or date.min
    statements = find_ordered_statements(connection, account)
    last = next((statement for statement in reversed(statements) if since < statement.last_day <= day), None)
    if last is None:
        is_open = account.opening_day is not None and account.opening_day <= day
        return read_cash(connection, account, day).ledger_minor if is_open else 0
    cash_then = read_cash(connection, account, last.last_day)
    at_bank_minor = last.closing_minor - sum(item.amount_minor for item in cash_then.in_transit)
    if last.last_day == day:
        return at_bank_minor
    return at_bank_minor + read_cash(connection, account, day).ledger_minor - cash_then.ledger_minor


def check_day(
    connection: Connection, currency: str, day: date
) -> tuple[list[Reconciled], Safeguarded | None]:
    """
    Reconcile each account of a currency that has a statement ending on a day, and check safeguarding.

    The safeguarding result is None if no client account is registered in that currency. The transaction must
    be new, or REPEATABLE READ.
    """
    require_snapshot(connection)
    accounts = [
        account for account in find_operating_accounts(connection, None) if account.currency == currency
    ]
    reconciled = (
        reconcile_day(connection, account, find_ordered_statements(connection, account), day)
        for account in accounts
    )
    clients = [account for account in accounts if account.purpose == "clients"]
    return (
        [reconciliation for reconciliation in reconciled if reconciliation is not None],
        safeguard_day(connection, currency, day, clients) if clients else None,
    )
