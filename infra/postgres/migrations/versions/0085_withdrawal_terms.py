"""
The minimum withdrawal and the holdback, for all sellers of a shop or for one, and a seller's open holds.

The index is built first and outside the transaction: after a failure the whole migration can run again.
"""

from alembic import op

revision = "0085"
down_revision = "0084"

_STATEMENTS = (
    """
    CREATE TABLE withdrawal_terms (
        shop_id text NOT NULL,
        seller_id text NOT NULL,
        currency text NOT NULL,
        minimum_minor bigint,
        holdback_minor bigint,
        holdback_bps integer,
        holdback_days integer,
        CONSTRAINT withdrawal_terms_pkey PRIMARY KEY (shop_id, seller_id, currency),
        CONSTRAINT withdrawal_terms_amounts_check CHECK (minimum_minor >= 0 AND holdback_minor >= 0),
        CONSTRAINT withdrawal_terms_share_check CHECK (
            (holdback_bps IS NULL) = (holdback_days IS NULL)
            AND holdback_bps BETWEEN 0 AND 10000 AND holdback_days >= 0)
    )
    """,
    """
    CREATE TRIGGER withdrawal_terms_logged AFTER INSERT OR UPDATE OR DELETE ON withdrawal_terms
    FOR EACH ROW EXECUTE FUNCTION log_safeguard_change('{shop_id,seller_id,currency}', '{}')
    """,
)


def upgrade() -> None:
    with op.get_context().autocommit_block():
        op.execute("DROP INDEX CONCURRENTLY IF EXISTS holds_of_seller_idx")
        op.execute(
            "CREATE INDEX CONCURRENTLY holds_of_seller_idx ON holds"
            " (shop_id, seller_id, currency, release_at) WHERE state IN ('held', 'frozen')"
        )
    for statement in _STATEMENTS:
        op.execute(statement)
