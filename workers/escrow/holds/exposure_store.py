"""
Exposure limits: how much a shop has released without a bank credit, and which holds may follow.

Exposure is the amounts and fees of released holds whose payments have no credit, less clawbacks already
recovered. A shop with a limit in any currency has a limit of 0 in all others. See
docs/finance/ledger.md#exposure.

The limit is enforced at release, by summing under a per-shop lock that only shops with a limit take. A
running counter would be a contended row that stays wrong after one mistake, and at withdrawal time the
source order is no longer known.
"""

from collections.abc import Collection, Iterable
from itertools import groupby
from typing import Final
from uuid import UUID

from sqlalchemy import Connection, text

from accounting.facts import awaits_delivery_sql, is_awaited_sql, is_unfunded_sql, left_of_hold_sql
from accounting.reconciliation.reversal_store import awaits_debit_sql
from infra.postgres.advisory_locks import lock_names
from infra.postgres.arrays import uuid_array
from infra.postgres.lookups import FENCE
from ledger.ids import ShopId
from ledger.release_conditions import Waiting, find_fitting
from workers.business_keys import ShopCurrency
from workers.escrow.interruptions.store import due_at_sql

# The part of a clawback that was not taken at once counts as recovered as far as the seller no longer owes
# it.
_EXPOSED: Final = f"""
    SELECT shop_id, currency, sum(released - here - greatest(0, untaken - owed)) AS exposed_minor
    FROM (
        SELECT h.shop_id, h.currency, h.seller_id, sum({left_of_hold_sql("h")}) AS released,
               coalesce(sum(claimed.here), 0) AS here, coalesce(sum(claimed.untaken), 0) AS untaken,
               coalesce(max(r.owed_minor), 0) AS owed
        FROM holds AS h
        JOIN payments AS p ON p.payment_id = h.payment_id AND {is_unfunded_sql("p")}
        LEFT JOIN LATERAL (
            SELECT sum(c.taken_minor + c.fee_minor) AS here, sum(c.amount_minor - c.taken_minor) AS untaken
            FROM claims AS c WHERE c.hold_id = h.hold_id AND c.returned_at IS NULL
        ) AS claimed ON true
        LEFT JOIN receivables AS r ON (r.shop_id, r.seller_id, r.currency)
                                    = (h.shop_id, h.seller_id, h.currency)
        WHERE h.is_unbacked AND h.shop_id = ANY(CAST(:shops AS text[]))
        GROUP BY h.shop_id, h.currency, h.seller_id
    ) AS of_sellers
    GROUP BY shop_id, currency
"""

# These shops' due holds that have neither a credit nor a chargeback, in release order. Includes holds that
# have just become due and whose timers have not fired yet.
_QUEUE: Final = f"""
    SELECT h.hold_id, h.shop_id, h.currency, {left_of_hold_sql("h")} AS amount_minor
    FROM (
        SELECT hold_id FROM holds
        WHERE awaits_room AND state = 'held' AND shop_id = ANY(CAST(:shops AS text[]))
        UNION
        SELECT hold_id FROM holds
        WHERE state = 'held' AND shop_id = ANY(CAST(:shops AS text[]))
          AND release_at BETWEEN statement_timestamp() - interval '10 minutes' AND statement_timestamp()
        UNION
        SELECT unnest(CAST(:asked AS uuid[]))
    ) AS due
    JOIN holds AS h ON h.hold_id = due.hold_id AND h.state = 'held' AND NOT {awaits_delivery_sql("h")}
    JOIN payments AS p ON p.payment_id = h.payment_id AND {is_unfunded_sql("p")} AND p.charged_back_at IS NULL
        AND NOT {awaits_debit_sql("p")}
    ORDER BY h.shop_id, h.currency, h.release_at, h.hold_id
"""


def find_over_limit(connection: Connection, holds: Collection[tuple[UUID, ShopCurrency]]) -> set[UUID]:
    """
    Return which of these due, unfunded holds must wait to keep their shops within their exposure limits.

    Shops with a limit are locked in key order until the transaction ends, so no other transaction adds to
    their exposure. Shops without a limit cost only a lookup.
    """
    asked = {shop_id for _, (shop_id, _) in holds}
    bounded = _find_bounds(connection, asked).keys()
    if not bounded:
        return set()
    lock_names(connection, "exposure", set(bounded))
    # Read after taking the lock, to see the previous holder's releases.
    fitting = _find_fitting(connection, asked, [hold_id for hold_id, _ in holds])
    return {hold_id for hold_id, (shop_id, _) in holds if shop_id in bounded and hold_id not in fitting}


