"""The relays' check that the HTTP API can be reached."""

from alembic import op

revision = "0152"
down_revision = "0151"

_API_CHECK = """
CREATE TABLE api_check (
    only_one boolean NOT NULL DEFAULT true,
    checked_at timestamptz NOT NULL,
    decided_until timestamptz,
    outage_started_at timestamptz,
    problem text,
    CONSTRAINT api_check_pkey PRIMARY KEY (only_one),
    CONSTRAINT api_check_only_one_check CHECK (only_one)
)
"""


def upgrade() -> None:
    op.execute(_API_CHECK)
