"""Sellers' payout schedules, and the withdrawals that are their runs. Safe to run again if interrupted."""

from alembic import op

revision = "0090"
down_revision = "0089"

_STATEMENTS = (
    "ALTER TABLE shops ADD COLUMN IF NOT EXISTS scheduled_payouts boolean NOT NULL DEFAULT false",
    """
    ALTER TABLE withdrawals ADD COLUMN IF NOT EXISTS schedule_id text,
    ADD COLUMN IF NOT EXISTS is_replayed boolean NOT NULL DEFAULT false
    """,
    "ALTER TABLE password_attempts ADD COLUMN IF NOT EXISTS signed_on date",
    """
    ALTER TABLE password_attempts DROP CONSTRAINT password_attempts_purpose_check,
    ADD CONSTRAINT password_attempts_purpose_check
    CHECK (purpose IN ('enrolment', 'password_change', 'withdrawal', 'destination_removal', 'schedule'))
    NOT VALID
    """,
)
_SCHEDULES = (
    """
    CREATE TABLE payout_schedules (
        shop_id text NOT NULL,
        seller_id text NOT NULL,
        schedule_id text NOT NULL,
        destination_id text,
        currency text,
        frequency text,
        day smallint,
        attempt_id uuid,
        set_at timestamptz,
        next_due date,
        last_payout_id uuid,
        ended_at timestamptz,
        end_reason text,
        CONSTRAINT payout_schedules_pkey PRIMARY KEY (shop_id, seller_id, schedule_id),
        CONSTRAINT payout_schedules_terms_check CHECK (
            num_nulls(destination_id, currency, frequency, attempt_id, set_at, next_due) = 0
            OR (set_at IS NULL AND ended_at IS NOT NULL)),
        CONSTRAINT payout_schedules_day_check CHECK (
            (frequency = 'daily') = (day IS NULL) AND frequency IN ('daily', 'weekly', 'monthly')
            AND day BETWEEN 1 AND CASE frequency WHEN 'weekly' THEN 7 ELSE 31 END),
        CONSTRAINT payout_schedules_ended_check CHECK ((ended_at IS NULL) = (end_reason IS NULL))
    )
    """,
    """
    CREATE UNIQUE INDEX payout_schedules_active_key ON payout_schedules (shop_id, seller_id, currency)
    WHERE ended_at IS NULL
    """,
    "CREATE INDEX payout_schedules_due_idx ON payout_schedules (next_due) WHERE ended_at IS NULL",
)


def upgrade() -> None:
    for statement in _STATEMENTS:
        op.execute(statement)
    with op.get_context().autocommit_block():
        op.execute("ALTER TABLE password_attempts VALIDATE CONSTRAINT password_attempts_purpose_check")
        op.execute("DROP INDEX CONCURRENTLY IF EXISTS withdrawals_undecided_runs_idx")
        op.execute(
            "CREATE INDEX CONCURRENTLY withdrawals_undecided_runs_idx ON withdrawals (shop_id, seller_id)"
            " WHERE state = 'checking' AND schedule_id IS NOT NULL"
        )
    for statement in _SCHEDULES:
        op.execute(statement)
