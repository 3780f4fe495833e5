"""SQL for `holdfast order list`."""

from collections.abc import Mapping
from typing import Final

from sqlalchemy import Connection, text

from ledger.waiting import OrderState, Why


def _has_hold(condition: str) -> str:
    return f"EXISTS (SELECT FROM holds AS h WHERE h.payment_id = p.payment_id AND ({condition}))"


# Each state by its own index.
_IS_OPEN: Final = _has_hold("h.state = 'held' OR h.state = 'frozen'")
_IS_RELEASED: Final = _has_hold("h.state = 'released'")
# What an order must have to be so far, or to wait for that; `ledger.waiting` judges those that have it.
_NEEDS: Final[Mapping[OrderState | Why, str]] = {
    OrderState.RECEIVED: f"NOT {_has_hold('true')}",
    OrderState.HELD: _IS_OPEN,
    OrderState.PARTLY_RELEASED: f"{_IS_OPEN} AND {_IS_RELEASED}",
    OrderState.RELEASED: _IS_RELEASED,
    OrderState.REFUNDED: _has_hold("h.state = 'refunded'"),
    OrderState.REJECTED: "p.state = 'rejected'",
    Why.NO_CREDIT: "p.funded_at IS NULL",
    Why.OTHER_AMOUNT: "p.funded_at IS NULL",
    Why.CHARGED_BACK: "p.charged_back_at IS NOT NULL",
    Why.DISPUTED: _has_hold("h.state = 'frozen'"),
    Why.EXPOSURE: _has_hold("h.awaits_room AND h.state = 'held'"),
    Why.SELLER_FROZEN: _has_hold(
        "h.seller_id IN (SELECT seller_id FROM seller_freezes WHERE ended_at IS NULL)"
    ),
    Why.PERIOD: _IS_OPEN,
}


def find_order_ids(
    connection: Connection,
    shop_id: str,
    *,
    seller_id: str | None,
    state: OrderState | None,
    why: Why | None,
    after: str,
    limit: int,
) -> list[str]:
    """Return the ids of a shop's orders behind one, and of one seller, that may fit `state` and `why`."""
    conditions = [_NEEDS.get(wanted, "true") for wanted in (state, why) if wanted is not None]
    if seller_id is not None:
        conditions.append(_has_hold("h.seller_id = :seller"))
    return list(
        connection.scalars(
            text(f"""
                SELECT order_id FROM payments AS p
                WHERE shop_id = :shop AND order_id > :after AND {" AND ".join(conditions) or "true"}
                ORDER BY order_id LIMIT :limit
            """),
            {"shop": shop_id, "after": after, "limit": limit, "seller": seller_id},
        )
    )
