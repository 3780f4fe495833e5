"""The gate, which decides whether an outgoing transfer may leave."""

from alembic import op

revision = "0098"
down_revision = "0097"

# Each use is planned separately, so the gate reads it as `place.data_loss`.
_DATA_LOSS = "EXISTS (SELECT FROM open_data_losses)"
_IS_OPEN = "IN ('ready', 'sending', 'unknown', 'submitted')"
_UNSENT = "('holdfast', 'connector', 'file')"


def _stage(transfer: str, requested_at: str) -> str:
    """Join `place`. The journal is empty unless the ISO 20022 connector shares this database."""
    return f"""
        CROSS JOIN LATERAL (SELECT data_loss, coalesce(
            (SELECT CASE WHEN c.state = 'rejected' THEN 'rejected'
                         WHEN c.state <> 'pending' THEN 'bank'
                         WHEN (SELECT stage <> 'decided' AND upload_stage IS DISTINCT FROM 'not_started'
                               FROM connector.payment_files WHERE message_id = c.message_id) THEN 'bank'
                         WHEN data_loss THEN 'unknown'
                         WHEN c.message_id IS NULL THEN 'connector' ELSE 'file' END
             FROM connector.transfers AS c WHERE c.end_to_end_id = {transfer}.end_to_end_id),
            CASE WHEN {transfer}.state = 'submitted' THEN 'bank'
                 WHEN {transfer}.state IN ('sending', 'unknown') OR data_loss
                      OR EXISTS (SELECT FROM forgotten WHERE ended_at >= {requested_at})
                      OR EXISTS (SELECT FROM replays
                                 WHERE coalesce(finished_at, 'infinity') >= {requested_at}) THEN 'unknown'
                 ELSE 'holdfast' END) AS stage
            FROM (SELECT {_DATA_LOSS} AS data_loss OFFSET 0) AS loss OFFSET 0) AS place"""


def _is_paused(shop: str) -> str:
    return f"EXISTS (SELECT FROM payout_pauses WHERE shop_id IN ('*', {shop}))"


# Operators have begun a review or refused the account, or have not approved it since a password reset.
_IN_REVIEW = """(
    d.refused_payout_id IS NOT NULL
    OR EXISTS (SELECT FROM transfer_reviews WHERE payout_id = t.payout_id AND decided_at IS NULL)
    OR EXISTS (
        SELECT FROM password_resets AS reset
        WHERE (reset.shop_id, reset.seller_id) = (w.shop_id, w.seller_id) AND reset.decided_at > greatest(
            w.requested_at,
            (SELECT decided_at FROM withdrawal_reviews WHERE payout_id = t.payout_id),
            (SELECT decided_at FROM transfer_reviews WHERE payout_id = t.payout_id))
        OFFSET 0))"""

# A debt cancels the newest payouts first, and no more of them than it needs.
_IS_NEEDED_FOR_DEBT = f"""(
    SELECT debt.owed_minor > (
        SELECT coalesce(sum(other.amount_minor), 0) FROM withdrawals AS other
        JOIN LATERAL (SELECT end_to_end_id, payout_id, state, cancel_reason, created_at FROM transfers
                      WHERE payout_id = other.payout_id LIMIT 1) AS its ON its.state {_IS_OPEN}
        {_stage("its", "other.requested_at")}
        WHERE (other.shop_id, other.seller_id, other.currency) = (w.shop_id, w.seller_id, w.currency)
          AND other.reserved_at IS NOT NULL AND other.payout_id <> w.payout_id
          AND (place.stage = 'rejected' OR place.stage IN {_UNSENT} AND (
                   its.cancel_reason IS NOT NULL
                   OR (its.created_at, its.payout_id) > (t.created_at, t.payout_id))))
    FROM receivables AS debt
    WHERE (debt.shop_id, debt.seller_id, debt.currency) = (w.shop_id, w.seller_id, w.currency)
      AND debt.owed_minor > 0)"""

