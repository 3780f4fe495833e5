"""Recalled payments. Written by `make migration`."""

from alembic import op

revision = "0141"
down_revision = "0140"

_STATEMENTS = [
    """
CREATE OR REPLACE VIEW unproven_losses AS
SELECT f.forgotten_id, f.forgotten_from AS since, f.forgotten_until AS until,
       f.mark IS NULL AS is_assumed, f.server ->> 'is_declared' IS NOT NULL AS is_declared,
       coalesce(checks.is_listed, false) AS is_listed
FROM forgotten AS f
CROSS JOIN LATERAL (
    SELECT bool_and(listed IS NULL) AS is_proven, bool_or(listed IS NOT NULL) AS is_listed
    FROM connector.loss_checks AS c WHERE c.forgotten_id = f.forgotten_id AND c.lost_until >= f.forgotten_until
) AS checks
WHERE f.state <> 'ended' AND checks.is_proven IS NOT TRUE AND EXISTS (SELECT FROM connector.journal);
""",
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
FROM connector.transfers AS c
WHERE c.payee_check IN ('due', 'differs')
  AND NOT EXISTS (SELECT FROM ended_instructions WHERE end_to_end_id = c.end_to_end_id AND verdict = 'made'
                  OFFSET 0)
UNION ALL
SELECT t.end_to_end_id, 'unsent', NULL, NULL, NULL, true FROM transfers AS t
WHERE t.state = 'ready' AND EXISTS (SELECT FROM connector.journal)
UNION ALL
SELECT t.end_to_end_id, 'unsent', NULL, NULL, NULL, true FROM refunds AS t
WHERE t.state = 'ready' AND EXISTS (SELECT FROM connector.journal)
UNION ALL
SELECT t.end_to_end_id, 'unsent', NULL, NULL, NULL, true FROM credit_returns AS t
WHERE t.state = 'ready' AND EXISTS (SELECT FROM connector.journal);
""",
]


def upgrade() -> None:
    for statement in _STATEMENTS:
        op.get_bind().exec_driver_sql(statement, execution_options={"no_parameters": True})
