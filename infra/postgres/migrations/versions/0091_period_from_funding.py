"""Protection periods that start when the order is funded."""

import sqlalchemy as sa
from alembic import op

revision = "0091"
down_revision = "0090"

_NEW_CHECKS = (
    ("shops", "period_from_funding", "period_starts <> 'funding' OR funding = 'confirmed'"),
    (
        "holds",
        "period_from_funding",
        (
            "CASE WHEN starts_at_funding THEN funding = 'confirmed' AND delivery_days IS NULL"
            " ELSE period_started_at IS NULL END"
        ),
    ),
)
_WIDER_CHECKS = (
    ("shops", "period_starts", "period_starts IN ('payment', 'funding', 'delivery')"),
    (
        "holds",
        "release_at",
        (
            "release_at = greatest(period_started_at, least(delivered_at,"
            " held_at + make_interval(secs => coalesce(delivery_days, 0) * day_seconds)))"
            " + make_interval(secs => protection_days * day_seconds)"
        ),
    ),
)

# A delivery moves only a period that waits for one.
_START_PERIOD = """
    CREATE OR REPLACE FUNCTION start_period() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
        IF OLD.delivered_at IS NOT NULL OR NEW.delivered_at IS NULL THEN
            RAISE EXCEPTION 'a hold is delivered once' USING ERRCODE = 'restrict_violation';
        END IF;
        NEW.delivered_at := greatest(pg_catalog.clock_timestamp(), OLD.held_at);
        IF OLD.delivery_days IS NOT NULL THEN
            NEW.release_at := least(
                OLD.release_at,
                NEW.delivered_at + pg_catalog.make_interval(secs => OLD.protection_days * OLD.day_seconds));
        END IF;
        RETURN NEW;
    END $$
"""

# The writer only asks for the start; the time is the payment's, and never earlier than before. A release is
# compared with the payment too, because `release_at` follows the credit in a later transaction.
_FOLLOW_FUNDING = """
    CREATE FUNCTION follow_funding() RETURNS trigger LANGUAGE plpgsql
    SET search_path = pg_catalog, pg_temp AS $$ DECLARE
        funded_at timestamptz := (SELECT p.funded_at FROM public.payments AS p
                                  WHERE p.payment_id = OLD.payment_id);
        period interval := make_interval(secs => OLD.protection_days * OLD.day_seconds);
    BEGIN
        NEW.period_started_at := OLD.period_started_at;
        IF OLD.released_at IS NOT NULL THEN
            RETURN NEW;
        END IF;
        IF NEW.released_at IS NOT NULL THEN
            IF (NEW.released_at >= funded_at + period) IS NOT TRUE THEN
                RAISE EXCEPTION 'the order has not been funded for its protection period'
                    USING ERRCODE = 'restrict_violation';
            END IF;
        ELSIF funded_at + period > OLD.release_at THEN
            NEW.period_started_at := funded_at;
            NEW.release_at := funded_at + period;
        END IF;
        RETURN NEW;
    END $$
"""


def upgrade() -> None:
    op.add_column("holds", sa.Column("starts_at_funding", sa.Boolean(), nullable=True))
    op.add_column("holds", sa.Column("period_started_at", sa.DateTime(timezone=True), nullable=True))
    for table, name, condition in _NEW_CHECKS:
        op.execute(f"ALTER TABLE {table} ADD CONSTRAINT {table}_{name}_check CHECK ({condition}) NOT VALID")
    for table, name, condition in _WIDER_CHECKS:
        op.execute(
            f"ALTER TABLE {table} DROP CONSTRAINT {table}_{name}_check,"
            f" ADD CONSTRAINT {table}_{name}_check CHECK ({condition}) NOT VALID"
        )
    op.execute(_START_PERIOD)
    op.execute(_FOLLOW_FUNDING)
    op.execute(
        "CREATE TRIGGER holds_funded BEFORE UPDATE OF period_started_at, released_at ON holds"
        " FOR EACH ROW WHEN (OLD.starts_at_funding) EXECUTE FUNCTION follow_funding()"
    )
