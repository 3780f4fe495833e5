"""Evidence runs. Written by `make migration`."""

from alembic import op

revision = "0121"
down_revision = "0120"

_STATEMENTS = [
    """
CREATE OR REPLACE FUNCTION note_evidence_written() RETURNS void
LANGUAGE sql SECURITY DEFINER
SET search_path = pg_catalog, public, pg_temp
AS $$
    INSERT INTO sweep_marks (what, settled_until) VALUES ('evidence', clock_timestamp())
    ON CONFLICT (what) DO UPDATE SET settled_until = excluded.settled_until
$$;
""",
]


def upgrade() -> None:
    for statement in _STATEMENTS:
        op.get_bind().exec_driver_sql(statement, execution_options={"no_parameters": True})
