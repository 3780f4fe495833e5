"""Keep the messages of pending events for the overdue scan. Also validate the previous migration."""

import sqlalchemy as sa
from alembic import op

revision = "0092"
down_revision = "0091"

_CHECKS = {"shops": ("period_starts", "period_from_funding"), "holds": ("release_at", "period_from_funding")}

# A function, because an older relay refuses to start with a DELETE right that it does not know. A message
# that is stored again meanwhile has another `due_at`, and stays.
_DELETE_FINISHED = """
    CREATE FUNCTION delete_finished_messages() RETURNS void LANGUAGE sql SECURITY DEFINER
    SET search_path = pg_catalog, public, pg_temp AS $$
        DELETE FROM pending_messages WHERE digest = ANY(ARRAY(
            SELECT digest FROM pending_messages WHERE (digest, due_at) IN (
                SELECT digest, due_at FROM pending_messages AS m
                WHERE NOT EXISTS (SELECT FROM pending_events AS e WHERE e.signature = m.signature)
                UNION ALL
                SELECT digest, due_at FROM pending_messages AS m
                WHERE due_at < now() AND EXISTS (
                    SELECT FROM recorded_messages AS r
                    WHERE r.state = 'open'
                      AND (r.queue, r.headers ->> 'webhook-signature') = (m.queue, m.signature))
                UNION ALL
                SELECT digest, due_at FROM pending_messages
                WHERE is_sealed AND stored_at < now() - interval '7 days')
            FOR UPDATE SKIP LOCKED))
    $$
"""


def upgrade() -> None:
    with op.get_context().autocommit_block():
        for table, names in _CHECKS.items():
            for name in names:
                op.execute(f"ALTER TABLE {table} VALIDATE CONSTRAINT {table}_{name}_check")
    op.create_table(
        "pending_messages",
        sa.Column("digest", sa.LargeBinary(), nullable=False),
        sa.Column("queue", sa.Text(), nullable=False),
        sa.Column("type", sa.Text(), nullable=False),
        sa.Column("is_batch", sa.Boolean(), nullable=False),
        sa.Column("webhook_id", sa.Text(), nullable=False),
        sa.Column("webhook_timestamp", sa.Text(), nullable=False),
        sa.Column("signature", sa.Text(), nullable=False),
        sa.Column("body", sa.LargeBinary(), nullable=False),
        sa.Column("is_sealed", sa.Boolean(), nullable=False),
        sa.Column("is_replayed", sa.Boolean(), nullable=False),
        sa.Column("attempt", sa.Integer(), nullable=False),
        sa.Column(
            "stored_at",
            sa.DateTime(timezone=True),
            nullable=False,
            server_default=sa.text("clock_timestamp()"),
        ),
        sa.Column("due_at", sa.DateTime(timezone=True), nullable=False),
        sa.PrimaryKeyConstraint("digest", name=op.f("pending_messages_pkey")),
    )
    op.execute(_DELETE_FINISHED)
    op.execute("REVOKE EXECUTE ON FUNCTION delete_finished_messages FROM PUBLIC")
