"""Payment files that wait in `out`, operators' decisions about payments, and debits to other accounts."""

from alembic import op

revision = "0149"
down_revision = "0148"

_STATEMENTS = (
    """
    ALTER TABLE connector.payment_files
        ADD COLUMN out_name text,
        ADD COLUMN left_out_at timestamptz,
        ADD COLUMN is_resolved_in_out boolean NOT NULL DEFAULT false
    """,
    "ALTER TABLE connector.transfers ADD COLUMN is_cancelled boolean NOT NULL DEFAULT false",
    """
    CREATE TABLE connector.payment_decisions (
        decision_id bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY,
        message_id text NOT NULL,
        end_to_end_ids text[] NOT NULL,
        statement_line text
    )
    """,
    """
    CREATE TABLE connector.payee_mismatches (
        end_to_end_id text PRIMARY KEY,
        message_id text NOT NULL,
        file text NOT NULL,
        found_at timestamptz NOT NULL DEFAULT clock_timestamp(),
        reviewed_at timestamptz
    )
    """,
)


def upgrade() -> None:
    for statement in _STATEMENTS:
        op.execute(statement)
