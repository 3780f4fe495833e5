"""
Bank reconciliation: an operating account's statements against the ledger's cash, by bank day.

A posting counts on the day of its matching statement line, or else on its booking day. An item that only one
side has is in transit.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from datetime import UTC, date, datetime, time, timedelta
from typing import Final

from sqlalchemy import Connection, text

from accounting.facts import left_of_refund_sql
from accounting.reconciliation.bank_day_store import with_bank_days_sql
from accounting.reconciliation.open_transfers import is_sent_transfer_sql
from accounting.reconciliation.statement_store import HAS_ALL_LINES
from accounting.reconciliation.suspense import IS_OPEN_CREDIT, IS_OPEN_DEBIT
from infra.postgres.references import comparable_sql

# Longer than any transaction may take, so everything booked earlier is committed.
COMMITTED_WITHIN: Final = timedelta(minutes=5)


@dataclass(frozen=True, slots=True)
class OperatingAccount:
    """A bank account of the company that runs Holdfast, with its balance at the end of `opening_day`."""

    bank_id: str
    key: str
    account: str
    currency: str
    opening_minor: int | None
    opening_day: date | None
    added_at: datetime
    ended_at: datetime | None
    purpose: str = "clients"


@dataclass(frozen=True, slots=True)
class Statement:
    """A statement closed by the bank; minor units. `is_complete` once all its lines have arrived."""

    first_day: date
    last_day: date
    opening_minor: int
    closing_minor: int
    is_complete: bool
    sequence: int | None = None


@dataclass(frozen=True, slots=True)
class Item:
    """A reconciliation item that is in transit or unmatched, and the day it arose; signed minor units."""

    what: str
    id: str
    amount_minor: int
    since: date | None = None

    def as_json(self) -> dict[str, object]:
        """Return the item as the commands print it in JSON."""
        return {"what": self.what, "amount": self.amount_minor, "id": self.id}


@dataclass(frozen=True, slots=True)
class Carried:
    """
    The state carried forward from a recorded day, so that later days need not reread history.

    Postings before `since` are summed in `settled_minor` if a closed statement has their line. All others are
    listed here, as are lines from before the account was registered.
    """

    since: datetime
    settled_minor: int = 0
    postings: Sequence[str] = ()
    lines: Sequence[str] = ()

    def as_json(self) -> dict[str, object]:
        return {name: getattr(self, name) for name in self.__slots__}


@dataclass(frozen=True, slots=True)
class Cash:
    """An account's ledger cash at the end of a day, with its in-transit and open items; minor units."""

    ledger_minor: int
    # Each item is signed by its contribution to the bank's balance minus the ledger's.
    in_transit: tuple[Item, ...]
    # Open items, which affect neither balance.
    open: tuple[Item, ...]


def find_operating_accounts(connection: Connection, key: str | None) -> list[OperatingAccount]:
    """Return the registered accounts, or those with one normalised account number."""
    return [
        OperatingAccount(
            bank_id=row.bank_id,
            key=row.account_key,
            account=row.account,
            currency=row.currency,
            opening_minor=row.opening_minor,
            opening_day=row.opening_day,
            added_at=row.added_at,
            ended_at=row.ended_at,
            purpose=row.purpose,
        )
        for row in connection.execute(
            text("""
                SELECT bank_id, account_key, account, currency, opening_minor, opening_day, added_at,
                       ended_at, purpose
                FROM bank_accounts WHERE CAST(:key AS text) IS NULL OR account_key = :key
                ORDER BY bank_id, account_key
            """),
            {"key": key},
        )
    ]


