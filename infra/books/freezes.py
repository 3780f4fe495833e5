"""Whether a seller is frozen: money comes in, and nothing leaves to that seller."""


def is_frozen_sql(shop: str, seller: str) -> str:
    """SQL for whether a freeze stands, of two SQL expressions."""
    return (
        "EXISTS (SELECT FROM seller_freezes AS standing"
        f" WHERE (standing.shop_id, standing.seller_id) = ({shop}, {seller}) AND standing.ended_at IS NULL)"
    )


# For a withdrawal `w`: it waits only for a freeze to end, regardless of the reason given to its shop.
AWAITS_UNFREEZING = "(w.state = 'pending' AND w.pending_reason <> 'cooling_off' AND w.over_limit IS NULL)"
