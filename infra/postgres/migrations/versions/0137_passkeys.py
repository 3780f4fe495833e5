"""Sellers' passkeys, the signatures of waiting requests, and the shop's term that requires a passkey."""

from alembic import op

revision = "0137"
down_revision = "0136"

# Erasure removes a passkey, so only its time goes into the safeguard log and the hash chain.
_NOT_LOGGED = (
    "password_hash,password_witness,failed_attempts,locked_until,locked_by_failures,"
    "passkey_id,passkey_host,passkey_encrypted"
)
_STATEMENTS = (
    "ALTER TABLE shops ADD COLUMN IF NOT EXISTS require_passkey boolean NOT NULL DEFAULT false",
    f"""
    CREATE OR REPLACE TRIGGER sellers_logged AFTER INSERT OR UPDATE OR DELETE ON sellers
    FOR EACH ROW EXECUTE FUNCTION log_safeguard_change('{{shop_id,seller_id}}', '{{{_NOT_LOGGED}}}')
    """,
    """
    ALTER TABLE sellers ADD COLUMN IF NOT EXISTS passkey_set_at timestamptz,
    ADD COLUMN IF NOT EXISTS passkey_id text, ADD COLUMN IF NOT EXISTS passkey_host text,
    ADD COLUMN IF NOT EXISTS passkey_encrypted bytea
    """,
    """
    ALTER TABLE password_attempts ADD COLUMN IF NOT EXISTS passkey_signature text,
    DROP CONSTRAINT password_attempts_purpose_check,
    ADD CONSTRAINT password_attempts_purpose_check CHECK (
        purpose IN ('enrolment', 'password_change', 'withdrawal', 'destination_removal', 'schedule',
                    'repeat', 'passkey')
    ) NOT VALID
    """,
)


def upgrade() -> None:
    # Each commits by itself and can be repeated, so no table stays locked while another is awaited.
    with op.get_context().autocommit_block():
        for statement in _STATEMENTS:
            op.execute(statement)
    op.execute("""
        ALTER TABLE sellers ADD CONSTRAINT sellers_passkey_check CHECK (
            num_nulls(passkey_set_at, passkey_id, passkey_host, passkey_encrypted) IN (0, 4)
        ) NOT VALID
    """)