def find_statements(connection: Connection, account: OperatingAccount) -> list[Statement]:
    """Return an account's closed statements, ordered by day and sequence number."""
    return [
        Statement(
            first_day=first_day,
            last_day=last_day,
            opening_minor=opening_minor,
            closing_minor=closing_minor,
            is_complete=is_complete,
            sequence=sequence,
        )
        for first_day, last_day, opening_minor, closing_minor, is_complete, sequence in connection.execute(
            text(f"""
                SELECT first_day, last_day, opening_minor, closing_minor, {HAS_ALL_LINES}, sequence
                FROM bank_statements AS s
                WHERE (bank_id, account_key, currency) = (:bank, :key, :currency)
                ORDER BY last_day, first_day, sequence, received_at, statement_id
            """),
            {"bank": account.bank_id, "key": account.key, "currency": account.currency},
        )
    ]


def read_cash(connection: Connection, account: OperatingAccount, day: date, *, whole: bool = False) -> Cash:
    """
    Read the cash of an account at the end of a day, from the postings that name it.

    Continues from the last recorded day; `whole` reads the full history instead.
    """
    before = None if whole else _find_carried(connection, account, day)
    found: dict[str, list[Item]] = {"ledger": [], "in_transit": [], "open": []}
    for row in connection.execute(
        text(_WHOLE_CASH if before is None else _NEW_CASH), _values(account, day, before)
    ):
        found[row.part].append(Item(row.what, row.id, int(row.minor), row.since))
    settled_minor = (account.opening_minor or 0) + (before.settled_minor if before else 0)
    return Cash(settled_minor + _sum(found["ledger"]), tuple(found["in_transit"]), tuple(found["open"]))


def read_balance(connection: Connection, account: OperatingAccount, *, before: datetime | None) -> int:
    """Return an account's ledger cash, including its opening balance: now, or as booked `before` a time."""
    if before is None:
        return read_cash(connection, account, date.max).ledger_minor
    values = _values(account, date.max, None) | {"before": before}
    return (account.opening_minor or 0) + int(connection.execute(text(_BOOKED_BEFORE), values).scalar_one())


def carry_forward(connection: Connection, account: OperatingAccount, day: date) -> Carried:
    """Summarize an account's history up to this day, so that later reconciliations need not reread it."""
    before = _find_carried(connection, account, day)
    # The snapshot's time: later commits are not visible.
    now = connection.execute(text("SELECT transaction_timestamp()")).scalar_one()
    until = min(datetime.combine(day + timedelta(days=1), time(), UTC), now - COMMITTED_WITHIN)
    if before is not None:
        until = max(until, before.since)
    row = connection.execute(
        text(_WHOLE_CARRIED if before is None else _NEW_CARRIED),
        _values(account, day, before) | {"until": until},
    ).one()
    settled_minor = int(row.settled_minor) + (before.settled_minor if before else 0)
    return Carried(until, settled_minor, [*map(str, row.postings)], [*map(str, row.lines)])


def _find_carried(connection: Connection, account: OperatingAccount, day: date) -> Carried | None:
    found = connection.execute(
        text("""
            SELECT carried FROM day_records
            WHERE (kind, subject, currency) = ('reconciliation', :subject, :currency) AND day <= :day
              AND carried IS NOT NULL
            ORDER BY day DESC, number DESC LIMIT 1
        """),
        {"subject": f"{account.bank_id}/{account.key}", "currency": account.currency, "day": day},
    ).scalar_one_or_none()
    return None if found is None else Carried(**found | {"since": datetime.fromisoformat(found["since"])})


def _values(account: OperatingAccount, day: date, before: Carried | None) -> dict[str, object]:
    return {
        "bank": account.bank_id,
        "key": account.key,
        "currency": account.currency,
        "cash_account": f"{account.bank_id}/{account.key}",
        "opening_day": account.opening_day,
        "day": day,
    } | ({"since": before.since, "postings": before.postings, "lines": before.lines} if before else {})


def _sum(items: Sequence[Item]) -> int:
    return sum(item.amount_minor for item in items)


_OF_ACCOUNT: Final = f"(bank_id, currency) = (:bank, :currency) AND {comparable_sql('account')} = :key"
# Cash that operators assigned to this account is part of the opening balance, if there is one.
_COUNTED: Final = """
    counted AS MATERIALIZED (
        SELECT * FROM booked
        WHERE day <= :day AND day > coalesce(CAST(:opening_day AS date), '-infinity')
          AND (has_line OR kind <> 'cash_arrived' OR CAST(:opening_day AS date) IS NULL)
    )
"""


