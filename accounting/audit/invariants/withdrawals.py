"""Withdrawal and payout invariants: password checks, dual control, and agreement with the bank."""

from typing import Final

from accounting.audit.invariants.check import Check, listed
from accounting.derived_ids import derived_id
from infra.postgres.names import are_different_people, is_same_person
from ledger.postings import PostingKind

# Funds are reserved once the password is accepted, also if the withdrawal is pending or later cancelled.
_WITHDRAWALS_HAD_ONE_PASSWORD = f"""
    SELECT w.shop_id || '/' || w.withdrawal_id AS example,
           CASE WHEN w.state IN ('accepted', 'pending') OR w.pending_reason IS NOT NULL THEN
               reserved.amount_minor IS DISTINCT FROM w.amount_minor
               OR (reserved.shop_id, reserved.seller_id, reserved.currency)
                  IS DISTINCT FROM (w.shop_id, w.seller_id, w.currency)
               -- Imported and scheduled withdrawals, and payouts for closed shops, have their own checks.
               OR (w.adopted_at IS NULL AND s.payout_id IS NULL AND w.schedule_id IS NULL
                   AND (coalesce(checked.accepted, 0) <> 1 OR checked.others <> 0))
           ELSE reserved.posting_id IS NOT NULL
           END AS broken
    FROM withdrawals AS w
    LEFT JOIN postings AS reserved
        ON reserved.cause_id = w.payout_id AND reserved.kind = '{PostingKind.PAYOUT_RESERVED}'
    LEFT JOIN seller_payouts AS s ON s.payout_id = w.payout_id AND s.state = 'approved'
    LEFT JOIN (
        SELECT a.payout_id, count(*) FILTER (WHERE a.state = 'accepted') AS accepted,
               count(*) FILTER (
                   WHERE (a.shop_id, a.seller_id, a.event_id, a.destination_id)
                         IS DISTINCT FROM (x.shop_id, x.seller_id, x.event_id, x.destination_id)
               ) AS others
        FROM password_attempts AS a JOIN withdrawals AS x ON x.payout_id = a.payout_id
        WHERE a.purpose = 'withdrawal'
        GROUP BY a.payout_id
    ) AS checked ON checked.payout_id = w.payout_id
"""

# The seller owes only the part that was not withdrawable, and only while the bank has kept the money.
_ADOPTIONS_ARE_ON_RECORD = f"""
    SELECT coalesce(w.shop_id || '/' || w.withdrawal_id, advanced.cause_id::text) AS example,
           w.adopted_at IS NULL OR t.payout_id IS NULL OR t.state = 'ready'
           OR NOT EXISTS (SELECT FROM operator_actions AS o
                          WHERE o.action = 'payout_adopted' AND o.details ->> 'payout_id' = w.payout_id::text)
           OR coalesce(advanced.amount_minor, 0) > w.amount_minor AS broken
    FROM (SELECT * FROM withdrawals WHERE adopted_at IS NOT NULL) AS w
    LEFT JOIN transfers AS t ON t.payout_id = w.payout_id
    FULL JOIN (SELECT * FROM postings WHERE kind = '{PostingKind.PAYOUT_ADVANCED}') AS advanced
        ON advanced.cause_id = w.payout_id
"""

_CLOSED_SHOPS_PAYOUTS_WERE_APPROVED = f"""
    SELECT s.shop_id || '/' || s.seller_id || ' ' || s.payout_id AS example,
           CASE WHEN s.state = 'approved' THEN
               {is_same_person("s.decided_by", "s.proposed_by")} OR s.decided_at < s.not_before
               OR (w.shop_id, w.seller_id, w.currency, w.amount_minor, w.destination_id, w.state)
                  IS DISTINCT FROM
                  (s.shop_id, s.seller_id, s.currency, s.amount_minor, s.destination_id, 'accepted')
           ELSE w.payout_id IS NOT NULL END AS broken
    FROM seller_payouts AS s LEFT JOIN withdrawals AS w ON w.payout_id = s.payout_id
    UNION ALL
    -- An account that operators registered is paid in no other way.
    SELECT w.shop_id || '/' || w.withdrawal_id, s.payout_id IS NULL
    FROM destinations AS d JOIN withdrawals AS w USING (shop_id, seller_id, destination_id)
    LEFT JOIN seller_payouts AS s ON s.payout_id = w.payout_id
    WHERE d.is_by_operators AND w.reserved_at IS NOT NULL AND w.adopted_at IS NULL
"""

