"""Which addresses of the API have passed a check, and why relays check none."""

from alembic import op

revision = "0157"
down_revision = "0156"


def upgrade() -> None:
    op.execute("""
        ALTER TABLE api_check
            ADD COLUMN passed_urls text[] DEFAULT '{}' NOT NULL,
            ADD COLUMN new_url_problem text,
            ADD COLUMN is_switched_off boolean DEFAULT false NOT NULL
    """)
