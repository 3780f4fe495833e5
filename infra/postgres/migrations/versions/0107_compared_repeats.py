"""What repeated enrolments and password changes are compared with, and webhooks without mere replies."""

from alembic import op

revision = "0107"
down_revision = "0104"


def upgrade() -> None:
    op.execute(
        "ALTER TABLE webhook_endpoints ADD COLUMN IF NOT EXISTS facts_only boolean NOT NULL DEFAULT false"
    )
    op.execute("""
        ALTER TABLE password_attempts ADD COLUMN IF NOT EXISTS sealed_id uuid,
        ADD COLUMN IF NOT EXISTS fingerprint text,
        ADD COLUMN IF NOT EXISTS mismatches smallint NOT NULL DEFAULT 0
    """)
    op.execute("""
        ALTER TABLE password_attempts DROP CONSTRAINT password_attempts_purpose_check,
        ADD CONSTRAINT password_attempts_purpose_check CHECK (
            purpose IN ('enrolment', 'password_change', 'withdrawal', 'destination_removal', 'schedule',
                        'repeat')
        ) NOT VALID
    """)
    with op.get_context().autocommit_block():
        op.execute("ALTER TABLE password_attempts VALIDATE CONSTRAINT password_attempts_purpose_check")
