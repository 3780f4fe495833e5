"""SQL for statements and entries that arrive unusually late, shared by queries and their partial indexes."""

from infra.postgres.days import utc_day_sql

# Even with monthly statements, a line arrives within this many days of its booking.
USUAL_DELAY_DAYS = 40
# The exceptions among lines and among statements, which the cut by the bank's day finds by an index.
RECEIVED_FAR_FROM_BOOKING = (
    f"abs({utc_day_sql('received_at')} - {utc_day_sql('booked_at')}) >= {USUAL_DELAY_DAYS}"
)
CLOSED_LATE = f"(closed_at IS NULL OR {utc_day_sql('closed_at')} - last_day >= {USUAL_DELAY_DAYS})"