_DEBTS_ARE_REPAID_BY_WHAT_CAME_BACK = f"""
    SELECT coalesce(w.shop_id || '/' || w.withdrawal_id, repaid.cause_id::text) AS example,
           w.payout_id IS NULL OR repaid.amount_minor > w.amount_minor
           OR NOT coalesce(t.state IN ('failed', 'returned')
                           OR again.cause_id IS NULL AND e.verdict = 'not_made',
                           w.state = 'rejected' AND w.pending_reason IS NOT NULL) AS broken
    FROM postings AS repaid
    LEFT JOIN (
        -- A payout that was resolved as failed, then paid late and returned, repays the debt twice.
        SELECT payout_id, {derived_id("'paid_late_and_returned'", "payout_id")} AS cause_id
        FROM ended_instructions WHERE payout_id IS NOT NULL AND verdict = 'not_made'
    ) AS again ON again.cause_id = repaid.cause_id
    LEFT JOIN withdrawals AS w ON w.payout_id = coalesce(again.payout_id, repaid.cause_id)
    LEFT JOIN transfers AS t ON t.payout_id = w.payout_id
    LEFT JOIN ended_instructions AS e ON e.payout_id = w.payout_id
    WHERE repaid.kind = '{PostingKind.DEBT_REPAID}'
"""

_CANCELLED_MONEY_IS_BACK = f"""
    SELECT w.shop_id || '/' || w.withdrawal_id AS example,
           CASE WHEN w.state = 'rejected' AND w.pending_reason IS NOT NULL
                THEN cancelled.amount_minor IS DISTINCT FROM w.amount_minor
                ELSE cancelled.posting_id IS NOT NULL END AS broken
    FROM withdrawals AS w
    LEFT JOIN postings AS cancelled
        ON cancelled.cause_id = w.payout_id AND cancelled.kind = '{PostingKind.PAYOUT_CANCELLED}'
    WHERE w.pending_reason IS NOT NULL OR cancelled.posting_id IS NOT NULL
"""

# The names are compared as the database compares them when they are written.
_REVIEWS_WERE_APPROVED = f"""
    SELECT w.shop_id || '/' || w.withdrawal_id AS example,
           CASE WHEN w.state = 'pending' AND w.pending_reason = 'over_limit'
           -- A password change, or the rejection of another, puts even an approved one back into review.
           THEN r.decided_at IS NOT NULL
                AND NOT (r.verdict = 'approve' AND w.over_limit IN ('password_changed', 'account_refused'))
           ELSE r.decided_at IS NULL
                OR r.verdict IS DISTINCT FROM CASE w.state WHEN 'rejected' THEN 'reject' ELSE 'approve' END
                OR {is_same_person("r.proposed_by", "r.decided_by")} END AS broken
    FROM withdrawals AS w LEFT JOIN withdrawal_reviews AS r ON r.payout_id = w.payout_id
    LEFT JOIN postings AS repaid
        ON repaid.cause_id = w.payout_id AND repaid.kind = '{PostingKind.DEBT_REPAID}'
    -- A cooling-off alone needs no review, unless the withdrawal was rejected or a review was begun.
    WHERE (w.over_limit IS NOT NULL AND NOT (w.state = 'pending' AND w.pending_reason = 'cooling_off')
           OR w.state = 'rejected' AND w.pending_reason IS NOT NULL)
      AND w.reason IS DISTINCT FROM 'unknown_destination'
      AND (w.reason IS DISTINCT FROM 'insufficient_funds' OR repaid.posting_id IS NULL)
    UNION ALL
    -- An accepted withdrawal is cancelled if and only if two operators have rejected it.
    SELECT w.shop_id || '/' || w.withdrawal_id,
           (r.verdict = 'reject' AND r.decided_at IS NOT NULL) IS TRUE
           <> (t.cancel_reason IS NOT DISTINCT FROM 'cancelled')
    FROM withdrawals AS w JOIN transfers AS t ON t.payout_id = w.payout_id
    LEFT JOIN transfer_reviews AS r ON r.payout_id = w.payout_id
    WHERE t.cancel_reason = 'cancelled' OR r.payout_id IS NOT NULL
"""

