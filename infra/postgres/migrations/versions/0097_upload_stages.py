"""Payment files' upload stages, operators' decisions on them, and the connector's view of data loss."""

from alembic import op

revision = "0097"
down_revision = "0095"

_STATEMENTS = (
    # A copy of the record in the folder `kept`, for operators and to exclude a second connector.
    """
    ALTER TABLE connector.payment_files
        ADD COLUMN upload_stage text,
        ADD COLUMN upload_step integer NOT NULL DEFAULT 0,
        ADD COLUMN upload_problem text,
        ADD COLUMN upload_changed_at timestamptz,
        ADD COLUMN may_resend boolean NOT NULL DEFAULT false,
        ADD COLUMN resolution text
    """,
    # Has a row while the database may lack data, in the two cases in which `stopped_payouts` has one.
    """
    CREATE VIEW open_data_losses AS
    SELECT 'unresolved'::text AS state WHERE EXISTS (SELECT FROM forgotten WHERE state <> 'ended')
    UNION ALL
    SELECT 'unchecked'
    WHERE EXISTS (SELECT FROM high_water_marks WHERE forgotten_id IS NULL)
      AND NOT EXISTS (SELECT FROM high_water_marks
                      WHERE forgotten_id IS NULL AND server_started_at = pg_postmaster_start_time()
                        AND database_oid = (SELECT CAST(oid AS bigint) FROM pg_database
                                            WHERE datname = current_database()))
    """,
)


def upgrade() -> None:
    for statement in _STATEMENTS:
        op.execute(statement)
