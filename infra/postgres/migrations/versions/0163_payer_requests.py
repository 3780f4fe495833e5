"""Operators' requests for the name of a credit's payer, which only the connector can decrypt."""

from alembic import op

revision = "0163"
down_revision = "0162"

_REQUESTS = """
CREATE TABLE connector.payer_requests (
    -- The requester's one-time public key, to which the answer is encrypted.
    reply_key text PRIMARY KEY,
    statement_line text NOT NULL,
    asked_at timestamptz NOT NULL,
    answer jsonb
)
"""


def upgrade() -> None:
    op.execute(_REQUESTS)