_WITHDRAWALS = f"""
    SELECT 'withdrawal' AS kind, t.payout_id AS key, t.end_to_end_id, w.shop_id, w.seller_id,
           w.withdrawal_id AS reference, w.destination_id, w.amount_minor, w.currency, t.created_at,
           t.state {_IS_OPEN} AS is_open, place.stage, {_IN_REVIEW} AS in_review,
           CASE WHEN place.data_loss THEN 'data_loss'
                WHEN t.cancel_reason IS NOT NULL THEN t.cancel_reason
                WHEN d.removed_at IS NOT NULL THEN 'destination_removed'
                WHEN s.verification_since IS NOT NULL AND v.recorded_at IS NULL THEN 'not_verified'
                WHEN s.verification_since IS NOT NULL AND place.stage IN ('connector', 'file')
                     AND greatest(v.recorded_at, s.verification_since)
                         > coalesce(t.names_compared_at, t.sent_at) THEN 'name_check'
                WHEN {_IN_REVIEW} THEN 'under_review'
                WHEN EXISTS (SELECT FROM seller_freezes
                             WHERE (shop_id, seller_id) = (w.shop_id, w.seller_id) AND ended_at IS NULL
                             OFFSET 0) THEN 'frozen'
                WHEN {_is_paused("w.shop_id")} THEN 'paused'
                WHEN place.stage <> 'bank' AND {_IS_NEEDED_FOR_DEBT} THEN 'insufficient_funds'
           END AS reason
    FROM transfers AS t
    JOIN withdrawals AS w ON w.payout_id = t.payout_id AND w.reserved_at IS NOT NULL
    JOIN shops AS s ON s.shop_id = w.shop_id
    CROSS JOIN LATERAL (
        SELECT removed_at, refused_payout_id FROM destinations
        WHERE (shop_id, seller_id, destination_id) = (w.shop_id, w.seller_id, w.destination_id) LIMIT 1) AS d
    LEFT JOIN LATERAL (
        SELECT recorded_at FROM seller_verifications
        WHERE (shop_id, seller_id) = (w.shop_id, w.seller_id) AND s.verification_since IS NOT NULL
          AND status = 'verified' AND coalesce(valid_until > statement_timestamp(), true) LIMIT 1
    ) AS v ON true
    {_stage("t", "w.requested_at")}"""

_SHOP_PAYOUTS = f"""
    SELECT 'shop_payout', t.payout_id, t.end_to_end_id, p.shop_id, '', p.reference, p.destination_id,
           p.amount_minor, p.currency, t.created_at, t.state {_IS_OPEN}, place.stage, false,
           CASE WHEN place.data_loss THEN 'data_loss'
                WHEN t.cancel_reason IS NOT NULL THEN t.cancel_reason
                WHEN {_is_paused("p.shop_id")} THEN 'paused' END
    FROM transfers AS t JOIN shop_payouts AS p ON p.payout_id = t.payout_id
    {_stage("t", "p.proposed_at")}"""

# The reason that a chargeback of the payment `p` gives its refund `r`, if any. A part is deducted from open
# holds, and from refunds that are not submitted. What remains is deducted when the cancelled refund is
# retried. A clawback from before the request does not count: the refund was accepted in spite of it.
_CHARGEBACK = """CASE
    WHEN p.funded_at IS NULL THEN 'charged_back'
    WHEN p.missing_minor = 0 OR place.stage NOT IN ('connector', 'file') THEN NULL
    WHEN p.missing_minor > p.shared_minor THEN 'chargeback_check'
    WHEN p.missing_minor > (
        SELECT coalesce(sum(amount_minor), 0) FROM taken_parts
        WHERE payment_id = r.payment_id AND returned_at IS NULL
    ) + (
        SELECT coalesce(sum(amount_minor + fee_minor), 0) FROM claims
        WHERE hold_id = ANY(ARRAY(SELECT hold_id FROM holds WHERE payment_id = r.payment_id))
          AND cause = 'chargeback' AND returned_at IS NULL AND made_at < r.requested_at
    ) THEN 'charged_back' END"""
_PAYMENT_OF_REFUND = """(
    SELECT funded_at, provider, missing_minor, shared_minor FROM payments
    WHERE payment_id = r.payment_id LIMIT 1) AS p"""

# No stop or debt of a seller holds a refund. A chargeback has repaid the buyer already.
_REFUNDS = f"""
    SELECT 'refund', r.refund_key, r.end_to_end_id, r.shop_id, '', r.refund_id, NULL,
           coalesce(r.open_minor, r.amount_minor), r.currency, r.requested_at,
           r.state IN ('waiting', 'ready', 'sending', 'unknown', 'submitted'), place.stage, false,
           CASE WHEN place.data_loss THEN 'data_loss'
                ELSE coalesce({_CHARGEBACK}, CASE WHEN {_is_paused("r.shop_id")} THEN 'paused' END) END
    FROM refunds AS r
    CROSS JOIN LATERAL {_PAYMENT_OF_REFUND}
    {_stage("r", "r.requested_at")}
    WHERE NOT r.by_credits AND p.provider IS NULL
      AND (r.state NOT IN ('waiting', 'ready')
           OR p.funded_at IS NOT NULL AND coalesce(r.open_minor, 1) > 0)"""


