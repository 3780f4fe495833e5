"""Sellers' requests for a password reset, and how the shop confirmed their identity."""

from alembic import op

revision = "0111"
down_revision = "0110"

_STATEMENTS = (
    "ALTER TABLE password_resets ADD COLUMN identity_check text",
    """
    CREATE TABLE reset_requests (
        shop_id text NOT NULL,
        event_id text NOT NULL,
        seller_id text NOT NULL,
        requested_at timestamptz NOT NULL,
        ended_at timestamptz,
        is_declined boolean NOT NULL DEFAULT false,
        CONSTRAINT reset_requests_pkey PRIMARY KEY (shop_id, event_id)
    )
    """,
    "CREATE INDEX reset_requests_of_seller_idx ON reset_requests (shop_id, seller_id, requested_at)",
    "CREATE INDEX reset_requests_recent_idx ON reset_requests (requested_at)",
)


def upgrade() -> None:
    for statement in _STATEMENTS:
        op.execute(statement)
