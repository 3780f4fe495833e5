"""SQL of payments that nobody has held. No index names them, so the sweep reads on from marks."""

from uuid import UUID

from sqlalchemy import Connection, text

from infra.postgres.sweep_marks import set_mark

# Far longer than any of our transactions may take.
_COMMIT_MARGIN_SECONDS = 300
# Seconds of reading: a statement that ran out of time would do so in every round from then on.
_PAYMENTS_A_ROUND = 500_000


def find_unheld_payments(connection: Connection, *, grace_seconds: float, limit: int) -> list[UUID]:
    """
    Return received payments without holds that are older than the grace, oldest first.

    A payment's time is taken when its transaction begins, and it may become visible minutes later. So each is
    looked at twice, behind a mark each: when its grace is over, and for good when those minutes are. In
    between it is looked at again only while there are few.
    """
    late = _find_unheld(connection, "payments", grace_seconds + _COMMIT_MARGIN_SECONDS, limit, read_again=0)
    recent = _find_unheld(connection, "recent_payments", grace_seconds, limit, read_again=limit)
    return list(dict.fromkeys(late + recent))[:limit]


def _find_unheld(
    connection: Connection, mark: str, age_seconds: float, limit: int, *, read_again: int
) -> list[UUID]:
    """Look at payments from a mark to an age; where they are `read_again` or more, move it past the held."""
    since, until = connection.execute(
        text("""
            SELECT coalesce(max(settled_until), 'epoch'), statement_timestamp() - make_interval(secs => :age)
            FROM sweep_marks WHERE what IN ('payments', :mark)
        """),
        {"mark": mark, "age": age_seconds},
    ).one()
    # Behind an outage it takes several rounds. A batch has one time, and is looked at as a whole.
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
    # The first look goes on past a payment that can't be held: it would hide all behind this portion.
    goes_past = read_again > 0 and edge is not None and len(ids) < limit
    # A mark that lies ahead is of a clock that has been set back.
    if edge or found.payments >= read_again or since > until:
        set_mark(connection, mark, until if goes_past else found.oldest or until)
    return ids[:limit]
