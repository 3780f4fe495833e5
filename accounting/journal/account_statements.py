"""
Account statements: opening balance, movements and closing balance.

Read from the postings by booking time in one snapshot, so opening plus movements equals closing, and one
period's closing balance is the next one's opening balance.
"""

from collections import defaultdict
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from datetime import datetime, timedelta
from typing import Any, Final
from uuid import UUID

from sqlalchemy import Connection, Row, text

from accounting.journal.balances import LINES_AT
from ledger.accounts import ASSET_KINDS, HOUSE, NO_SELLER, SELLER_KINDS, AccountKind
from ledger.ids import OrderId, SellerId, ShopId, refund_attempt_id, refund_part_id

# SQL statements time out after half a minute each, and a commit may wait for a standby.
_LONGEST_TRANSACTION: Final = timedelta(minutes=5)

# The bank's confirmation may arrive before or after its statement line.
_CONFIRMATION_SKEW: Final = timedelta(days=31)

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
    changes: dict[AccountKey, list[tuple[int, Row[Any]]]] = defaultdict(list)
    rows = connection.execute(
        text("""
            SELECT posting_id, kind, cause_id, seller_id, currency, debit, credit, amount_minor, booked_at,
                   coalesce(account, '') AS lies_on
            FROM postings
            WHERE shop_id = :shop AND booked_at >= :start AND booked_at < :end
              AND (CAST(:seller AS text) IS NULL OR seller_id = :seller)
        """),
        {"shop": shop_id, "seller": seller_id, "start": start, "end": end},
    ).all()
    causes, instructions = _find_causes(connection, shop_id, {row.cause_id for row in rows}, since=start)
    lines = _find_lines(connection, rows, instructions, start)
    for row in rows:
        for account, sign in ((row.debit, -1), (row.credit, 1)):
            key = _key(shop_id, row.seller_id, account, row.currency, row.lies_on)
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
    changes: Sequence[tuple[int, Row[Any]]],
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
    rows = [
        row
        for statement in (_BALANCES_AT, *((_CASH_AT,) if shop_id == HOUSE else ()))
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
    SELECT seller_id, account, currency, '' AS lies_on, sum(net_minor) AS net FROM {LINES_AT}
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
    connection: Connection, shop_id: ShopId, cause_ids: set[UUID], *, since: datetime
) -> tuple[Mapping[UUID, tuple[OrderId | None, str | None]], Mapping[UUID, str]]:
    """Look up the order or withdrawal behind each posting's cause, and the bank's id for the instruction."""
    ids = list(cause_ids)
    causes: dict[UUID, tuple[OrderId | None, str | None]] = {}
    for statement in _CAUSES:
        for row in connection.execute(text(statement), {"shop": shop_id, "ids": ids}):
            causes[row.cause_id] = (row.order_id, row.withdrawal_id)
    instructions = {
        row.payout_id: row.end_to_end_id for row in connection.execute(text(_TRANSFERS), {"ids": ids})
    }
    touched = {"shop": shop_id, "since": since - _LONGEST_TRANSACTION}
    for row in connection.execute(text(_REFUND_PARTS), touched):
        # A refund part's cause id is derived, so the database cannot look up the part by it.
        cause_id = refund_part_id(row.refund_key, row.hold_id, row.attempt)
        if cause_id in cause_ids:
            causes[cause_id] = (row.order_id, None)
            instructions[cause_id] = refund_attempt_id(row.refund_key, row.attempt)
    return causes, instructions


def _find_lines(
    connection: Connection, rows: Sequence[Row[Any]], instructions: Mapping[UUID, str], start: datetime
) -> dict[UUID, str]:
    """Look up the statement line that caused or confirms each cash posting."""
    told = connection.execute(
        text(_LINES),
        {
            "ids": list({row.cause_id for row in rows}),
            "instructions": list(instructions.values()),
            "since": start - _CONFIRMATION_SKEW,
        },
    ).all()
    own = {row.line_id: row.line for row in told}
    proofs = {(row.end_to_end_id, row.came): row.line for row in told if row.proves}
    lines = {}
    for row in rows:
        came = row.debit == AccountKind.BANK_CASH
        if came or row.credit == AccountKind.BANK_CASH:
            line = own.get(row.cause_id) or proofs.get((instructions.get(row.cause_id), came))
            if line is not None:
                lines[row.posting_id] = line
    return lines


