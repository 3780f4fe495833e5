"""The days for which the connector's profile expects statements, so that `reconcile` expects the same."""

from alembic import op

revision = "0114"
down_revision = "0112"

_TABLE = """
CREATE TABLE connector.calendars (
    bank_id text PRIMARY KEY,
    -- Null for the TARGET calendar.
    holidays date[],
    every_business_day boolean NOT NULL
)
"""


def upgrade() -> None:
    op.execute(_TABLE)
