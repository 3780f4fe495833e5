"""SQL for the first approvals that earlier releases recorded only in their subjects' tables."""

from typing import Final

# The undecided drafts, each with the options of the command that proposed it.
DRAFTS_SQL: Final = """
    SELECT 'withdrawal ' || r.verdict AS command, w.shop_id || '/' || w.withdrawal_id AS subject,
           jsonb_build_object('shop', w.shop_id, 'withdrawal', w.withdrawal_id) AS content,
           w.amount_minor, w.currency, r.proposed_by, r.proposed_why, r.proposed_at,
           CAST(NULL AS timestamptz) AS not_before
    FROM withdrawal_reviews AS r JOIN withdrawals AS w USING (payout_id)
    WHERE r.decided_at IS NULL AND w.state = 'pending'
    UNION ALL
    SELECT 'shop payout propose', shop_id || '/' || reference,
           jsonb_build_object('shop', shop_id, 'reference', reference, 'source', source,
                              'destination', destination_id),
           amount_minor, currency, proposed_by, proposed_why, proposed_at, NULL
    FROM shop_payouts WHERE state = 'proposed'
    UNION ALL
    SELECT 'seller reset-password', shop_id || '/' || seller_id,
           jsonb_build_object('shop', shop_id, 'seller', seller_id, 'event', event_id),
           NULL, NULL, proposed_by, proposed_why, proposed_at, NULL
    FROM password_resets WHERE decided_at IS NULL AND cancelled_at IS NULL
    UNION ALL
    SELECT 'seller payout propose', shop_id || '/' || seller_id,
           jsonb_build_object('shop', shop_id, 'seller', seller_id, 'destination', destination_id),
           NULL, NULL, proposed_by, proposed_why, proposed_at,
           max(not_before) OVER (PARTITION BY shop_id, seller_id, destination_id)
    FROM seller_payouts WHERE state = 'proposed'
"""
