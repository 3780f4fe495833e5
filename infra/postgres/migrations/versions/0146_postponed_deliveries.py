"""Postponed deliveries: the shop's term, and a hold's later deadline."""

import sqlalchemy as sa
from alembic import op

revision = "0146"
down_revision = "0145"

_RELEASE_AT = (
    "release_at = CASE WHEN postponed_until IS NOT NULL AND delivered_at < coalesce(released_at, 'infinity')"
    " THEN delivered_at ELSE greatest(period_started_at, least(delivered_at, greatest(postponed_until,"
    " held_at + make_interval(secs => coalesce(delivery_days, 0) * day_seconds)))) END"
    " + make_interval(secs => protection_days * day_seconds)"
)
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
        NEW.postponed_until, OLD.held_at + pg_catalog.make_interval(secs => OLD.delivery_days * OLD.day_seconds)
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
    IF OLD.postponed_until IS NOT NULL AND OLD.released_at IS NULL THEN
        NEW.release_at := NEW.delivered_at + pg_catalog.make_interval(secs => OLD.protection_days * OLD.day_seconds);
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
    op.add_column("shops", sa.Column("postpone_days", sa.SmallInteger(), nullable=False, server_default="0"))
    op.execute(
        "ALTER TABLE shops ADD CONSTRAINT shops_postpone_days_check CHECK (postpone_days BETWEEN 0 AND 730)"
    )
    op.add_column("holds", sa.Column("postponed_until", sa.DateTime(timezone=True), nullable=True))
    op.add_column("holds", sa.Column("postponed_by", sa.ARRAY(sa.Uuid()), nullable=True))
    op.execute(
        "ALTER TABLE holds DROP CONSTRAINT holds_release_at_check,"
        f" ADD CONSTRAINT holds_release_at_check CHECK ({_RELEASE_AT}) NOT VALID"
    )
    for statement in _STATEMENTS:
        op.get_bind().exec_driver_sql(statement, execution_options={"no_parameters": True})
    op.execute(
        "CREATE TRIGGER holds_postponed BEFORE UPDATE OF postponed_until ON holds"
        " FOR EACH ROW EXECUTE FUNCTION move_deadline()"
    )