def find_fitting_again(connection: Connection) -> list[UUID]:
    """Return waiting holds that now fit the exposure limit: a credit arrived, or the limit was raised."""
    shops = set(
        connection.execute(
            text("SELECT DISTINCT shop_id FROM holds WHERE awaits_room AND state = 'held'")
        ).scalars()
    )
    if not shops:
        return []
    fitting = _find_fitting(connection, shops, ())
    waiting = connection.execute(
        text(f"""
            SELECT hold_id, shop_id FROM holds
            WHERE awaits_room AND state = 'held' AND {due_at_sql("holds")} <= statement_timestamp()
        """)
    )
    bounded = _find_bounds(connection, shops)
    return sorted(row.hold_id for row in waiting if row.hold_id in fitting or row.shop_id not in bounded)


def find_exposed(connection: Connection, shops: Iterable[str]) -> dict[ShopCurrency, int]:
    """Return each shop's exposure in minor units; shops without unfunded releases are omitted."""
    return {
        (row.shop_id, row.currency): int(row.exposed_minor)
        for row in connection.execute(text(_EXPOSED), {"shops": sorted(set(shops))})
    }


def count_released_without_credit(connection: Connection, *, older_than_seconds: float, limit: int) -> int:
    """
    Count the holds released over `older_than_seconds` ago that still lack a credit, up to `limit`.

    Those that operators have dealt with, by a clawback or by cancelling the order, are left out.
    """
    return int(
        connection.execute(
            text(f"""
                SELECT count(*) FROM (
                    -- From the orders, because a charged-back hold stays `is_unbacked` for ever.
                    SELECT FROM payments AS p
                    CROSS JOIN LATERAL (SELECT * FROM holds WHERE payment_id = p.payment_id {FENCE}) AS h
                    WHERE {is_awaited_sql("p")} AND h.is_unbacked
                      AND p.received_at < statement_timestamp() - make_interval(secs => :age)
                      AND h.released_at < statement_timestamp() - make_interval(secs => :age)
                      AND NOT EXISTS (
                          SELECT FROM claims AS c
                          WHERE (c.shop_id, c.order_id, c.seller_id) = (h.shop_id, h.order_id, h.seller_id)
                            AND c.cause = 'operator' AND c.returned_at IS NULL {FENCE})
                    LIMIT :limit
                ) AS old
            """),
            {"age": older_than_seconds, "limit": limit},
        ).scalar_one()
    )


def _find_bounds(connection: Connection, shops: Collection[str]) -> dict[ShopId, dict[str, int]]:
    """Return exposure limits in minor units, by shop and currency; shops without a limit are omitted."""
    bounds: dict[ShopId, dict[str, int]] = {}
    for row in connection.execute(
        text("""
            SELECT shop_id, currency, bound_minor FROM exposure_bounds
            WHERE shop_id = ANY(CAST(:shops AS text[]))
        """),
        {"shops": sorted(shops)},
    ):
        bounds.setdefault(row.shop_id, {})[row.currency] = row.bound_minor
    return bounds


def _find_fitting(connection: Connection, shops: Collection[str], asked: Collection[UUID]) -> set[UUID]:
    bounds = _find_bounds(connection, shops)
    exposed = find_exposed(connection, shops)
    queue = connection.execute(text(_QUEUE), {"shops": sorted(shops), "asked": uuid_array(asked)})
    fitting: set[UUID] = set()
    for (shop_id, currency), rows in groupby(queue, key=lambda row: (row.shop_id, row.currency)):
        if shop_id in bounds:
            room_minor = bounds[shop_id].get(currency, 0) - exposed.get((shop_id, currency), 0)
            waiting = (Waiting(row.hold_id, row.amount_minor) for row in rows)
            fitting |= find_fitting(waiting, room_minor=room_minor)
    return fitting
