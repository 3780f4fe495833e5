"""What each statement or page showed, so that the connector can count entries across overlapping files."""

from alembic import op

revision = "0079"
down_revision = "0078"

_TABLE = """
CREATE TABLE connector.extracts (
    file text NOT NULL,
    -- The statement's or page's position in its file.
    position integer NOT NULL,
    seq bigint GENERATED ALWAYS AS IDENTITY,
    account text NOT NULL,
    -- The header as the bank sent it.
    statement_id text NOT NULL,
    sequence bigint,
    page integer NOT NULL,
    is_first_page boolean,
    is_last_page boolean,
    first_day date NOT NULL,
    last_day date NOT NULL,
    opening_minor bigint,
    closing_minor bigint,
    -- The days of its entries that have no bank id.
    days date[] NOT NULL,
    -- Each entry's content hash (empty if it has a bank id) and signed amount, in the bank's order.
    entries json NOT NULL,
    -- The index and line id of each entry without a bank id that was booked from here.
    lines json NOT NULL,
    -- False if an earlier release read the file: nothing more is booked from it.
    is_bookable boolean NOT NULL,
    PRIMARY KEY (file, position)
);
CREATE INDEX extracts_account_idx ON connector.extracts (account, last_day);
"""


def upgrade() -> None:
    op.execute(_TABLE)
