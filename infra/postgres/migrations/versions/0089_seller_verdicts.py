"""Verdicts on sellers' identities, their verified names, and the shops that require them."""

from alembic import op

revision = "0089"
down_revision = "0088"

_STATEMENTS = (
    "ALTER TABLE shops ADD COLUMN verification_since timestamptz",
    "ALTER TABLE withdrawals ADD COLUMN mismatched_verdict uuid",
    """
    CREATE TABLE seller_verdicts (
        shop_id text NOT NULL,
        seller_id text NOT NULL,
        verdict_id uuid NOT NULL,
        status text NOT NULL,
        decided_at timestamptz NOT NULL,
        valid_until timestamptz,
        reference text,
        event_id text,
        recorded_at timestamptz NOT NULL,
        lifted_at timestamptz,
        CONSTRAINT seller_verdicts_pkey PRIMARY KEY (shop_id, seller_id, verdict_id),
        CONSTRAINT seller_verdicts_status_check CHECK (status IN ('verified', 'unverified'))
    )
    """,
    """
    CREATE TRIGGER seller_verdicts_logged AFTER INSERT OR UPDATE OR DELETE ON seller_verdicts
    FOR EACH ROW EXECUTE FUNCTION log_safeguard_change('{shop_id,seller_id,verdict_id}', '{}')
    """,
    """
    CREATE TABLE verified_names (
        shop_id text NOT NULL,
        seller_id text NOT NULL,
        verdict_id uuid NOT NULL,
        name_encrypted bytea NOT NULL,
        recorded_at timestamptz NOT NULL,
        CONSTRAINT verified_names_pkey PRIMARY KEY (shop_id, seller_id, verdict_id)
    )
    """,
    # The verdict that counts: an operator's `unverified` until it is lifted, else the latest decision. A tie
    # goes to `unverified`, and then to the earlier expiry.
    """
    CREATE VIEW seller_verifications AS
    SELECT DISTINCT ON (shop_id, seller_id)
           shop_id, seller_id, verdict_id, status, decided_at, valid_until, reference, event_id, recorded_at
    FROM seller_verdicts
    ORDER BY shop_id, seller_id, (status = 'unverified' AND event_id IS NULL AND lifted_at IS NULL) DESC,
             decided_at DESC, status = 'unverified' DESC, valid_until, verdict_id
    """,
    # For the bank connector, which puts these into no payment file, and may read nothing else about sellers.
    """
    CREATE VIEW unverified_transfers AS
    SELECT t.end_to_end_id
    FROM transfers AS t
    JOIN withdrawals AS w ON w.payout_id = t.payout_id
    JOIN shops AS s ON s.shop_id = w.shop_id AND s.verification_since IS NOT NULL
    WHERE t.state IN ('ready', 'sending', 'unknown', 'submitted') AND NOT EXISTS (
        SELECT FROM seller_verifications AS v
        WHERE (v.shop_id, v.seller_id) = (w.shop_id, w.seller_id) AND v.status = 'verified'
          AND coalesce(v.valid_until > statement_timestamp(), true)
        OFFSET 0)
    """,
)


def upgrade() -> None:
    for statement in _STATEMENTS:
        op.execute(statement)
