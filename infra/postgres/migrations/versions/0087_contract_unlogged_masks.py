"""
Stop copying masked account numbers into the safeguard log, where the hash chain makes them permanent.

The audit of earlier releases compares that column with the log, and would fail for every new destination.
"""

from alembic import op

revision = "0087"
down_revision = "0086"


def upgrade() -> None:
    op.execute("""
        CREATE OR REPLACE TRIGGER destinations_logged AFTER INSERT OR UPDATE OR DELETE ON destinations
        FOR EACH ROW EXECUTE FUNCTION
            log_safeguard_change('{shop_id,seller_id,destination_id}', '{details_encrypted,masked}')
    """)
    op.execute(f"UPDATE deployment SET oldest_code = '{revision}'")
