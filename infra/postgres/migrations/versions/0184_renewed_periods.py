"""A full new protection period for a hold, and the resolutions that ask for one."""

from alembic import op

revision = "0184"
down_revision = "0183"

_HOLDS = """
ALTER TABLE holds
    ADD COLUMN renewed_at timestamptz,
    DROP CONSTRAINT holds_release_at_check, ADD CONSTRAINT holds_release_at_check CHECK (
        release_at = greatest(period_started_at, renewed_at,
            CASE WHEN (postponed_until IS NOT NULL OR requires_delivery IS NOT NULL)
                      AND delivered_at < coalesce(released_at, 'infinity')
            THEN delivered_at ELSE least(delivered_at, greatest(postponed_until,
                held_at + make_interval(secs => coalesce(delivery_days, 0) * day_seconds))) END)
            + make_interval(secs => protection_days * day_seconds)) NOT VALID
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
        OLD.renewed_at,
        OLD.held_at + pg_catalog.make_interval(secs => OLD.delivery_days * OLD.day_seconds)
    ) + pg_catalog.make_interval(secs => OLD.protection_days * OLD.day_seconds);
    RETURN NEW;
END
$$;
""",
    """
CREATE OR REPLACE FUNCTION renew_period() RETURNS trigger
LANGUAGE plpgsql
AS $$
DECLARE
    starts_at timestamptz := pg_catalog.clock_timestamp();
    ends_at timestamptz := starts_at + pg_catalog.make_interval(secs => OLD.protection_days * OLD.day_seconds);
BEGIN
    IF coalesce(OLD.released_at, NEW.released_at) IS NOT NULL THEN
        RAISE EXCEPTION 'a released hold gets no new period' USING ERRCODE = 'restrict_violation';
    END IF;
    NEW.renewed_at := OLD.renewed_at;
    IF ends_at > OLD.release_at AND (OLD.requires_delivery IS NOT TRUE OR OLD.delivered_at IS NOT NULL) THEN
        NEW.renewed_at := starts_at;
        NEW.release_at := ends_at;
    END IF;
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
    NEW.delivered_at := greatest(pg_catalog.clock_timestamp(), OLD.held_at, OLD.renewed_at, OLD.released_at);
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
    op.execute("ALTER TABLE disputes ADD COLUMN new_period boolean")
    op.execute(_HOLDS)
    for statement in _STATEMENTS:
        op.get_bind().exec_driver_sql(statement, execution_options={"no_parameters": True})
    op.execute(
        "CREATE TRIGGER holds_renewed BEFORE UPDATE OF renewed_at ON holds"
        " FOR EACH ROW EXECUTE FUNCTION renew_period()"
    )
