"""Payment providers, their settlements, and the lines that are not booked yet."""

from collections.abc import Collection
from dataclasses import dataclass
from datetime import datetime
from uuid import UUID

from sqlalchemy import Connection, text

from accounting.reconciliation.settlement_store import (
    IS_OPEN_LINE,
    awaits_bank_entry_sql,
    is_complete_sql,
    is_replaced_sql,
    returned_in_sql,
)
from accounting.reconciliation.suspense import is_unmatched_credit_sql
from infra.postgres.arrays import uuid_array
from infra.postgres.lookups import FENCE, lookup_sql
from ledger.ids import ShopId

_OF_SHOP = "(CAST(:shop AS text) IS NULL OR v.shop_id = :shop)"
_OF_SETTLEMENT = "(CAST(:only AS text) IS NULL OR (s.provider, s.settlement_id) = (:provider, :only))"
_IS_WAITING = awaits_bank_entry_sql("s", "v")
_CANDIDATES = f"""ARRAY(
    SELECT c.statement_line FROM bank_credits AS c
    WHERE {is_unmatched_credit_sql("c")} AND c.taken_minor = 0 AND c.part_of IS NULL
      AND (c.bank_id, c.currency, c.amount_minor) = (s.bank_id, s.currency, s.net_minor)
      AND coalesce(c.kind, 'payment') IN ('payment', 'other')
      AND v.shop_id = coalesce((SELECT shop_id FROM credit_owners WHERE credit_id = c.credit_id), v.shop_id)
    ORDER BY abs(extract(epoch FROM c.booked_at - s.received_at)), c.statement_line LIMIT 3)"""
# Why a line `l` of a settlement `s` is in manual review.
_CAUSE = """coalesce((
    SELECT 'order ' || p.order_id || CASE
               WHEN p.currency <> s.currency THEN ' is in ' || p.currency
               WHEN p.cancelled_at IS NOT NULL THEN ' is cancelled'
               WHEN l.kind = 'other' THEN ': converted, or of no known kind'
               ELSE ': the line does not fit it' END
    FROM payments AS p
    WHERE (p.provider, p.provider_reference) = (l.provider, l.order_reference) AND p.state = 'received'
), CASE WHEN l.order_reference IS NULL THEN 'it names no order' ELSE 'no order has this reference' END)"""


@dataclass(frozen=True, slots=True)
class ListedProvider:
    """A payment provider, as `holdfast provider list --json` prints it."""

    provider: str
    shop: ShopId
    format: str
    payer_account: str | None
    statement_text: str | None
    added_at: datetime


def find_providers(connection: Connection, shop_id: ShopId | None) -> list[ListedProvider]:
    query = f"""
        SELECT provider, shop_id AS shop, format, payer_account, statement_text, added_at FROM providers AS v
        WHERE {_OF_SHOP} ORDER BY provider
    """
    rows = connection.execute(text(query), {"shop": shop_id})
    return [ListedProvider(**row._asdict()) for row in rows]


@dataclass(frozen=True, slots=True)
class ListedSettlement:
    """A settlement in minor units, as `holdfast provider settlements --json` prints it."""

    provider: str
    # None if the provider is not registered.
    shop: ShopId | None
    settlement: str
    net: int
    currency: str
    lines: int
    open_lines: int
    state: str
    bank: str
    entry: str | None
    received_at: datetime
    returned_in: str | None
    candidates: list[str]


def find_settlements(
    connection: Connection, shop_id: ShopId | None, *, limit: int, only: tuple[str, str] | None = None
) -> list[ListedSettlement]:
    """
    Return settlements, the latest first, with their state and their number of open lines; minor units.

    `only` is a provider and a settlement's id, which several versions of a report may share. One that
    waits for its bank entry has `candidates`, the nearest credits of its amount in suspense, and
    `returned_in` if another settlement brings its sum back.
    """
    query = f"""
        SELECT s.provider, v.shop_id AS shop, s.settlement_id AS settlement, s.net_minor AS net, s.currency,
               s.line_count AS lines, open_.lines AS open_lines,
               CASE WHEN s.counted_at IS NOT NULL THEN CASE open_.lines WHEN 0 THEN 'booked' ELSE 'open' END
                    WHEN s.booked_at IS NOT NULL THEN 'reversed'
                    WHEN {is_replaced_sql("s", "v")} THEN 'replaced'
                    WHEN v.provider IS NULL THEN 'unknown_provider'
                    WHEN v.format <> s.format THEN 'wrong_format'
                    WHEN s.lines_received < s.line_count THEN 'incomplete'
                    WHEN NOT {is_complete_sql("s")} THEN 'wrong_total'
                    ELSE 'unmatched' END AS state,
               s.bank_id AS bank,
               coalesce((SELECT statement_line FROM bank_credits WHERE credit_id = s.entry_id),
                        (SELECT statement_line FROM bank_debits WHERE debit_id = s.entry_id)) AS entry,
               s.received_at,
               CASE WHEN {_IS_WAITING} THEN {returned_in_sql("s")} END AS returned_in,
               CASE WHEN {_IS_WAITING} THEN {_CANDIDATES} ELSE '{{}}' END AS candidates
        -- Without the fence, one settlement may be searched by walking all of them in order.
        FROM (SELECT * FROM settlements AS s WHERE {_OF_SETTLEMENT} {FENCE if only else ""}) AS s
        LEFT JOIN providers AS v USING (provider)
        CROSS JOIN LATERAL (
            SELECT count(*) AS lines FROM settlement_lines
            WHERE settlement_key = s.settlement_key AND {IS_OPEN_LINE}
        ) AS open_
        WHERE {_OF_SHOP} ORDER BY s.received_at DESC, s.settlement_id LIMIT :limit
    """
    provider, settlement_id = only or (None, None)
    values = {"shop": shop_id, "limit": limit, "provider": provider, "only": settlement_id}
    rows = connection.execute(text(query), values)
    return [ListedSettlement(**row._asdict()) for row in rows]


