"""
The cut-off by the bank's day: which cash postings count on another day, and when a day's figures are final.

Reconciliation moves every posting of an entry to the entry's day, however late it is booked. That leaves an
account's cash unchanged, but would change the other balances of a closed month. Here a late match counts on
the day on which it is made.
"""

from collections.abc import Iterable, Iterator
from datetime import UTC, date, datetime, time, timedelta
from typing import Final

from sqlalchemy import Connection, text

from accounting.day_close.checks import find_ordered_statements
from accounting.day_close.store import DayRecordKind
from accounting.journal.account_statements import final_from
from accounting.journal.bank_entries import (
    ENTRIES,
    OPEN_ENTRIES,
    BankEntry,
    find_bank_entries,
    first_and_last_entries_sql,
)
from accounting.journal.booked_postings import POSTING_COLUMNS, BookedPosting
from accounting.reconciliation.store import OperatingAccount, find_operating_accounts
from banks.iso20022.calendar_store import find_calendar
from holdfast.office.books.day_close import days_without_statement
from infra.postgres.days import utc_day_sql
from infra.postgres.engine import read_now
from infra.postgres.lookups import FENCE
from infra.postgres.statement_delays import USUAL_DELAY_DAYS
from infra.postgres.tables.journal import MAY_PRECEDE_ENTRY
from ledger.ids import ShopId
from workers.query.listing.exports import LATEST, read_batches

# The time that workers have to match a statement's entries. Changing it changes closed periods.
_MATCHED_WITHIN: Final = timedelta(hours=1)
_DAY: Final = timedelta(days=1)

# An entry that is booked further away can arrive on the wrong side of the day's end only if it is delayed, or
# its statement is. One that was reported in time, and then waited longer for its statement, is found among
# the open postings of `_RECONCILED`. One that is booked after these days, and names a statement that closed
# in time, is ignored: the period was final without it.
_ENTRIES_AROUND_DAY: Final = first_and_last_entries_sql(
    f"CAST(:day AS date) - {USUAL_DELAY_DAYS}", f"CAST(:day AS date) + {2 * USUAL_DELAY_DAYS}"
)
# Each account's last reconciliation from before the day ended. Of the postings before `since`, it lists all
# that had no entry in a closed statement yet: see `accounting.reconciliation.store.Carried`.
_RECONCILED: Final = f"""
    SELECT name, coalesce(CAST(carried ->> 'since' AS timestamptz), '-infinity') AS since,
           carried -> 'postings' AS open_postings
    FROM (SELECT bank_id || '/' || account_key AS name, currency FROM bank_accounts) AS a
    LEFT JOIN LATERAL (
        SELECT carried FROM day_records
        WHERE (kind, subject, currency) = ('{DayRecordKind.RECONCILIATION}', a.name, a.currency)
          AND day <= :day AND recorded_at < :end AND carried IS NOT NULL
        ORDER BY day DESC, number DESC LIMIT 1
    ) AS record ON true
"""
_FIRST_LATER: Final = "(SELECT first_later FROM arrivals)"
_EARLY_POSTINGS: Final = f"SELECT * FROM postings WHERE booked_at < {_FIRST_LATER} AND {MAY_PRECEDE_ENTRY}"
# Every entry that arrived before `first_later` is of this day or an earlier one. What was booked before then
# therefore counts by this day, unless it precedes its entry: a transfer of any age may still lack its debit.
# One without an account does not wait for it, and moves only if a later day's entry came within this day.
_CANDIDATES: Final = f"""
    WITH arrivals AS MATERIALIZED (
        SELECT least(:end, min(received_at) FILTER (WHERE day > :day)) AS first_later,
               greatest(:end, max(received_at) FILTER (WHERE day <= :day) + :matched_within) AS last_match
        FROM {_ENTRIES_AROUND_DAY}
    ), reconciled AS MATERIALIZED ({_RECONCILED})
    SELECT {POSTING_COLUMNS} FROM (
        SELECT * FROM postings
        WHERE booked_at >= {_FIRST_LATER}
          AND booked_at <= (SELECT last_match FROM arrivals) AND 'bank_cash' IN (debit, credit)
        UNION ALL
        SELECT recent.* FROM reconciled CROSS JOIN LATERAL (
            {_EARLY_POSTINGS} AND account = name AND booked_at >= since {FENCE}
        ) AS recent
        UNION ALL
        SELECT carried.* FROM reconciled, json_array_elements_text(open_postings) AS id
        CROSS JOIN LATERAL (SELECT * FROM postings WHERE posting_id = CAST(id AS uuid) {FENCE}) AS carried
        WHERE booked_at < least(since, {_FIRST_LATER})
        UNION ALL
        {_EARLY_POSTINGS} AND account IS NULL AND {_FIRST_LATER} < :end
    ) AS postings
    WHERE CAST(:shop AS text) IS NULL OR shop_id = :shop
"""
_UP_TO_DAY: Final = "currency = :currency AND day <= :day"
# An entry from an intraday report may yet appear in the next day's statement.
_LACKS_STATEMENT: Final = f"""{_UP_TO_DAY} AND awaits_statement AND NOT EXISTS (
    SELECT FROM bank_statements AS s
    WHERE (s.bank_id, s.account_key) = (entry.bank_id, entry.account_key)
      AND s.last_day > entry.day AND s.closed_at > entry.received_at)"""
