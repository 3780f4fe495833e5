"""Operator invariants: since `proven_since`, every change has an operator, and dual control two logins."""

from typing import Final

from infra.books.invariants.check import Check, listed

# Actions that the table owner performs without being an operator.
_OF_THE_OWNER: Final = (
    "forgetting_ended",
    "ledger_resealed",
    "operator_added",
    "replay_asked_for",
    "replay_given_up",
)
# Actions that need dual control regardless of the amount.
_OF_TWO: Final = (
    *("claim_undone", "debit_decided", "refund_ended", "shop_payout_ended", "withdrawal_ended"),
    *("credit_combined", "credit_return_ended", "credit_sent_back", "difference_booked", "match_undone"),
    "shortage_accepted",
)


def _was_operator(login: str, moment: str, roles: str = "o.roles") -> str:
    """SQL for whether a login was an operator's at a moment, with one of these roles."""
    return (
        f"EXISTS (SELECT FROM operators AS o WHERE o.login = {login} AND o.roles && {roles}"
        f" AND o.added_at <= {moment} AND (o.removed_at IS NULL OR {moment} <= o.removed_at))"
    )


_ACTIONS_ARE_OPERATORS = f"""
    SELECT 'action ' || a.action_id || ' by ' || coalesce(a.database_login, 'nobody') AS example,
           NOT {_was_operator("a.database_login", "a.acted_at")} AS broken
    FROM operator_actions AS a JOIN deployment ON a.acted_at >= proven_since
    WHERE a.action NOT IN ({listed(_OF_THE_OWNER)})
"""

_CHANGES_ARE_ON_RECORD = """
    SELECT 'shop ' || s.shop_id AS example,
           last.after IS NULL
           OR (last.after ->> 'funding', last.after ->> 'fee_bps', last.after ->> 'protection_days')
              IS DISTINCT FROM (s.funding, s.fee_bps::text, s.protection_days::text) AS broken
    FROM shops AS s
    JOIN deployment ON proven_since IS NOT NULL
    LEFT JOIN LATERAL (
        SELECT details -> 'after' AS after FROM operator_actions
        WHERE subject = s.shop_id AND action IN ('shop_added', 'shop_terms_changed')
        ORDER BY action_id DESC LIMIT 1
    ) AS last ON true
    WHERE last.after IS NOT NULL OR s.created_at >= proven_since
    UNION ALL
    SELECT 'key ' || k.key_id, NOT EXISTS (
        SELECT FROM operator_actions
        WHERE action = k.sender_kind || '_key_added' AND details ->> 'key_id' = k.key_id::text)
    FROM sender_keys AS k JOIN deployment ON k.created_at >= proven_since
    UNION ALL
    SELECT 'claim ' || c.claim_id, NOT EXISTS (
        SELECT FROM operator_actions WHERE details ->> 'claim_id' = c.claim_id::text)
    FROM claims AS c JOIN deployment ON c.made_at >= proven_since
    WHERE c.cause = 'operator'
    UNION ALL
    SELECT 'limits of ' || l.shop_id || ' ' || l.currency, NOT EXISTS (
        SELECT FROM operator_actions
        WHERE action = 'withdrawal_limits_changed' AND details ->> 'currency' = l.currency
          AND subject = CASE l.scope WHEN 'shop' THEN 'shop ' || l.shop_id || ' as a whole'
                                     WHEN 'sellers' THEN 'each seller of ' || l.shop_id
                                     ELSE 'seller ' || l.shop_id || '/' || l.seller_id END
          AND (details -> 'after' ->> 'per_withdrawal', details -> 'after' ->> 'per_day',
               details -> 'after' ->> 'per_hour')
              IS NOT DISTINCT FROM
              (l.per_withdrawal_minor::text, l.per_day_minor::text, l.per_hour_count::text))
    FROM withdrawal_limits AS l JOIN deployment ON l.changed_at >= proven_since
"""

_TWO_LOGINS_AGREED = f"""
    SELECT 'proposal ' || p.proposal_id AS example,
           p.decided_login = p.proposed_login
           OR NOT {_was_operator("p.proposed_login", "p.proposed_at")}
           OR NOT {_was_operator("p.decided_login", "p.decided_at", "coalesce(p.takes_role, o.roles)")}
               AS broken
    FROM proposals AS p WHERE p.state IN ('approved', 'done') AND p.decided_login IS NOT NULL
    UNION ALL
    -- Of a team of one the action says that nobody else was there.
    SELECT 'action ' || a.action_id,
           p.decided_login IS NULL AND a.details ->> 'second_operator' NOT LIKE '(nobody else%'
    FROM operator_actions AS a
    JOIN deployment ON a.acted_at >= proven_since
    LEFT JOIN proposals AS p USING (proposal_id)
    WHERE a.action IN ({listed(_OF_TWO)})
"""

CHECKS: Final = (
    Check(
        11,
        "actions_are_of_operators",
        "since who acts is proven each change came by a login that was an operator's then",
        _ACTIONS_ARE_OPERATORS,
    ),
    Check(
        11,
        "changes_are_on_record",
        "since then terms, keys, limits and claims are what operators made them",
        _CHANGES_ARE_ON_RECORD,
    ),
    Check(
        11,
        "two_logins_agreed",
        "what takes two had two operators, each by a login and with a role of their own",
        _TWO_LOGINS_AGREED,
    ),
)
