"""Reviews and cancellations of accepted payouts."""

from alembic import op

revision = "0095"
down_revision = "0093"

_STATEMENTS = (
    "ALTER TABLE transfers ADD COLUMN cancel_reason text, ADD COLUMN names_compared_at timestamptz",
    "ALTER TABLE destinations ADD COLUMN IF NOT EXISTS refused_payout_id uuid",
    """
    CREATE TABLE transfer_reviews (
        payout_id uuid NOT NULL,
        verdict text NOT NULL,
        proposed_by text NOT NULL,
        proposed_why text NOT NULL,
        proposed_at timestamptz NOT NULL,
        decided_by text,
        decided_why text,
        decided_at timestamptz,
        CONSTRAINT transfer_reviews_pkey PRIMARY KEY (payout_id),
        CONSTRAINT transfer_reviews_verdict_check CHECK (verdict IN ('approve', 'reject')),
        CONSTRAINT transfer_reviews_decided_check CHECK ((decided_by IS NULL) = (decided_at IS NULL)),
        CONSTRAINT transfer_reviews_two_names_check
            CHECK (lower(trim(decided_by)) <> lower(trim(proposed_by)))
    )
    """,
    """
    CREATE TRIGGER transfer_reviews_logged AFTER INSERT OR UPDATE OR DELETE ON transfer_reviews
    FOR EACH ROW EXECUTE FUNCTION log_safeguard_change('{payout_id}', '{}')
    """,
)


def upgrade() -> None:
    for statement in _STATEMENTS:
        op.execute(statement)
