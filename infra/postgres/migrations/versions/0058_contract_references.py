"""
Drop the unique index on bank references as they were written; every order paid for a second one.

`payments_reference_key` refuses all that it refused, but for repeats of references of 0.1.0, whose orders
have no key. From this revision on the payment worker looks for those itself.
"""

from alembic import op

revision = "0058"
down_revision = "0057"


def upgrade() -> None:
    with op.get_context().autocommit_block():
        op.execute("DROP INDEX CONCURRENTLY IF EXISTS payments_bank_reference_key")
    op.execute("UPDATE deployment SET oldest_code = '0058'")
