"""The name on a shop's seller page, and the links that open the page."""

from alembic import op

revision = "0086"
down_revision = "0085"

_STATEMENTS = (
    "ALTER TABLE shops ADD COLUMN page_name text",
    """
    CREATE TABLE seller_links (
        link_id text CONSTRAINT seller_links_pkey PRIMARY KEY,
        shop_id text NOT NULL,
        seller_id text NOT NULL,
        event_id text NOT NULL,
        key_id uuid,
        return_url text NOT NULL,
        locale text,
        created_at timestamptz NOT NULL,
        expires_at timestamptz NOT NULL,
        ended_at timestamptz,
        drained_at timestamptz
    )
    """,
    "CREATE INDEX seller_links_of_seller_idx ON seller_links (shop_id, seller_id, expires_at)",
    "CREATE INDEX seller_links_expires_at_idx ON seller_links (expires_at)",
    "CREATE INDEX seller_links_undrained_idx ON seller_links (expires_at) WHERE drained_at IS NULL",
    # A function, because the previous release's relay refuses to start with a new right to DELETE.
    """
    CREATE FUNCTION delete_old_seller_links(most integer) RETURNS bigint
    LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
        WITH deleted AS (
            DELETE FROM seller_links WHERE link_id IN (
                SELECT link_id FROM seller_links WHERE expires_at < now() - interval '90 days'
                ORDER BY expires_at LIMIT most FOR UPDATE SKIP LOCKED)
            RETURNING 1)
        SELECT count(*) FROM deleted
    $$
    """,
    "REVOKE EXECUTE ON FUNCTION delete_old_seller_links FROM PUBLIC",
)


def upgrade() -> None:
    for statement in _STATEMENTS:
        op.execute(statement)
