"""Uploads that the connector reads in a dry run, for their approver."""

from alembic import op

revision = "0161"
down_revision = "0160"

_PREVIEWS = """
CREATE TABLE connector.previews (
    preview_id bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY,
    -- Names the operator's request or approval that waits for the answer.
    request_key text NOT NULL,
    name text NOT NULL,
    -- The upload, encrypted to the connector; null once it is answered.
    sealed bytea,
    -- Days that had not ended by then are refused; null outside production.
    added_at timestamptz,
    -- If set, the answer has the entries, encrypted to this key.
    reply_key text,
    asked_at timestamptz NOT NULL,
    answered_at timestamptz,
    answer bytea
)
"""


def upgrade() -> None:
    op.execute(_PREVIEWS)
    op.execute("ALTER TABLE connector.received_files VALIDATE CONSTRAINT received_files_state_check")
