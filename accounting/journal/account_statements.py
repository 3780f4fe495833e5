"""
Account statements: opening balance, movements and closing balance.

Read from the postings by booking time in one snapshot, so opening plus movements equals closing, and one
period's closing balance is the next one's opening balance.
"""

from collections import defaultdict
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from datetime import datetime, timedelta
from typing import Final
from uuid import UUID

from sqlalchemy import Connection, text

from accounting.journal.balances import IS_SELLERS_POSTING, lines_at_sql
from accounting.journal.bank_entries import find_bank_entries
from accounting.journal.booked_postings import POSTING_COLUMNS, BookedPosting
from accounting.journal.causes import CauseReader, PostingCause
from ledger.accounts import ASSET_KINDS, HOUSE, NO_SELLER, SELLER_KINDS, AccountKind
from ledger.ids import SellerId, ShopId

# SQL statements time out after half a minute each, and a commit may wait for a standby.
_LONGEST_TRANSACTION: Final = timedelta(minutes=5)

# Seller, account, currency, and the operating account if cash is broken down by account.
AccountKey = tuple[SellerId, str, str, str]


@dataclass(frozen=True, slots=True)
class Movement:
    """
    One movement of one account; minor units, positive if the balance grows.

    `bank_line` is the statement line that caused or confirms it, as `bank/line`.
    """

    booked_at: datetime
    kind: str
    amount_minor: int
    balance_minor: int
    order_id: str | None
    withdrawal_id: str | None
    posting_id: UUID
    bank_line: str | None


@dataclass(frozen=True, slots=True)
class AccountStatement:
    """
    One ledger account's balances and movements over a period; `seller_id` is empty for a shop's account.

    `lies_on` applies to bank cash: the operating account as `bank/number`, or empty if there is none.
    """

    seller_id: SellerId
    account: str
    currency: str
    lies_on: str
    opening_minor: int
    movements: tuple[Movement, ...]
    closing_minor: int


def read_statement(
    connection: Connection, shop_id: ShopId, seller_id: SellerId | None, *, start: datetime, end: datetime
) -> list[AccountStatement]:
    """
    Return the accounts of a shop, or of one of its sellers, from `start` (included) to `end` (excluded).

    Accounts that never moved are omitted. Call this in one snapshot. At equal timestamps inflows come first,
    so the running balance shows no false dip. Bank cash is broken down by bank account.
    """
    openings = read_balances_at(connection, shop_id, seller_id, at=start)
    changes: dict[AccountKey, list[tuple[int, BookedPosting]]] = defaultdict(list)
    found = connection.execute(
        text(f"""
            SELECT {POSTING_COLUMNS} FROM postings
            WHERE shop_id = :shop AND booked_at >= :start AND booked_at < :end
              AND {"true" if seller_id is None else f"seller_id = :seller AND {IS_SELLERS_POSTING}"}
        """),
        {"shop": shop_id, "seller": seller_id, "start": start, "end": end},
    )
    rows = [BookedPosting(**row._asdict()) for row in found]
    row_causes = CauseReader(connection, before=end).name(rows)
    causes = {row.posting_id: cause for row, cause in zip(rows, row_causes, strict=True)}
    lines = {
        posting_id: bank_entry.name
        for posting_id, bank_entry in find_bank_entries(connection, rows, before=end).items()
        if bank_entry
    }
    for row in rows:
        for account, sign in ((row.debit, -1), (row.credit, 1)):
            key = _key(shop_id, row.seller_id, account, row.currency, row.account or "")
            account_seller_id, _, _, _ = key
            if seller_id is None or account_seller_id:
                changes[key].append((sign * _direction(account) * row.amount_minor, row))
    return [
        _add_up(key, openings.get(key, 0), changes.get(key, ()), causes, lines)
        for key in sorted(set(openings) | set(changes))
    ]


def final_from(end: datetime) -> datetime:
    """
    Return when a period with this end becomes final, so that nothing more can be booked in it.

    Postings carry the start time of their transaction, and no transaction lasts this long.
    """
    return end + _LONGEST_TRANSACTION