_REMOVED_DESTINATIONS_ARE_UNUSED = """
    SELECT concat_ws('/', shop_id, seller_id, destination_id) AS example,
           (d.removed_at IS NULL) <> (requested.shop_id IS NULL) AS broken
    FROM (SELECT * FROM destinations WHERE removed_at IS NOT NULL) AS d
    FULL JOIN (
        SELECT shop_id, seller_id, destination_id FROM password_attempts
        WHERE purpose = 'destination_removal' AND state = 'accepted'
        UNION
        SELECT split_part(subject, '/', 1), substr(subject, strpos(subject, '/') + 1),
               details ->> 'destination_id'
        FROM operator_actions WHERE action = 'destination_removed'
    ) AS requested USING (shop_id, seller_id, destination_id)
    UNION ALL
    SELECT w.shop_id || '/' || w.withdrawal_id,
           CASE WHEN d.removed_at IS NULL THEN true
                -- A transaction reads the clock before it waits for the seller's lock.
                ELSE w.adopted_at IS NULL AND w.reserved_at > d.removed_at + interval '1 minute' END
    FROM withdrawals AS w
    LEFT JOIN destinations AS d USING (shop_id, seller_id, destination_id)
    LEFT JOIN transfers AS t ON t.payout_id = w.payout_id
    WHERE w.reserved_at IS NOT NULL AND (
        d.removed_at IS NOT NULL OR w.reason = 'unknown_destination'
        OR t.state = 'failed' AND t.sent_at IS NULL AND t.reason IS DISTINCT FROM 'insufficient_funds'
           AND t.cancel_reason IS NULL)
"""

# Erased passwords and overwritten accounts are exempt from decryption, so each needs its operator action.
_ERASURES_ARE_ON_RECORD = """
    WITH erasures AS (SELECT subject, details FROM operator_actions WHERE action = 'seller_erased')
    SELECT shop_id || '/' || seller_id AS example,
           CASE WHEN erased_at IS NULL THEN password_hash = ''
                ELSE password_hash <> '' OR named.subject IS NULL END AS broken
    FROM sellers
    LEFT JOIN (SELECT DISTINCT subject FROM erasures) AS named ON named.subject = shop_id || '/' || seller_id
    UNION ALL
    SELECT concat_ws('/', shop_id, seller_id, destination_id),
           erased_at IS NULL OR removed_at IS NULL OR named.subject IS NULL
    FROM destinations
    LEFT JOIN (
        SELECT DISTINCT subject, jsonb_array_elements_text(details -> 'destinations') AS id FROM erasures
    ) AS named ON (named.subject, named.id) = (shop_id || '/' || seller_id, destination_id)
    WHERE erased_at IS NOT NULL OR details_encrypted = ''
"""

_NOTHING_LEFT_BEFORE_ITS_COOLING_OFF = """
    SELECT w.shop_id || '/' || w.withdrawal_id AS example,
           w.state = 'accepted' AND (w.decided_at < w.pending_until OR t.created_at < w.pending_until)
           AS broken
    FROM withdrawals AS w LEFT JOIN transfers AS t ON t.payout_id = w.payout_id
    WHERE w.pending_until IS NOT NULL
"""

