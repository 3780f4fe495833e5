"""Payment files that operators take to their online banking."""

from alembic import op

revision = "0150"
down_revision = "0149"

_STATEMENTS = (
    # The operator who took the file last; null if it was last uploaded, or never taken.
    "ALTER TABLE connector.payment_files ADD COLUMN taken_by text",
    # Null unless operators bank by hand: the bank's time zone and cut-off.
    "ALTER TABLE connector.calendars ADD COLUMN by_hand jsonb",
    # A request takes the waiting payments or, with `message_id`, asks for the payees of that file.
    """
    CREATE TABLE connector.file_requests (
        request_id bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY,
        reply_key text NOT NULL UNIQUE,
        operator text NOT NULL,
        message_id text,
        requested_at timestamptz NOT NULL,
        epoch text NOT NULL,
        ended_at timestamptz,
        problem text
    )
    """,
    # `sealed` is encrypted to the request's `reply_key`, whose private half is never stored.
    """
    CREATE TABLE connector.file_answers (
        request_id bigint NOT NULL REFERENCES connector.file_requests ON DELETE CASCADE,
        message_id text NOT NULL,
        upload_step integer,
        sealed text NOT NULL,
        PRIMARY KEY (request_id, message_id)
    )
    """,
    """
    CREATE OR REPLACE FUNCTION note_file_taken(
        request bigint, file text, payments bigint, amount bigint, currency text
    ) RETURNS boolean
    LANGUAGE sql SECURITY DEFINER
    SET search_path = pg_catalog, public, pg_temp
    AS $$
        INSERT INTO operator_actions (operator, action, subject, reason, details, database_login, proposal_id)
        SELECT asked.operator, 'bank_file_taken', file, asked.reason,
               jsonb_build_object('payments', payments, 'amount', amount, 'currency', currency),
               asked.database_login, asked.proposal_id
        FROM operator_actions AS asked
        WHERE asked.subject = 'take ' || request AND asked.action = 'payments_requested'
        ORDER BY asked.action_id DESC LIMIT 1
        RETURNING true
    $$
    """,
    "REVOKE EXECUTE ON FUNCTION note_file_taken FROM PUBLIC",
)


def upgrade() -> None:
    for statement in _STATEMENTS:
        op.execute(statement)
