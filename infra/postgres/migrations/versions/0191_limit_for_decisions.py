"""Admit the approval limit for refunds and resolutions, and requests that list a large file's payments."""

from alembic import op

revision = "0191"
down_revision = "0190"


def upgrade() -> None:
    op.execute("""
        ALTER TABLE bounds DROP CONSTRAINT bounds_kind_check, ADD CONSTRAINT bounds_kind_check
            CHECK (kind IN ('claims', 'refunds', 'adoptions', 'assignments', 'decisions')) NOT VALID
    """)
    op.execute("""
        ALTER TABLE proposals DROP CONSTRAINT proposals_content_check, ADD CONSTRAINT proposals_content_check
            CHECK (length(content::text) <= 1048576) NOT VALID
    """)