# An instruction is timestamped before the freeze check, so the end of a freeze has a one-minute tolerance.
_NOTHING_LEFT_TO_FROZEN_SELLERS = """
    SELECT w.shop_id || '/' || w.withdrawal_id AS example,
           coalesce(w.adopted_at IS NULL AND t.sent_at > f.frozen_at
                    -- A transfer that is refused as it is marked was cancelled, not submitted.
                    AND t.refused_at IS DISTINCT FROM t.sent_at
                    AND t.sent_at < coalesce(f.ended_at - interval '1 minute', 'infinity'), false) AS broken
    FROM seller_freezes AS f
    JOIN withdrawals AS w ON (w.shop_id, w.seller_id) = (f.shop_id, f.seller_id)
    LEFT JOIN transfers AS t ON t.payout_id = w.payout_id
"""

# The change and its attempt are written in one transaction, with the same timestamp.
_PASSWORDS_CHANGED_RIGHTLY = f"""
    SELECT s.shop_id || '/' || s.seller_id AS example,
           CASE WHEN s.password_changed_at > s.enrolled_at THEN NOT EXISTS (
               SELECT FROM password_attempts AS a
               WHERE (a.shop_id, a.seller_id, a.state) = (s.shop_id, s.seller_id, 'accepted')
                 AND a.decided_at = s.password_changed_at AND a.purpose <> 'withdrawal'
                 AND (a.purpose = 'password_change' OR (a.purpose = 'enrolment' AND EXISTS (
                     SELECT FROM password_resets AS r
                     WHERE (r.shop_id, r.seller_id) = (s.shop_id, s.seller_id) AND r.decided_by IS NOT NULL
                       AND {are_different_people("r.proposed_by", "r.decided_by")}
                       AND s.password_changed_at BETWEEN r.decided_at
                           AND least(r.valid_until, r.cancelled_at))))
           ) ELSE false END
           OR (s.password_reset_until IS NOT NULL AND NOT EXISTS (
               SELECT FROM password_resets AS r
               WHERE (r.shop_id, r.seller_id, r.valid_until)
                   = (s.shop_id, s.seller_id, s.password_reset_until)
                 AND r.decided_by IS NOT NULL AND r.cancelled_at IS NULL
                 AND {are_different_people("r.proposed_by", "r.decided_by")})) AS broken
    FROM sellers AS s
    WHERE s.password_changed_at <> s.enrolled_at OR s.password_reset_until IS NOT NULL
"""

_ONE_INSTRUCTION_PER_WITHDRAWAL = """
    SELECT coalesce(p.example, t.payout_id::text) AS example,
           CASE WHEN p.goes
                THEN t.end_to_end_id IS DISTINCT FROM replace(p.payout_id::text, '-', '')
                ELSE t.payout_id IS NOT NULL END AS broken
    FROM (
        SELECT payout_id, shop_id || '/' || withdrawal_id AS example, state = 'accepted' AS goes
        FROM withdrawals
        UNION ALL
        SELECT payout_id, shop_id || '/' || reference, state = 'approved' FROM shop_payouts
    ) AS p FULL JOIN transfers AS t ON t.payout_id = p.payout_id
"""

_SHOP_PAYOUTS_WERE_APPROVED = f"""
    SELECT p.shop_id || '/' || p.reference AS example,
           CASE WHEN p.state = 'approved' THEN
               {is_same_person("p.decided_by", "p.proposed_by")}
               OR (reserved.amount_minor, reserved.shop_id, reserved.currency)
                  IS DISTINCT FROM (p.amount_minor, p.shop_id, p.currency)
               OR reserved.kind IS DISTINCT FROM CASE p.source
                   WHEN 'fees' THEN '{PostingKind.FEES_PAYOUT_RESERVED}'
                   ELSE '{PostingKind.RECOVERED_PAYOUT_RESERVED}' END
           ELSE reserved.posting_id IS NOT NULL END AS broken
    FROM shop_payouts AS p
    LEFT JOIN postings AS reserved ON reserved.cause_id = p.payout_id
        AND reserved.kind IN ('{PostingKind.FEES_PAYOUT_RESERVED}',
                              '{PostingKind.RECOVERED_PAYOUT_RESERVED}')
"""

