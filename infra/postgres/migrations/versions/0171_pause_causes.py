"""The causes of each pause, and a shortfall's own pause."""

from alembic import op

revision = "0171"
down_revision = "0170"

_STATEMENTS = (
    """
    CREATE TABLE pause_causes (
        cause_id bigint GENERATED ALWAYS AS IDENTITY,
        kind text NOT NULL,
        shop_id text NOT NULL,
        paused_at timestamptz NOT NULL DEFAULT clock_timestamp(),
        paused_by text NOT NULL,
        reason text NOT NULL,
        is_repeat boolean NOT NULL,
        CONSTRAINT pause_causes_pkey PRIMARY KEY (cause_id)
    )
    """,
    """
    CREATE TABLE shortfall_pauses (
        shop_id text NOT NULL,
        paused_at timestamptz NOT NULL DEFAULT clock_timestamp(),
        paused_by text NOT NULL,
        reason text NOT NULL,
        CONSTRAINT shortfall_pauses_pkey PRIMARY KEY (shop_id)
    )
    """,
    """
    CREATE TRIGGER shortfall_pauses_logged AFTER INSERT OR UPDATE OR DELETE ON shortfall_pauses
    FOR EACH ROW EXECUTE FUNCTION log_safeguard_change('{shop_id}', '{}')
    """,
)


def upgrade() -> None:
    for statement in _STATEMENTS:
        op.execute(statement)
