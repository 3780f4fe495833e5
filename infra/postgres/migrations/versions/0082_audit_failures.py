"""The checks that failed in the last audit, for the console's to-do list."""

import sqlalchemy as sa
from alembic import op

revision = "0082"
down_revision = "0081"


def upgrade() -> None:
    op.create_table(
        "audit_failures",
        sa.Column("check_name", sa.Text(), nullable=False),
        sa.Column("failed_since", sa.DateTime(timezone=True), nullable=False),
        sa.PrimaryKeyConstraint("check_name", name=op.f("audit_failures_pkey")),
    )
    # Any login that may audit may record the result.
    op.execute("""
        CREATE FUNCTION note_audit_failures(checks text[]) RETURNS void
        LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
            DELETE FROM audit_failures WHERE check_name <> ALL (checks);
            INSERT INTO audit_failures SELECT unnest(checks), clock_timestamp() ORDER BY 1
            ON CONFLICT DO NOTHING
        $$
    """)
