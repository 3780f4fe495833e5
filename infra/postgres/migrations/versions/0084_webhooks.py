"""Shops' webhook endpoints, their secrets, and the events that wait for them."""

from alembic import op

revision = "0084"
down_revision = "0083"

_STATEMENTS = (
    """
    CREATE TABLE webhook_endpoints (
        shop_id text CONSTRAINT webhook_endpoints_pkey PRIMARY KEY,
        url text,
        types text[] NOT NULL
    )
    """,
    """
    CREATE TRIGGER webhook_endpoints_logged AFTER INSERT OR UPDATE OR DELETE ON webhook_endpoints
    FOR EACH ROW EXECUTE FUNCTION log_safeguard_change('{shop_id}', '{}')
    """,
    """
    CREATE TABLE webhook_secrets (
        shop_id text NOT NULL,
        secret_id uuid NOT NULL,
        secret_encrypted bytea NOT NULL,
        encrypted_under bytea GENERATED ALWAYS AS (substr(secret_encrypted, 1, 9)) STORED,
        not_after timestamptz,
        CONSTRAINT webhook_secrets_pkey PRIMARY KEY (shop_id, secret_id)
    )
    """,
    """
    CREATE TABLE webhook_states (
        shop_id text CONSTRAINT webhook_states_pkey PRIMARY KEY,
        sender_id uuid,
        failure_score integer NOT NULL DEFAULT 0,
        probe_at timestamptz,
        last_status text,
        last_attempt_at timestamptz,
        last_delivered_at timestamptz,
        checked_until timestamptz NOT NULL,
        drained_at timestamptz
    )
    """,
    """
    CREATE TABLE webhook_deliveries (
        shop_id text NOT NULL,
        event_id uuid NOT NULL,
        type text NOT NULL,
        occurred_at timestamptz NOT NULL,
        data json NOT NULL,
        queued_at timestamptz NOT NULL DEFAULT clock_timestamp(),
        attempts integer NOT NULL DEFAULT 0,
        next_attempt_at timestamptz NOT NULL,
        last_status text,
        ended_at timestamptz,
        CONSTRAINT webhook_deliveries_pkey PRIMARY KEY (shop_id, event_id)
    )
    """,
    """
    CREATE INDEX webhook_deliveries_due_idx ON webhook_deliveries (shop_id, next_attempt_at)
    WHERE ended_at IS NULL
    """,
    """
    CREATE INDEX webhook_deliveries_ended_idx ON webhook_deliveries (shop_id, occurred_at)
    WHERE ended_at IS NOT NULL
    """,
    """
    CREATE TABLE webhook_processes (
        process_id uuid CONSTRAINT webhook_processes_pkey PRIMARY KEY,
        seen_at timestamptz NOT NULL
    )
    """,
)


def upgrade() -> None:
    for statement in _STATEMENTS:
        op.execute(statement)
