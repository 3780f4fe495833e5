"""What the buyer's page reads: shops' public keys, and the records of one order that the API reports too."""

from collections import defaultdict
from collections.abc import Collection, Sequence
from dataclasses import dataclass
from datetime import datetime

from sqlalchemy import Connection, select, text

from holdfast.gateway.buyer_links import SCOPE
from holdfast.sellers.store import read_clock
from infra.postgres.arrays import text_array
from infra.postgres.tables import refunds
from ledger.ids import OrderId, ShopId
from ledger.states import RefundState
from schemas.answers import PaymentInstructions
from workers.query.listing.lists import ListFilter
from workers.query.records.order_details import (
    Deducted,
    UnappliedPayment,
    find_unapplied_payments,
    read_deducted,
)
from workers.query.records.refunds import REFUNDS, Refund
from workers.query.records.status import OrderStatus, find_order_statuses
from workers.query.service.payment_instructions import Due, find_payment_instructions, read_due
from workers.shops.page_store import find_page_name


@dataclass(frozen=True, slots=True, kw_only=True)
class OrderRecords:
    """An order's records at the time `now`. They have more than a buyer may see."""

    now: datetime
    shop_name: str
    status: OrderStatus
    # Both are None unless the order awaits a transfer.
    due: Due | None
    instructions: PaymentInstructions | None
    refunds: Sequence[Refund]
    # What the settled refunds did not send, because the buyer had paid that much less.
    netted_minor: int
    deducted: Deducted
    unapplied_payments: Sequence[UnappliedPayment]


def find_link_keys(connection: Connection, shop_ids: Collection[str]) -> dict[str, list[bytes]]:
    """
    Return the public keys that verify these shops' links, also expired ones.

    A key that was registered again after its expiry has two rows. Revoking the second ends the first too.
    """
    rows = connection.execute(
        text("""
            SELECT sender_id, public_key FROM sender_keys AS k
            WHERE sender_kind = 'shop' AND sender_id = ANY(CAST(:shops AS text[])) AND scheme = 'v1a'
              AND :scope = ANY(scopes) AND revoked_at IS NULL AND not_before <= clock_timestamp()
              AND (not_after IS NULL OR clock_timestamp() < not_after OR NOT EXISTS (
                  SELECT FROM sender_keys AS same
                  WHERE (same.sender_kind, same.sender_id) = (k.sender_kind, k.sender_id)
                    AND same.public_key = k.public_key AND same.revoked_at IS NOT NULL))
        """),
        {"shops": text_array(list(shop_ids)), "scope": SCOPE},
    )
    keys: dict[str, list[bytes]] = defaultdict(list)
    for row in rows:
        keys[row.sender_id].append(bytes(row.public_key))
    return keys


def find_order_records(connection: Connection, shop_id: ShopId, order_id: OrderId) -> OrderRecords | None:
    """Return None if the shop has no such order."""
    key = (shop_id, order_id)
    status = find_order_statuses(connection, [key]).get(key)
    if status is None:
        return None
    awaits_transfer = status.is_payable and status.provider is None
    of_order = select(*refunds.c["refund_key", "state", "borne_minor"]).filter_by(
        shop_id=shop_id, order_id=order_id
    )
    refund_rows = connection.execute(of_order).all() if status.refund_states else []
    return OrderRecords(
        shop_name=find_page_name(connection, shop_id) or shop_id,
        status=status,
        due=read_due(connection, status.payment_id) if awaits_transfer else None,
        instructions=find_payment_instructions(connection, [key]).get(key) if awaits_transfer else None,
        refunds=REFUNDS.find(connection, [row.refund_key for row in refund_rows], ListFilter()),
        netted_minor=sum(row.borne_minor for row in refund_rows if row.state == RefundState.SETTLED),
        deducted=read_deducted(connection, status.payment_id),
        unapplied_payments=find_unapplied_payments(connection, status.payment_id),
        # Last, so that a deadline which passed during these queries counts as passed.
        now=read_clock(connection),
    )
