"""SQL for payments without holds. No index covers them, so the overdue scan resumes from watermarks."""

from uuid import UUID

from sqlalchemy import Connection, text

from infra.postgres.sweep_marks import set_mark

# Far longer than any of our transactions may take.
_COMMIT_MARGIN_SECONDS = 300
# A few seconds of reading. Without a bound, a query that timed out would time out in every later round.
_PAYMENTS_A_ROUND = 500_000


def find_unheld_payments(connection: Connection, *, grace_seconds: float, limit: int) -> list[UUID]:
    """
    Return received payments without holds that are older than the grace, oldest first.

    A payment is timestamped when its transaction begins and may become visible minutes later. So each payment
    is checked twice, with one watermark per pass: after the grace period, and finally after the commit
    margin. In between, payments are rechecked only while there are few.
    """
    late = _find_unheld(connection, "payments", grace_seconds + _COMMIT_MARGIN_SECONDS, limit, read_again=0)
    recent = _find_unheld(connection, "recent_payments", grace_seconds, limit, read_again=limit)
    return list(dict.fromkeys(late + recent))[:limit]


def _find_unheld(
    connection: Connection, mark: str, age_seconds: float, limit: int, *, read_again: int
) -> list[UUID]:
    """Scan from a watermark up to an age; with `read_again` or more rows, advance it past held payments."""
    since, until = connection.execute(
        text("""
            SELECT coalesce(max(settled_until), 'epoch'), statement_timestamp() - make_interval(secs => :age)
            FROM sweep_marks WHERE what IN ('payments', :mark)
        """),
        {"mark": mark, "age": age_seconds},
    ).one()
    # Catching up after an outage takes several rounds. A batch shares one timestamp and is scanned whole.
    edge = connection.scalar(
        text("""
            SELECT received_at FROM payments WHERE received_at > :since AND received_at < :until
            ORDER BY received_at OFFSET :most LIMIT 1
        """),
        {"since": since, "until": until, "most": _PAYMENTS_A_ROUND},
    )
    until = edge or until
    found = connection.execute(
        text("""
            SELECT count(*) AS payments, min(received_at) FILTER (WHERE is_held IS NULL) AS oldest,
                   array_agg(payment_id ORDER BY received_at) FILTER (WHERE is_held IS NULL) AS ids
            FROM payments AS p
            -- By key, row by row, whatever the statistics of a growing table say.
            LEFT JOIN LATERAL (SELECT true AS is_held FROM holds WHERE payment_id = p.payment_id LIMIT 1) AS h
                ON true
            WHERE state = 'received' AND received_at >= :since AND received_at < :until
        """),
        {"since": since, "until": until},
    ).one()
    ids = list(found.ids or ())
    # The first pass skips a payment that cannot be held; otherwise it would hide all later portions.
    goes_past = read_again > 0 and edge is not None and len(ids) < limit
    # A watermark in the future means that the clock was set back.
    if edge or found.payments >= read_again or since > until:
        set_mark(connection, mark, until if goes_past else found.oldest or until)
    return ids[:limit]
