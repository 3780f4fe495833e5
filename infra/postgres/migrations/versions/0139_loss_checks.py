"""The proofs that the connector knows every sent payment after a data loss, and its comparison of payees."""

from alembic import op

revision = "0139"
down_revision = "0138"

_STATEMENTS = (
    # `listed` is the bank's list that operators have confirmed, until the connector has stored it in `kept`.
    """
    CREATE TABLE connector.loss_checks (
        check_id bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY,
        forgotten_id uuid NOT NULL,
        lost_until timestamptz NOT NULL,
        proof text NOT NULL CHECK (proof IN ('stamp', 'copy', 'bank_list')),
        listed jsonb,
        recorded_at timestamptz NOT NULL DEFAULT clock_timestamp()
    )
    """,
    # Null unless the payment was recalled from `kept`: `due`, `same` or `differs`.
    "ALTER TABLE connector.transfers ADD COLUMN payee_check text",
)


def upgrade() -> None:
    for statement in _STATEMENTS:
        op.execute(statement)
