"""
SQL for the wait that operators' proposals to refund impose on a hold. Arguments are the alias of a hold.

Support proposes a refund of 20.00 on the last day of an order of 100.00, and finance approves it next
morning. The seller's share waits until then, and its other 80.00 are released at once. If the proposal fails,
is rejected or expires, the 100.00 wait one more protection day, in which support can propose again.
"""


def _of_hold_sql(hold: str) -> str:
    """The hold's proposals `r`, except those that ended while the clock was far ahead."""
    return f"""refund_proposals AS r
        WHERE (r.shop_id, r.order_id) = ({hold}.shop_id, {hold}.order_id) AND r.sellers ? {hold}.seller_id
          AND (r.is_undecided OR r.ends_at < statement_timestamp() + interval '1 day')"""


def proposal_wait_sql(hold: str) -> str:
    """
    SQL for the time until which proposals delay a hold; null if it has none.

    An open proposal counts as if it failed now. So the hold's timer fires in time for any rejection, and
    only an execution needs to set another.
    """
    next_day = f"least(r.ends_at, statement_timestamp()) + make_interval(secs => {hold}.day_seconds)"
    return f"""(
        SELECT max(CASE WHEN r.is_executed THEN r.ends_at ELSE {next_day} END)
        FROM {_of_hold_sql(hold)})"""


def open_proposal_sql(hold: str) -> str:
    """SQL for the id of the hold's oldest open proposal; null if it has none."""
    return f"""(
        SELECT min(r.proposal_id) FROM {_of_hold_sql(hold)}
          AND r.is_undecided AND r.ends_at > statement_timestamp())"""
