"""Debits that show a payment to have left already: before it was sent, or before it is resent."""

from alembic import op

revision = "0159"
down_revision = "0158"

_STATEMENTS = (
    # The last `seq` of `connector.lines` when operators had the file resent.
    "ALTER TABLE connector.payment_files ADD COLUMN checked_through_seq bigint",
    # Ids of our form in a debit's id fields, which belonged to nothing sent when the incoming `file` was read.
    """
    CREATE TABLE connector.debited_ids (
        debited_id text PRIMARY KEY,
        file text NOT NULL,
        found_at timestamptz NOT NULL DEFAULT clock_timestamp(),
        ended_unsent_file boolean NOT NULL DEFAULT false,
        paused_at timestamptz
    )
    """,
    "CREATE INDEX debited_ids_open_idx ON connector.debited_ids (found_at) WHERE paused_at IS NULL",
    """
    CREATE OR REPLACE FUNCTION pause_for_debit(because text) RETURNS boolean
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path = pg_catalog, public, pg_temp
    AS $$
    BEGIN
        INSERT INTO payout_pauses (shop_id, paused_by, reason)
        VALUES ('*', 'holdfast', because) ON CONFLICT (shop_id) DO NOTHING;
        RETURN FOUND;
    END
    $$
    """,
    "REVOKE EXECUTE ON FUNCTION pause_for_debit FROM PUBLIC",
)


def upgrade() -> None:
    for statement in _STATEMENTS:
        op.execute(statement)