def _day_of(moment: str) -> str:
    return f"CAST({moment} AT TIME ZONE 'UTC' AS date)"


_POSTINGS: Final = """
    SELECT posting_id, kind, cause_id, debit, amount_minor, booked_at FROM postings
    WHERE account = :cash_account
"""
_WHOLE: Final = with_bank_days_sql(_POSTINGS, _OF_ACCOUNT)
# A line is found through its own postings, even if it confirms an instruction.
_NEW: Final = with_bank_days_sql(
    f"{_POSTINGS} AND (booked_at >= :since OR posting_id = ANY(CAST(:postings AS uuid[])))",
    _OF_ACCOUNT,
    own_lines_and=f"""
        SELECT unnest(CAST(:lines AS uuid[]))
        UNION SELECT credit_id FROM bank_credits WHERE {IS_OPEN_CREDIT}
        UNION SELECT debit_id FROM bank_debits WHERE {IS_OPEN_DEBIT}
    """,
)
_CARRIED: Final = """
    SELECT coalesce(sum(minor) FILTER (
               WHERE closed_day <= :day AND closed_day > coalesce(CAST(:opening_day AS date), '-infinity')
           ), 0) AS settled_minor,
           coalesce(array_agg(posting_id) FILTER (WHERE (closed_day <= :day) IS NOT TRUE), '{}') AS postings,
           (SELECT coalesce(array_agg(line_id), '{}') FROM lines WHERE cash_account IS NULL) AS lines
    FROM booked WHERE booked_at < :until
"""
_CASH: Final = f"""
    , {_COUNTED}
    SELECT * FROM (
        SELECT 'ledger' AS part, 'cash' AS what, '' AS id, coalesce(sum(minor), 0) AS minor,
               CAST(NULL AS date) AS since
        FROM counted
        UNION ALL
        SELECT 'in_transit', kind, id, -sum(minor), min(day) FROM counted
        WHERE NOT has_line GROUP BY kind, id
        UNION ALL
        -- The line arrived before the account was registered.
        SELECT 'in_transit', what, statement_line, minor, day FROM lines
        WHERE cash_account IS NULL AND minor <> 0 AND day <= :day
          AND day > coalesce(CAST(:opening_day AS date), '-infinity')
        UNION ALL
        SELECT 'open', what || '_in_suspense', statement_line, lying_minor, day FROM lines
        WHERE lying_minor <> 0 AND day <= :day
        UNION ALL
        SELECT 'open', 'payout', t.end_to_end_id, -p.amount_minor, {_day_of("t.created_at")}
        FROM transfers AS t JOIN payouts AS p ON p.payout_id = t.payout_id
        WHERE t.cash_account = :cash_account AND {is_sent_transfer_sql("t")}
        UNION ALL
        SELECT 'open', 'refund', end_to_end_id, -{left_of_refund_sql("refunds")},
               {_day_of("requested_at")}
        FROM refunds
        WHERE cash_account = :cash_account AND {is_sent_transfer_sql("refunds")}
        UNION ALL
        SELECT 'open', 'return', end_to_end_id, -amount_minor, {_day_of("created_at")} FROM credit_returns
        WHERE cash_account = :cash_account AND {is_sent_transfer_sql("credit_returns")}
    ) AS found
    ORDER BY part, what, id
"""
_WHOLE_CASH = _WHOLE + _CASH
_NEW_CASH = _NEW + _CASH
_WHOLE_CARRIED = _WHOLE + _CARRIED
_NEW_CARRIED = _NEW + _CARRIED
_BOOKED_BEFORE: Final = (
    f"{_WHOLE}, {_COUNTED} SELECT coalesce(sum(minor), 0) FROM counted WHERE booked_at < :before"
)