def find_waiting_for_deductions(connection: Connection, payment_ids: Collection[UUID]) -> set[UUID]:
    """Of these orders that wait for their shop's cover, return those whose own fees are not the cause."""
    if not payment_ids:
        return set()
    query = f"""
        WITH waiting AS ({lookup_sql("payments", "*", {"payment_id": "CAST(:ids AS uuid[])"})}),
        {_deducted("SELECT DISTINCT shop_id, currency FROM waiting")}
        SELECT p.payment_id FROM waiting AS p JOIN deducted USING (shop_id, currency)
        WHERE deducted.fees_minor >= (
            SELECT coalesce(sum(fee_minor) FILTER (WHERE is_fee_open AND state = 'waiting'), 0)
            FROM settlement_lines WHERE (provider, order_reference) = (p.provider, p.provider_reference))
    """
    return set(connection.scalars(text(query), {"ids": uuid_array(payment_ids)}))


def _deducted(shops: str) -> str:
    """Return a CTE of those shops and currencies that have an unbooked deduction, with their `fees`."""
    return f"""deducted AS MATERIALIZED (
        SELECT shop_id, currency, (
                   SELECT greatest(sum(net_minor), 0) FROM balance_lines AS b
                   WHERE (b.shop_id, b.currency, b.account) = (shop.shop_id, shop.currency, 'fees')
               ) AS fees_minor
        FROM ({shops}) AS shop
        WHERE EXISTS (
            SELECT FROM providers AS v JOIN settlements AS s USING (provider)
            CROSS JOIN LATERAL (
                SELECT * FROM settlement_lines
                WHERE settlement_key = s.settlement_key AND {IS_OPEN_LINE} {FENCE}
            ) AS l
            WHERE (v.shop_id, s.currency) = (shop.shop_id, shop.currency) AND s.counted_at IS NOT NULL
              AND l.gross_minor < 0
              AND (l.state = 'review' OR l.state = 'waiting' AND (l.is_for_shop OR l.kind = 'reserve'))
            {FENCE}))"""


@dataclass(frozen=True, slots=True)
class ListedLine:
    """A settlement's open line in minor units, as `holdfast provider lines --json` prints it."""

    provider: str
    shop: ShopId
    settlement: str
    line: str
    kind: str
    reference: str | None
    gross: int
    fee: int
    currency: str
    why: str
    cause: str | None


def find_open_lines(
    connection: Connection,
    shop_id: ShopId | None,
    *,
    limit: int,
    only: tuple[str, str] | None = None,
    line_id: str | None = None,
) -> list[ListedLine]:
    """
    Return the open lines of matched settlements, those in manual review first; minor units.

    `cause` says why a line is in manual review, and is None for the others.
    """
    shops = f"""
        SELECT DISTINCT v.shop_id, currency FROM settlements JOIN providers AS v USING (provider)
        WHERE {_OF_SHOP}
    """
    query = f"""
        WITH {_deducted(shops)}
        SELECT s.provider, v.shop_id AS shop, s.settlement_id AS settlement, l.line_id AS line, l.kind,
               l.order_reference AS reference, l.gross_minor AS gross, l.fee_minor AS fee, s.currency,
               CASE WHEN l.is_suspended THEN 'suspense' WHEN l.state = 'review' THEN 'review'
                    WHEN l.state = 'waiting' AND (l.gross_minor < 0 OR deducted.fees_minor >= l.fee_minor)
                        THEN 'provider_deduction'
                    ELSE 'provider_fee' END AS why,
               CASE WHEN l.state = 'review' THEN {_CAUSE} END AS cause
        FROM settlement_lines AS l JOIN settlements AS s USING (settlement_key)
        JOIN providers AS v ON v.provider = s.provider
        LEFT JOIN deducted ON (deducted.shop_id, deducted.currency) = (v.shop_id, s.currency)
        WHERE {IS_OPEN_LINE} AND s.counted_at IS NOT NULL AND {_OF_SHOP} AND {_OF_SETTLEMENT}
          AND l.line_id = coalesce(:line, l.line_id)
        ORDER BY l.state <> 'review', s.counted_at, l.line_id LIMIT :limit
    """
    provider, settlement_id = only or (None, None)
    values = {"shop": shop_id, "limit": limit, "provider": provider, "only": settlement_id, "line": line_id}
    rows = connection.execute(text(query), values)
    return [ListedLine(**row._asdict()) for row in rows]
