"""A credit's other references, and a provider's statement text. A half-built index is built again."""

from alembic import op

revision = "0124"
down_revision = "0123"

_INDEXES = {
    "bank_credits_other_references_idx": (
        "bank_credits USING gin (string_to_array(other_references, ' '))"
        " WHERE other_references IS NOT NULL AND payment_id IS NULL"
    ),
    "settlement_lines_returned_idx": (
        "settlement_lines (provider, gross_minor) WHERE kind = 'other' AND gross_minor > 0"
    ),
}


def upgrade() -> None:
    op.execute("ALTER TABLE bank_credits ADD COLUMN IF NOT EXISTS other_references text")
    op.execute("ALTER TABLE providers ADD COLUMN IF NOT EXISTS statement_text text")
    with op.get_context().autocommit_block():
        for name, definition in _INDEXES.items():
            op.execute(f"DROP INDEX CONCURRENTLY IF EXISTS {name}")
            op.execute(f"CREATE INDEX CONCURRENTLY {name} ON {definition}")