# Posting kinds for both seller payouts and platform balance payouts.
_PAID_LATE: Final = listed(
    [
        PostingKind.PAYOUT_PAID_LATE,
        PostingKind.FEES_PAYOUT_PAID_LATE,
        PostingKind.RECOVERED_PAYOUT_PAID_LATE,
    ]
)
_SETTLED: Final = f"{listed([PostingKind.PAYOUT_SETTLED, PostingKind.SHOP_PAYOUT_SETTLED])}, {_PAID_LATE}"
_FAILED: Final = listed(
    [PostingKind.PAYOUT_FAILED, PostingKind.FEES_PAYOUT_FAILED, PostingKind.RECOVERED_PAYOUT_FAILED]
)
_RETURNED: Final = listed(
    [PostingKind.PAYOUT_RETURNED, PostingKind.FEES_PAYOUT_RETURNED, PostingKind.RECOVERED_PAYOUT_RETURNED]
)

_PAYOUTS_FOLLOW_THE_BANK = f"""
    SELECT t.end_to_end_id AS example,
           (coalesce(booked.settled, 0), coalesce(booked.failed, 0), coalesce(booked.returned, 0))
           <> (CASE WHEN t.state IN ('settled', 'returned') THEN p.amount_minor ELSE 0 END,
               CASE WHEN t.state = 'failed' OR booked.late > 0 THEN p.amount_minor ELSE 0 END,
               CASE WHEN t.state = 'returned' THEN coalesce(t.returned_minor, p.amount_minor) ELSE 0 END)
           OR coalesce(t.returned_minor, p.amount_minor) + t.made_good_minor NOT BETWEEN 1 AND p.amount_minor
           OR (t.settled_at IS NOT NULL) <> (t.state IN ('settled', 'returned'))
           OR (t.ended_at IS NOT NULL) <> (t.state IN ('settled', 'failed', 'returned'))
           OR (t.state <> 'ready' AND t.sent_at IS NULL
               AND (t.state, t.reason) IS DISTINCT FROM ('failed', 'destination_removed')
               AND (t.state, t.reason, t.cancel_reason) IS DISTINCT FROM ('failed', 'cancelled', 'cancelled')
               -- The seller incurred a debt after the acceptance.
               AND (t.state, t.reason) IS DISTINCT FROM ('failed', 'insufficient_funds'))
           -- Only a payout that operators resolved as failed can be paid late.
           OR (coalesce(booked.late, 0) > 0 AND e.verdict IS DISTINCT FROM 'not_made') AS broken
    FROM transfers AS t
    LEFT JOIN payouts AS p ON p.payout_id = t.payout_id
    LEFT JOIN ended_instructions AS e ON e.end_to_end_id = t.end_to_end_id
    LEFT JOIN (
        SELECT cause_id,
               sum(amount_minor) FILTER (WHERE kind IN ({_PAID_LATE})) AS late,
               sum(amount_minor) FILTER (WHERE kind IN ({_SETTLED})) AS settled,
               sum(amount_minor) FILTER (WHERE kind IN ({_FAILED})) AS failed,
               sum(amount_minor) FILTER (WHERE kind IN ({_RETURNED})) AS returned
        FROM postings
        WHERE kind IN ({_SETTLED}, {_FAILED}, {_RETURNED})
        GROUP BY cause_id
    ) AS booked ON booked.cause_id = t.payout_id
"""

