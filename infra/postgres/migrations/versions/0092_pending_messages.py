"""Validate the checks of the previous migration."""

from alembic import op

revision = "0092"
down_revision = "0091"

_CHECKS = {"shops": ("period_starts", "period_from_funding"), "holds": ("release_at", "period_from_funding")}


def upgrade() -> None:
    for table, names in _CHECKS.items():
        for name in names:
            op.execute(f"ALTER TABLE {table} VALIDATE CONSTRAINT {table}_{name}_check")
