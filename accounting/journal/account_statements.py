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

from accounting.audit.invariants.check import has_prefix, prefix_of
from accounting.journal.balances import IS_SELLERS_POSTING, lines_at_sql
from accounting.journal.bank_entries import find_bank_entries
from accounting.journal.postings import POSTING_COLUMNS, BookedPosting
from infra.postgres.lookups import FENCE
from ledger.accounts import ASSET_KINDS, HOUSE, NO_SELLER, SELLER_KINDS, AccountKind
from ledger.ids import OrderId, SellerId, ShopId, refund_part_id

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
    order_id: OrderId | None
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
    rows = [BookedPosting(*row) for row in found]
    causes = _find_causes(connection, shop_id, {row.cause_id for row in rows})
    lines = {id_: one.name for id_, one in find_bank_entries(connection, rows, before=end).items() if one}
    for row in rows:
        for account, sign in ((row.debit, -1), (row.credit, 1)):
            key = _key(shop_id, row.seller_id, account, row.currency, row.account or "")
            if seller_id is None or key[0]:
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
    causes: Mapping[UUID, tuple[OrderId | None, str | None]],
    lines: Mapping[UUID, str],
) -> AccountStatement:
    movements: list[Movement] = []
    balance_minor = opening_minor
    for change, row in sorted(changes, key=lambda one: (one[1].booked_at, one[0] < 0, one[1].posting_id)):
        balance_minor += change
        order_id, withdrawal_id = causes.get(row.cause_id, (None, None))
        about = (order_id, withdrawal_id, row.posting_id, lines.get(row.posting_id))
        movements.append(Movement(row.booked_at, row.kind, change, balance_minor, *about))
    return AccountStatement(*key, opening_minor, tuple(movements), balance_minor)


def read_balances_at(
    connection: Connection, shop_id: ShopId, seller_id: SellerId | None, *, at: datetime
) -> dict[AccountKey, int]:
    """Return each account's balance from the postings booked before `at`."""
    values = {"shop": shop_id, "seller": seller_id, "at": at}
    of_accounts = _BALANCES_AT.format(lines=lines_at_sql(of_named_sellers=seller_id is not None))
    rows = [
        row
        for statement in (of_accounts, *((_CASH_AT,) if shop_id == HOUSE else ()))
        for row in connection.execute(text(statement), values)
    ]
    balances: dict[AccountKey, int] = defaultdict(int)
    for row in rows:
        key = _key(shop_id, row.seller_id, row.account, row.currency, row.lies_on)
        if seller_id is None or key[0]:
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


def _find_causes(
    connection: Connection, shop_id: ShopId, cause_ids: set[UUID]
) -> Mapping[UUID, tuple[OrderId | None, str | None]]:
    """Look up the order or withdrawal behind each posting's cause."""
    ids = list(cause_ids)
    causes: dict[UUID, tuple[OrderId | None, str | None]] = {}
    for statement in _CAUSES:
        by_key = f"""SELECT id, found.* FROM unnest(CAST(:ids AS uuid[])) AS id
                     CROSS JOIN LATERAL ({statement} {FENCE}) AS found WHERE found.shop_id = :shop"""
        for id_, _, order_id, withdrawal_id in connection.execute(
            text(by_key), {"shop": shop_id, "ids": ids}
        ):
            causes[id_] = (order_id, withdrawal_id)
    for row in connection.execute(
        text(_REFUND_PARTS), {"shop": shop_id, "ids": [*cause_ids - causes.keys()]}
    ):
        cause_id = refund_part_id(row.refund_key, row.hold_id, row.attempt)
        if cause_id in cause_ids:
            causes[cause_id] = (row.order_id, None)
    return causes


_ORDER: Final = "SELECT shop_id, order_id, NULL FROM payments WHERE payment_id"
# The shop, order and withdrawal of a cause `id`.
_CAUSES: Final = (
    f"{_ORDER} = id",
    "SELECT shop_id, order_id, NULL FROM holds WHERE hold_id = id",
    "SELECT shop_id, NULL, reference FROM payouts WHERE payout_id = id",
    # For a reversed credit, the debit records which payment it had funded.
    f"""{_ORDER} IN (SELECT coalesce(c.payment_id, d.payment_id) FROM bank_credits AS c
                     LEFT JOIN bank_debits AS d USING (credit_id) WHERE credit_id = id)""",
    f"{_ORDER} = (SELECT payment_id FROM bank_debits WHERE debit_id = id)",
    f"{_ORDER} = (SELECT payment_id FROM card_movements WHERE movement_id = id)",
    f"{_ORDER} = (SELECT payment_id FROM card_adjustments WHERE adjustment_id = id)",
    """SELECT c.shop_id, h.order_id, NULL FROM claims AS c LEFT JOIN holds AS h USING (hold_id)
       WHERE claim_id = id""",
)

# A refund part's cause id is derived, and shares only its prefix with the refund's key.
_REFUND_PARTS = f"""
    SELECT r.refund_key, hold_id, r.order_id, tried.attempt
    FROM (SELECT DISTINCT {prefix_of("id")} AS prefix FROM unnest(CAST(:ids AS uuid[])) AS id) AS prefixes
    CROSS JOIN LATERAL (SELECT * FROM refunds WHERE {has_prefix("refund_key")} {FENCE}) AS r
    CROSS JOIN LATERAL (SELECT hold_id FROM refund_parts WHERE refund_key = r.refund_key {FENCE}) AS part
    CROSS JOIN generate_series(0, r.attempt) AS tried(attempt)
    WHERE r.shop_id = :shop
"""