_CAUSES: Sequence[str] = (
    """
    SELECT payment_id AS cause_id, order_id, NULL AS withdrawal_id FROM payments
    WHERE shop_id = :shop AND payment_id = ANY(CAST(:ids AS uuid[]))
    """,
    """
    SELECT hold_id AS cause_id, order_id, NULL AS withdrawal_id FROM holds
    WHERE shop_id = :shop AND hold_id = ANY(CAST(:ids AS uuid[]))
    """,
    """
    SELECT payout_id AS cause_id, NULL AS order_id, reference AS withdrawal_id FROM payouts
    WHERE shop_id = :shop AND payout_id = ANY(CAST(:ids AS uuid[]))
    """,
    """
    -- For a reversed credit, the debit records which payment it had funded.
    SELECT c.credit_id AS cause_id, p.order_id, NULL AS withdrawal_id
    FROM bank_credits AS c
    LEFT JOIN bank_debits AS d ON d.credit_id = c.credit_id
    JOIN payments AS p ON p.payment_id = coalesce(c.payment_id, d.payment_id) AND p.shop_id = :shop
    WHERE c.credit_id = ANY(CAST(:ids AS uuid[]))
    """,
    """
    SELECT d.debit_id AS cause_id, p.order_id, NULL AS withdrawal_id
    FROM bank_debits AS d JOIN payments AS p ON p.payment_id = d.payment_id AND p.shop_id = :shop
    WHERE d.debit_id = ANY(CAST(:ids AS uuid[]))
    """,
    """
    SELECT m.movement_id AS cause_id, p.order_id, NULL AS withdrawal_id
    FROM card_movements AS m JOIN payments AS p ON p.payment_id = m.payment_id AND p.shop_id = :shop
    WHERE m.movement_id = ANY(CAST(:ids AS uuid[]))
    """,
    """
    SELECT a.adjustment_id AS cause_id, p.order_id, NULL AS withdrawal_id
    FROM card_adjustments AS a JOIN payments AS p ON p.payment_id = a.payment_id AND p.shop_id = :shop
    WHERE a.adjustment_id = ANY(CAST(:ids AS uuid[]))
    """,
    """
    SELECT c.claim_id AS cause_id, h.order_id, NULL AS withdrawal_id
    FROM claims AS c LEFT JOIN holds AS h ON h.hold_id = c.hold_id
    WHERE c.shop_id = :shop AND c.claim_id = ANY(CAST(:ids AS uuid[]))
    """,
)

_TRANSFERS = "SELECT payout_id, end_to_end_id FROM transfers WHERE payout_id = ANY(CAST(:ids AS uuid[]))"
_LINES = """
    SELECT * FROM (
        SELECT credit_id AS line_id, bank_id || '/' || statement_line AS line, true AS came, end_to_end_id,
               booked_as IN ('transfer', 'transfer_return') AS proves, booked_as, booked_at
        FROM bank_credits
        UNION ALL
        SELECT debit_id, bank_id || '/' || statement_line, false, end_to_end_id,
               booked_as IN ('transfer', 'transfer_return'), booked_as, booked_at
        FROM bank_debits
    ) AS told
    WHERE line_id = ANY(CAST(:ids AS uuid[]))
       OR (booked_as IN ('transfer', 'transfer_return') AND booked_at >= :since
           AND end_to_end_id = ANY(CAST(:instructions AS text[])))
"""
_REFUND_PARTS = """
    SELECT p.refund_key, p.hold_id, r.order_id, attempt.attempt FROM refund_parts AS p
    JOIN refunds AS r ON r.refund_key = p.refund_key
    CROSS JOIN generate_series(0, r.attempt) AS attempt(attempt)
    -- Every posting for a refund also updates its touched_at.
    WHERE r.shop_id = :shop AND r.touched_at >= :since
"""