def _comparable(column: str) -> str:
    return f"translate({column}, 'abcdefghijklmnopqrstuvwxyz ', 'ABCDEFGHIJKLMNOPQRSTUVWXYZ')"


# An unmatched reversal by the bank could apply to the credit. It is matched once the return has failed.
_IS_REVERSED = f"""EXISTS (
    SELECT FROM bank_credits AS c JOIN bank_debits AS d ON d.bank_id = c.bank_id
    WHERE c.credit_id = b.credit_id AND d.credit_id IS NULL AND d.booked_as IS NULL
      AND coalesce(d.kind, 'reversal') = 'reversal' AND NOT d.takes_nothing
      AND coalesce({_comparable("d.account")} = {_comparable("c.account")}, true)
      AND (d.takes_back = coalesce(c.part_of, c.statement_line) OR d.bank_reference <> ''
           AND {_comparable("d.bank_reference")} = {_comparable("c.bank_reference")})
    OFFSET 0)"""

# The parts of a refund of an order with several credits, and credits sent back from suspense.
_CREDIT_RETURNS = f"""
    SELECT CASE WHEN b.refund_key IS NULL THEN 'credit_return' ELSE 'refund' END, b.return_id,
           b.end_to_end_id, coalesce(r.shop_id, b.rule_shop_id, '_house'), '',
           coalesce(r.refund_id, (SELECT statement_line FROM bank_credits WHERE credit_id = b.credit_id)),
           NULL, b.amount_minor, b.currency, b.created_at, b.state {_IS_OPEN}, place.stage, false,
           CASE WHEN place.data_loss THEN 'data_loss'
                WHEN b.refund_key IS NULL AND {_IS_REVERSED} THEN 'charged_back'
                ELSE coalesce((SELECT {_CHARGEBACK} FROM {_PAYMENT_OF_REFUND}),
                              CASE WHEN {_is_paused("r.shop_id, b.rule_shop_id")} THEN 'paused' END) END
    FROM credit_returns AS b LEFT JOIN refunds AS r ON r.refund_key = b.refund_key
    {_stage("b", "b.created_at")}"""

_STATEMENTS = (
    # The shop whose standing rule made a return, and whose pause stops it.
    "ALTER TABLE credit_returns ADD COLUMN IF NOT EXISTS rule_shop_id text",
    # One row for each outgoing transfer; only those with `is_open` count. The first reason that applies wins.
    # A lookup by id tests `is_open` after its LIMIT. Otherwise statistics from a quiet hour would make each
    # lookup scan the index of all open transfers.
    f"""
    CREATE VIEW transfer_gate AS
    SELECT evaluated.*,
           CASE WHEN reason IS NULL THEN 'send'
                WHEN reason IN ('data_loss', 'not_verified', 'name_check', 'under_review', 'frozen', 'paused',
                                'chargeback_check')
                THEN 'wait' ELSE 'cancel' END AS verdict
    FROM ({_WITHDRAWALS} UNION ALL {_SHOP_PAYOUTS}
          UNION ALL {_REFUNDS} UNION ALL {_CREDIT_RETURNS}) AS evaluated
    """,
    # All that the connector may read. It learns the reason for a cancellation, which it must report.
    # The gate has no row for a payment that operators have resolved, that a restore lost, or that was
    # submitted from another database.
    f"""
    CREATE VIEW transfer_verdicts AS
    SELECT c.end_to_end_id,
           CASE WHEN g.verdict IS NOT NULL THEN g.verdict
                WHEN {_DATA_LOSS} THEN 'wait'
                WHEN e.verdict = 'not_made' THEN 'cancel'
                WHEN {_is_paused("'*'")} THEN 'wait' ELSE 'send' END AS verdict,
           CASE WHEN g.verdict = 'cancel' THEN g.reason
                WHEN e.verdict = 'not_made' THEN e.verdict END AS reason
    FROM connector.transfers AS c
    LEFT JOIN LATERAL (
        SELECT is_open, verdict, reason FROM transfer_gate WHERE end_to_end_id = c.end_to_end_id LIMIT 1
    ) AS g ON g.is_open
    LEFT JOIN ended_instructions AS e ON e.end_to_end_id = c.end_to_end_id
    """,
    # A connector of the previous release puts these into no file.
    """
    CREATE OR REPLACE VIEW unverified_transfers AS
    SELECT end_to_end_id FROM transfer_gate WHERE is_open AND verdict <> 'send'
    """,
)


def upgrade() -> None:
    for statement in _STATEMENTS:
        op.execute(statement)
