"""Taken transfer ids. Written by `make migration`."""

from alembic import op

revision = "0143"
down_revision = "0142"

_STATEMENTS = [
    """
CREATE OR REPLACE VIEW unverified_payees AS
SELECT c.end_to_end_id, c.payee_check, c.message_id, c.amount_minor, c.currency,
       coalesce(
           (SELECT state IN ('ready', 'sending', 'unknown', 'submitted') FROM transfers
            WHERE end_to_end_id = c.end_to_end_id),
           (SELECT state IN ('ready', 'sending', 'unknown', 'submitted') FROM refunds
            WHERE end_to_end_id = c.end_to_end_id),
           (SELECT state IN ('ready', 'sending', 'unknown', 'submitted') FROM credit_returns
            WHERE end_to_end_id = c.end_to_end_id),
           false) AS is_open
FROM (
    SELECT end_to_end_id, payee_check, message_id, amount_minor, currency FROM connector.transfers
    WHERE payee_check IN ('due', 'differs')
    UNION ALL
    SELECT taken.id, 'differs', NULL, NULL, NULL FROM replays, unnest(taken_transfer_ids) AS taken (id)
) AS c
WHERE NOT EXISTS (SELECT FROM ended_instructions WHERE end_to_end_id = c.end_to_end_id AND verdict = 'made'
                  OFFSET 0)
UNION ALL
SELECT t.end_to_end_id, 'unsent', NULL, NULL, NULL, true FROM transfers AS t WHERE t.state = 'ready'
UNION ALL
SELECT t.end_to_end_id, 'unsent', NULL, NULL, NULL, true FROM refunds AS t WHERE t.state = 'ready'
UNION ALL
SELECT t.end_to_end_id, 'unsent', NULL, NULL, NULL, true FROM credit_returns AS t WHERE t.state = 'ready';
""",
]


def upgrade() -> None:
    for statement in _STATEMENTS:
        op.get_bind().exec_driver_sql(statement, execution_options={"no_parameters": True})
