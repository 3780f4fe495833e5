"""Outages and pauses of releases: periods in which shops cannot object, and the waits that follow them."""

from alembic import op

revision = "0093"
down_revision = "0092"

_STATEMENTS = (
    """
    CREATE TABLE outages (
        shop_id text NOT NULL,
        started_at timestamptz NOT NULL,
        ended_at timestamptz NOT NULL,
        waits_until timestamptz NOT NULL,
        CONSTRAINT outages_pkey PRIMARY KEY (shop_id, started_at),
        CONSTRAINT outages_times_check CHECK (started_at <= ended_at AND ended_at <= waits_until)
    )
    """,
    "CREATE INDEX outages_waits_until_idx ON outages (waits_until)",
    """
    CREATE TABLE release_pauses (
        shop_id text NOT NULL,
        paused_at timestamptz NOT NULL DEFAULT clock_timestamp(),
        paused_by text NOT NULL,
        reason text NOT NULL,
        resumed_at timestamptz,
        waits_until timestamptz,
        CONSTRAINT release_pauses_pkey PRIMARY KEY (shop_id, paused_at),
        CONSTRAINT release_pauses_times_check CHECK (
            (resumed_at IS NULL) = (waits_until IS NULL)
            AND paused_at <= resumed_at AND resumed_at <= waits_until)
    )
    """,
    "CREATE UNIQUE INDEX release_pauses_open_key ON release_pauses (shop_id) WHERE resumed_at IS NULL",
    "CREATE INDEX release_pauses_waits_until_idx ON release_pauses (coalesce(waits_until, 'infinity'))",
    """
    CREATE TRIGGER release_pauses_logged AFTER INSERT OR UPDATE OR DELETE ON release_pauses
    FOR EACH ROW EXECUTE FUNCTION log_safeguard_change('{shop_id,paused_at}', '{}')
    """,
    # An interruption delays the holds that come due from `due_from` until `waits_until`. A pause also stops
    # those that were due before it, except the ones that a restored database may have released already.
    # An outage with a pause's key is that pause as it first ended, before a restore lost its resumption. The
    # pause then counts as one that began after the restore.
    """
    CREATE VIEW interruptions AS
    SELECT shop_id, 'outage' AS cause, started_at, ended_at,
           coalesce((SELECT CAST('-infinity' AS timestamptz) FROM release_pauses AS p
                     WHERE (p.shop_id, p.paused_at) = (o.shop_id, o.started_at)), started_at) AS due_from,
           waits_until
    FROM outages AS o
    UNION ALL
    SELECT shop_id, 'pause', paused_at, resumed_at,
           least(waits_until, (
               SELECT coalesce(max(forgotten_until), '-infinity') FROM forgotten
               WHERE state <> 'ended' AND (forgotten_until <= paused_at OR EXISTS (
                   SELECT FROM outages AS o WHERE (o.shop_id, o.started_at) = (p.shop_id, p.paused_at))))),
           coalesce(waits_until, 'infinity')
    FROM release_pauses AS p
    """,
    """
    CREATE FUNCTION pause_releases(of_shop text, given_name text, why text) RETURNS boolean
    LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
    DECLARE
        me text := acting_operator(given_name);
    BEGIN
        INSERT INTO release_pauses (shop_id, paused_at, paused_by, reason)
        VALUES (coalesce(of_shop, '*'), clock_timestamp(), me, why) ON CONFLICT DO NOTHING;
        IF FOUND THEN
            PERFORM record_stop(me, 'releases_paused', coalesce(of_shop, 'all shops'), why, '{}');
        END IF;
        RETURN FOUND;
    END $$
    """,
    "REVOKE EXECUTE ON FUNCTION pause_releases FROM PUBLIC",
)


def upgrade() -> None:
    with op.get_context().autocommit_block():
        op.execute("DROP INDEX CONCURRENTLY IF EXISTS forgotten_unended_idx")
        op.execute(
            "CREATE INDEX CONCURRENTLY forgotten_unended_idx ON forgotten (forgotten_until)"
            " WHERE state <> 'ended'"
        )
    for statement in _STATEMENTS:
        op.execute(statement)