def _add_up(
    key: AccountKey,
    opening_minor: int,
    changes: Sequence[tuple[int, BookedPosting]],
    causes: Mapping[UUID, PostingCause],
    lines: Mapping[UUID, str],
) -> AccountStatement:
    movements: list[Movement] = []
    balance_minor = opening_minor
    for change_minor, row in sorted(changes, key=_inflows_first):
        balance_minor += change_minor
        cause = causes[row.posting_id]
        movements.append(
            Movement(
                booked_at=row.booked_at,
                kind=row.kind,
                amount_minor=change_minor,
                balance_minor=balance_minor,
                order_id=cause.order_id,
                withdrawal_id=cause.withdrawal_id,
                posting_id=row.posting_id,
                bank_line=lines.get(row.posting_id),
            )
        )
    seller_id, account, currency, lies_on = key
    return AccountStatement(
        seller_id=seller_id,
        account=account,
        currency=currency,
        lies_on=lies_on,
        opening_minor=opening_minor,
        movements=tuple(movements),
        closing_minor=balance_minor,
    )


def _inflows_first(change: tuple[int, BookedPosting]) -> tuple[datetime, bool, UUID]:
    """Sort changes by booking time, and those of one time with the inflows first."""
    change_minor, row = change
    return row.booked_at, change_minor < 0, row.posting_id


def read_balances_at(
    connection: Connection, shop_id: ShopId, seller_id: SellerId | None, *, at: datetime
) -> dict[AccountKey, int]:
    """Return each account's balance from the postings booked before `at`."""
    values = {"shop": shop_id, "seller": seller_id, "at": at}
    of_accounts = _BALANCES_AT.format(lines=lines_at_sql(of_named_sellers=seller_id is not None))
    rows = list(connection.execute(text(of_accounts), values))
    if shop_id == HOUSE:
        rows += connection.execute(text(_CASH_AT), values)
    balances: dict[AccountKey, int] = defaultdict(int)
    for row in rows:
        key = _key(shop_id, row.seller_id, row.account, row.currency, row.lies_on)
        account_seller_id, _, _, _ = key
        if seller_id is None or account_seller_id:
            balances[key] += _direction(row.account) * int(row.net)
    return dict(balances)


# All accounts except bank cash, which is shown per operating account.
_BALANCES_AT: Final = f"""
    SELECT seller_id, account, currency, '' AS lies_on, sum(net_minor) AS net FROM {{lines}}
    WHERE shop_id = :shop AND (CAST(:seller AS text) IS NULL OR seller_id = :seller)
      AND (shop_id, account) <> ('{HOUSE}', '{AccountKind.BANK_CASH.value}')
    GROUP BY seller_id, account, currency HAVING sum(moved_minor) > 0
"""
_CASH_AT: Final = """
    SELECT '' AS seller_id, 'bank_cash' AS account, currency, lies_on, sum(net_minor) AS net FROM (
        SELECT currency, coalesce(account, '') AS lies_on, -net_minor AS net_minor FROM cash_lines
        WHERE shop_id = :shop
        UNION ALL
        SELECT currency, coalesce(account, ''),
               CASE debit WHEN 'bank_cash' THEN amount_minor ELSE -amount_minor END
        FROM postings WHERE shop_id = :shop AND 'bank_cash' IN (debit, credit) AND booked_at >= :at
    ) AS cash
    GROUP BY currency, lies_on HAVING sum(net_minor) <> 0
"""


def _key(shop_id: ShopId, seller_id: SellerId, account: str, currency: str, lies_on: str) -> AccountKey:
    """Build an account key; a shop-level account is not split by seller or by bank account."""
    is_house_cash = shop_id == HOUSE and account == AccountKind.BANK_CASH
    return (
        seller_id if AccountKind(account) in SELLER_KINDS else NO_SELLER,
        account,
        currency,
        lies_on if is_house_cash else "",
    )


def _direction(account: str) -> int:
    return -1 if AccountKind(account) in ASSET_KINDS else 1
