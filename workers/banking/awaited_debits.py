"""
Debits that fit a pending payment file or a refund, and count as missing only after one business day.

Payments of 10.00 and 20.00 are debited as 30.00 under another id. Until operators assign that debit, the
sellers are still owed the 30.00, so the day would find them missing and pause all payouts. The same holds for
the debit of a failed refund that operators have paid by hand, and for one of 20.00 under the file's own id,
after its signer has left out the 10.00.
"""

from collections import Counter
from collections.abc import Sequence
from datetime import UTC, date, datetime, time, timedelta
from typing import Final

from sqlalchemy import Connection

from accounting.reconciliation.manual_refund_store import RefundFit, find_refund_fits
from banks.calendars import BankDays
from banks.iso20022.calendar_store import find_paying_calendar
from banks.iso20022.payments.fitting_debits import UnexplainedDebit, find_fitting_files
from infra.postgres.engine import read_now
from workers.banking.debit_store import find_debits_in_suspense, find_unbooked_assignments

# Shorter than the week after which a statement's day is no longer recorded.
_LONGEST_WAIT: Final = timedelta(days=6)


def leave_out_waiting(connection: Connection, due: Sequence[tuple[str, date]]) -> list[tuple[str, date]]:
    """Return those of the due days, each with its currency, that have no awaited debit and follow none."""
    if not due:
        return []
    awaited = [(debit.currency, debit.day) for debit in _find_awaited(connection)]
    awaited += [(fit.currency, fit.day) for fit in _find_awaited_refunds(connection)]
    awaited += find_unbooked_assignments(connection, min(day for _, day in due) - _LONGEST_WAIT)
    return [
        (currency, day)
        for currency, day in due
        if not any(currency == its_currency and its_day <= day for its_currency, its_day in awaited)
    ]


def sum_awaited_debits(connection: Connection) -> Counter[str]:
    """Return the sum of the awaited debits by currency, in minor units."""
    # `find_shortfalls` itself allows for the refunds that are settled.
    of_refunds = [fit for fit in _find_awaited_refunds(connection) if not fit.is_settled]
    debits: list[UnexplainedDebit | RefundFit] = [*_find_awaited(connection), *of_refunds]
    sums_minor = Counter[str]()
    for debit in {debit.statement_line: debit for debit in debits}.values():
        sums_minor[debit.currency] += debit.amount_minor
    return sums_minor


def _find_awaited(connection: Connection) -> list[UnexplainedDebit]:
    """Return the debits of the last business day that fit a pending file or payment."""
    now = read_now(connection)
    recent = find_debits_in_suspense(connection, since=now - _LONGEST_WAIT)
    if not recent:
        return []
    days = find_paying_calendar(connection).days
    debits = [debit for debit in recent if debit.received_at and now < waits_until(debit.received_at, days)]
    fitting = find_fitting_files(connection, debits, with_ended=False)
    return [debit for debit in debits if any(fit.state == "pending" for fit in fitting[debit.statement_line])]


def _find_awaited_refunds(connection: Connection) -> list[RefundFit]:
    """Return the debits of the last business day that fit a refund, each with a refund of its own."""
    fits = find_refund_fits(connection)
    if not fits:
        return []
    now = read_now(connection)
    days = find_paying_calendar(connection).days
    paired: dict[tuple[str, str], RefundFit] = {}
    refunds = set()
    for fit in fits:
        refund = (fit.shop_id, fit.origin, fit.refund_id)
        if refund not in refunds and (fit.bank_id, fit.statement_line) not in paired:
            paired[fit.bank_id, fit.statement_line] = fit
            refunds.add(refund)
    return [fit for fit in paired.values() if now < waits_until(fit.received_at, days)]


def waits_until(received_at: datetime, days: BankDays) -> datetime:
    """Return the end of one business day: a debit that arrives on Friday at 08:00 waits until Monday's."""
    received_at = received_at.astimezone(UTC)
    day = received_at.date()
    last_day = days.add_business_days(day, 1)
    if days.is_business_day(day):
        return datetime.combine(last_day, received_at.timetz())
    # Nobody could act on it before that day began.
    return datetime.combine(last_day + timedelta(days=1), time(), UTC)
