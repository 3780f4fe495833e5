"""The record of a dispute, and the list of disputes."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from datetime import datetime
from typing import Final
from uuid import UUID

from sqlalchemy import Connection, text

from accounting.facts import left_of_hold_sql
from infra.postgres.arrays import uuid_array
from infra.postgres.lookups import FENCE, filter_sql
from ledger.ids import OrderId, SellerId, ShopId
from ledger.states import DisputeState
from workers.query.listing.filters import by_ids_sql, in_any_shop_sql
from workers.query.listing.lists import Filter, Index, ListFilter, Listing

DISPUTE_STATES: Final = (*DisputeState, "overdue")
_IS_OVERDUE: Final = "(d.state = 'open' AND d.opened_at < now() - make_interval(secs => :overdue_seconds))"
_DISPUTED: Final = "FROM dispute_holds JOIN holds AS h USING (hold_id) WHERE dispute_key = d.dispute_key"


def awaits_sellers_sql(dispute: str) -> str:
    """A freeze has its case's line, and waits for the shop to name the sellers."""
    return f"({dispute}.state = 'open' AND {dispute}.awaits_sellers IS TRUE)"


def has_deduction_sql(dispute: str) -> str:
    """A freeze awaits a line although its order has a booked refund or chargeback."""
    return f"""({dispute}.state = 'open' AND {dispute}.awaits_line_since IS NOT NULL
        AND {dispute}.awaits_sellers IS NOT TRUE AND EXISTS (
        SELECT FROM payments AS paid JOIN settlement_lines AS line
            ON (line.provider, line.order_reference) = (paid.provider, paid.provider_reference)
        WHERE (paid.shop_id, paid.order_id) = ({dispute}.shop_id, {dispute}.order_id)
          AND {filter_sql("line.state = 'applied' AND line.kind IN ('refund', 'chargeback')")} {FENCE}))"""


_RECORDS: Final = text(f"""
    SELECT d.dispute_key, d.opened_at, d.shop_id, d.dispute_id, d.order_id, d.state, d.complaint, d.reason,
           d.resolved_at, {_IS_OVERDUE} IS TRUE AS is_overdue, d.case_id,
           CASE WHEN d.state = 'open' THEN d.awaits_line_since END AS awaits_line_since,
           {has_deduction_sql("d")} AS has_deduction, {awaits_sellers_sql("d")} AS awaits_sellers,
           ARRAY(SELECT h.seller_id {_DISPUTED} ORDER BY 1) AS seller_ids,
           (SELECT coalesce(jsonb_object_agg(h.seller_id, {left_of_hold_sql("h")}), '{{}}') {_DISPUTED}
            AND h.state = 'frozen' AND d.state = 'open' AND {left_of_hold_sql("h")} > 0) AS frozen,
           (SELECT currency FROM payments WHERE (shop_id, order_id) = (d.shop_id, d.order_id))
    FROM {by_ids_sql("disputes", "d", "dispute_key")}
""")
_INDEX: Final = Index("disputes", "opened_at", "dispute_key")


@dataclass(frozen=True, slots=True)
class Dispute:
    """
    `frozen` is what it still freezes, in minor units by seller. An unknown order has no currency.

    One with a `case_id` is no buyer's complaint: Holdfast has opened it to freeze that card case's money.
    """

    dispute_key: UUID
    opened_at: datetime
    shop_id: ShopId
    dispute_id: str
    order_id: OrderId
    state: str
    complaint: str
    reason: str | None
    resolved_at: datetime | None
    is_overdue: bool
    case_id: str | None
    awaits_line_since: datetime | None
    # It awaits a line although the order has a booked refund or chargeback.
    has_deduction: bool
    awaits_sellers: bool
    seller_ids: Sequence[SellerId]
    frozen: Mapping[SellerId, int]
    currency: str | None

    @property
    def shown(self) -> str:
        return "overdue" if self.is_overdue else self.state

    @property
    def frozen_minor(self) -> int:
        return sum(self.frozen.values())


def lacks_line_sql(dispute: str) -> str:
    """The freeze of a lost or refunded card case has waited 14 days for its line or its sellers."""
    since = f"{dispute}.awaits_line_since"
    return f"({dispute}.state = 'open' AND {since} < statement_timestamp() - interval '14 days')"


def _load(connection: Connection, ids: Sequence[UUID], only: ListFilter) -> list[Dispute]:
    values = {"ids": uuid_array(ids), "overdue_seconds": only.overdue_seconds}
    return [Dispute(**row) for row in connection.execute(_RECORDS, values).mappings()]


def _filter(_connection: Connection, only: ListFilter, fence: str) -> Filter[Dispute]:
    """The filter `open` includes overdue disputes."""
    by_index = "" if fence else f"AND {in_any_shop_sql('h')}"
    conditions = only.given(
        order="d.order_id = :order",
        seller=f"EXISTS (SELECT {_DISPUTED} {by_index} AND h.seller_id = :seller {fence})",
        state="d.state = :state",
        shown=_IS_OVERDUE if only.shown == "overdue" else f"{in_any_shop_sql('d')} AND d.state = :shown",
    )
    return Filter(conditions, _INDEX.by_state(state for state in DisputeState if only.state in {None, state}))


DISPUTES: Final = Listing(_INDEX, "d", _filter, _load)