_DIFFERENCES_ARE_MADE_GOOD = f"""
    SELECT concat_ws('/', shop_id, seller_id, currency) AS example,
           coalesce(booked.minor, 0) <> coalesce(given.minor, 0) AS broken
    FROM (
        SELECT shop_id, seller_id, currency, sum(amount_minor) AS minor FROM postings
        WHERE kind = '{PostingKind.DIFFERENCE_RETURNED}' GROUP BY shop_id, seller_id, currency
    ) AS booked
    FULL JOIN (
        SELECT shop_id, seller_id, currency, sum(t.made_good_minor) AS minor
        FROM transfers AS t JOIN withdrawals AS w ON w.payout_id = t.payout_id
        WHERE t.made_good_minor > 0 GROUP BY shop_id, seller_id, currency
    ) AS given USING (shop_id, seller_id, currency)
"""

CHECKS: Final = (
    Check(
        7,
        "withdrawals_had_one_password",
        "money was reserved only after one accepted password for that withdrawal",
        _WITHDRAWALS_HAD_ONE_PASSWORD,
    ),
    Check(
        7,
        "cancelled_money_is_back",
        "the money of a withdrawal rejected in review became withdrawable again, once",
        _CANCELLED_MONEY_IS_BACK,
    ),
    Check(
        7,
        "reviews_had_two_names",
        "no withdrawal was approved over a limit, or rejected, without dual control",
        _REVIEWS_WERE_APPROVED,
    ),
    Check(
        7,
        "nothing_left_before_its_cooling_off",
        "no withdrawal proceeded before its cooling-off ended",
        _NOTHING_LEFT_BEFORE_ITS_COOLING_OFF,
    ),
    Check(
        7,
        "nothing_left_to_frozen_sellers",
        "no payout was submitted to the bank for a frozen seller",
        _NOTHING_LEFT_TO_FROZEN_SELLERS,
    ),
    Check(
        7,
        "removed_destinations_are_unused",
        "a destination is removed if and only if its seller or an operator asked, and is not used afterwards",
        _REMOVED_DESTINATIONS_ARE_UNUSED,
    ),
    Check(
        7,
        "erasures_are_on_record",
        "no password or account was erased without an operator action, and no erased seller has a password",
        _ERASURES_ARE_ON_RECORD,
    ),
    Check(
        7,
        "passwords_changed_rightly",
        "no password was replaced without the old password or dual control",
        _PASSWORDS_CHANGED_RIGHTLY,
    ),
    Check(
        7,
        "adoptions_are_on_record",
        "each payout imported after a restore has an operator action and a bank status query",
        _ADOPTIONS_ARE_ON_RECORD,
    ),
    Check(
        7,
        "closed_shops_payouts_had_two_names",
        "no seller of a closed shop was paid without dual control or before the objection period ended",
        _CLOSED_SHOPS_PAYOUTS_WERE_APPROVED,
    ),
    Check(
        7,
        "debts_are_repaid_by_what_came_back",
        "debts were repaid from a payout only after its return, and by at most the returned amount",
        _DEBTS_ARE_REPAID_BY_WHAT_CAME_BACK,
    ),
    Check(
        7,
        "shop_payouts_had_two_names",
        "no platform balance was paid out without dual control or above the approved amount",
        _SHOP_PAYOUTS_WERE_APPROVED,
    ),
    Check(
        7,
        "one_instruction_per_withdrawal",
        "every accepted payout has exactly one bank instruction, and no other payout has any",
        _ONE_INSTRUCTION_PER_WITHDRAWAL,
    ),
    Check(
        7,
        "payouts_follow_the_bank",
        "payouts are booked as the bank settled, rejected or returned them",
        _PAYOUTS_FOLLOW_THE_BANK,
    ),
    Check(
        7,
        "differences_are_made_good",
        "compensation for payouts returned short matches the operators' decisions",
        _DIFFERENCES_ARE_MADE_GOOD,
    ),
)
