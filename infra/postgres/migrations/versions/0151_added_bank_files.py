"""Bank files that operators add from their online banking."""

from alembic import op

revision = "0151"
down_revision = "0150"

_READING_TERMS = """
CREATE TABLE connector.reading_terms (
    only_one boolean PRIMARY KEY DEFAULT true CHECK (only_one),
    -- The part of the profile that decides how a file is read. There is a row only with `bank.by_hand`.
    settings jsonb NOT NULL,
    -- The X25519 key to which added files are encrypted.
    public_key bytea NOT NULL
)
"""
_ADDED_FILES = """
CREATE TABLE connector.added_files (
    sha256 text PRIMARY KEY,
    seq bigint GENERATED ALWAYS AS IDENTITY,
    -- It becomes a name in the connector's folders.
    file text NOT NULL CHECK (file ~ '^[A-Za-z0-9_-][A-Za-z0-9._-]*$'),
    -- The hash of the reading terms under which the file was approved.
    terms_digest text NOT NULL,
    sealed bytea NOT NULL,
    added_at timestamptz NOT NULL DEFAULT clock_timestamp()
)
"""


def upgrade() -> None:
    op.execute(_READING_TERMS)
    op.execute(_ADDED_FILES)
