"""Holds that wait for their delivery, and the shop's term that releases them without one."""

import sqlalchemy as sa
from alembic import op

revision = "0155"
down_revision = "0154"

_CHECKS = """
ALTER TABLE holds
    DROP CONSTRAINT holds_release_at_check, ADD CONSTRAINT holds_release_at_check CHECK (
        release_at = greatest(period_started_at,
            CASE WHEN (postponed_until IS NOT NULL OR requires_delivery IS NOT NULL)
                      AND delivered_at < coalesce(released_at, 'infinity')
            THEN delivered_at ELSE least(delivered_at, greatest(postponed_until,
                held_at + make_interval(secs => coalesce(delivery_days, 0) * day_seconds))) END)
            + make_interval(secs => protection_days * day_seconds)) NOT VALID,
    DROP CONSTRAINT holds_period_from_funding_check, ADD CONSTRAINT holds_period_from_funding_check CHECK (
        CASE WHEN starts_at_funding
        THEN funding = 'confirmed' AND (delivery_days IS NULL OR requires_delivery IS NOT NULL)
        ELSE period_started_at IS NULL END) NOT VALID,
    ADD CONSTRAINT holds_never_undelivered_check CHECK (
        requires_delivery IS NOT TRUE OR released_at IS NULL OR (delivered_at < released_at) IS TRUE) NOT VALID
"""
_STATEMENTS = [
    """
CREATE OR REPLACE FUNCTION move_deadline() RETURNS trigger
LANGUAGE plpgsql
AS $$
BEGIN
    IF OLD.delivery_days IS NULL OR OLD.delivered_at IS NOT NULL OR OLD.released_at IS NOT NULL
        OR coalesce(NEW.delivered_at, NEW.released_at) IS NOT NULL THEN
        RAISE EXCEPTION 'only a hold that awaits its delivery is postponed' USING ERRCODE = 'restrict_violation';
    END IF;
    IF OLD.postponed_until IS NOT NULL THEN
        NEW.postponed_until := greatest(
            NEW.postponed_until, least(OLD.postponed_until, pg_catalog.statement_timestamp()));
    END IF;
    NEW.release_at := greatest(
        NEW.postponed_until,
        OLD.period_started_at,
        OLD.held_at + pg_catalog.make_interval(secs => OLD.delivery_days * OLD.day_seconds)
    ) + pg_catalog.make_interval(secs => OLD.protection_days * OLD.day_seconds);
    RETURN NEW;
END
$$;
""",
    """
CREATE OR REPLACE FUNCTION start_period() RETURNS trigger
LANGUAGE plpgsql
AS $$
BEGIN
    IF OLD.delivered_at IS NOT NULL OR NEW.delivered_at IS NULL THEN
        RAISE EXCEPTION 'a hold is delivered once' USING ERRCODE = 'restrict_violation';
    END IF;
    NEW.delivered_at := greatest(pg_catalog.clock_timestamp(), OLD.held_at, OLD.released_at);
    IF (OLD.postponed_until IS NOT NULL OR OLD.requires_delivery IS NOT NULL) AND OLD.released_at IS NULL THEN
        NEW.release_at := greatest(NEW.delivered_at, OLD.period_started_at)
            + pg_catalog.make_interval(secs => OLD.protection_days * OLD.day_seconds);
    ELSIF OLD.delivery_days IS NOT NULL THEN
        NEW.release_at := least(
            OLD.release_at,
            NEW.delivered_at + pg_catalog.make_interval(secs => OLD.protection_days * OLD.day_seconds));
    END IF;
    RETURN NEW;
END
$$;
""",
]


def upgrade() -> None:
    op.add_column(
        "shops", sa.Column("release_undelivered", sa.Boolean(), nullable=False, server_default="false")
    )
    op.add_column("holds", sa.Column("requires_delivery", sa.Boolean(), nullable=True))
    op.add_column("holds", sa.Column("missed_deadline", sa.DateTime(timezone=True), nullable=True))
    op.execute(_CHECKS)
    for statement in _STATEMENTS:
        op.get_bind().exec_driver_sql(statement, execution_options={"no_parameters": True})