# An entry that was booked earlier, and not delayed, arrived before its account's last statement closed.
_FIRST_UNSETTLED_DAY: Final = f"""(
    SELECT min(coalesce((
        SELECT least(last_day, {utc_day_sql("closed_at")}) - {USUAL_DELAY_DAYS} FROM bank_statements AS s
        WHERE (s.bank_id, s.account_key) = (a.bank_id, a.account_key) AND closed_at IS NOT NULL
        ORDER BY last_day DESC LIMIT 1
    ), '-infinity')) FROM bank_accounts AS a WHERE currency = :currency
)"""
_RECENT_ENTRIES: Final = first_and_last_entries_sql(_FIRST_UNSETTLED_DAY, ":day")
# If any entry lacks its statement, so does the last of its kind. Only then are all of them read.
_UNSETTLED: Final = f"""
    SELECT (SELECT max(received_at) FROM {OPEN_ENTRIES} WHERE {_UP_TO_DAY}) AS open_since,
           CASE WHEN EXISTS (SELECT FROM {_RECENT_ENTRIES} WHERE {_LACKS_STATEMENT}) THEN (
               SELECT min(bank_id || '/' || statement_line) FROM {ENTRIES} WHERE {_LACKS_STATEMENT}
           ) END AS without_statement
"""


def end_of(day: date) -> datetime:
    """Return the first instant after a day in UTC."""
    return datetime.combine(day + _DAY, time(), UTC)


def find_shifted(
    connection: Connection, shop_id: ShopId | None, day: date
) -> Iterator[tuple[BookedPosting, int]]:
    """Yield the postings that count by this day but were booked later (+1), or the other way round (-1)."""
    end = end_of(day)
    values = {"shop": shop_id, "day": day, "end": end, "before": LATEST, "matched_within": _MATCHED_WITHIN}
    for batch in read_batches(connection, text(_CANDIDATES), values):
        postings = {row.posting_id: BookedPosting._make(row) for row in batch}
        for posting_id, entry in find_bank_entries(connection, [*postings.values()], before=LATEST).items():
            posting = postings[posting_id]
            if sign := _counts_by(day, posting, entry) - (posting.booked_at < end):
                yield posting, sign


def _counts_by(day: date, posting: BookedPosting, entry: BankEntry | None) -> bool:
    # A transfer that names no registered account may never get an entry, so it does not wait for one.
    if posting.account is None and posting.booked_at < end_of(day) <= (entry.matched_at if entry else LATEST):
        return True
    if entry is None or entry.day > day:
        return False
    return entry.matched_at < max(end_of(day), entry.received_at + _MATCHED_WITHIN)


def find_provisional_reasons(
    connection: Connection, currencies: Iterable[str], day: date
) -> dict[str, list[str]]:
    """Return why each currency's figures for a bank day may still change; a final one has no reasons."""
    return {currency: [*_explain_provisional(connection, currency, day)] for currency in sorted(currencies)}


def _explain_provisional(connection: Connection, currency: str, day: date) -> Iterator[str]:
    now = read_now(connection)
    if now < (until := final_from(end_of(day))):
        yield f"the period is open until {until.astimezone(UTC):%Y-%m-%d %H:%M} UTC"
        return
    accounts = [
        account for account in find_operating_accounts(connection, None) if account.currency == currency
    ]
    if not accounts:
        yield "no bank account is registered"
    for account in accounts:
        if lacking := _find_incomplete_day(connection, account, day):
            yield f"the statement of {account.account} for {lacking} is missing or incomplete"
    found = connection.execute(text(_UNSETTLED), {"currency": currency, "day": day, "before": LATEST}).one()
    if found.without_statement:
        yield f"entry {found.without_statement} is in no statement yet"
    if found.open_since and now < (until := final_from(found.open_since + _MATCHED_WITHIN)):
        yield f"entries in suspense may be matched until {until.astimezone(UTC):%Y-%m-%d %H:%M} UTC"


def _find_incomplete_day(connection: Connection, account: OperatingAccount, day: date) -> date | None:
    """Return the first day up to `day` of which the account may lack entries."""
    statements = find_ordered_statements(connection, account)
    calendar = find_calendar(connection, account.bank_id)
    days = days_without_statement(account, statements, today=day + _DAY, calendar=calendar)
    days += [
        statement.first_day
        for statement in statements
        if statement.first_day <= day and not statement.is_complete
    ]
    opened = account.opening_day + _DAY if account.opening_day else account.added_at.astimezone(UTC).date()
    is_in_use = (statements or opened <= day) and (account.ended_at or LATEST) >= end_of(day)
    # Only a later statement shows that a weekend or a quiet day had no entries.
    if is_in_use and all(statement.last_day < day for statement in statements):
        days.append(day)
    return min(days, default=None)
