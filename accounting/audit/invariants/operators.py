"""
Operator invariants: every change names an operator, and dual control uses two different logins.

They apply from `proven_since`, the time at which operators began to be identified by database login.
"""

from typing import Final

from accounting.audit.invariants.check import OVERLAP, Check, listed
from accounting.journal.safeguard_log import (
    ACCEPTED,
    CHANGES_HAVE_ACTIONS,
    LOG_IS_CHAINED,
    ROWS_MATCH_THE_LOG,
    UNAUTHENTICATED_ACTIONS,
)

# Actions that need dual control regardless of the amount.
_DUAL_CONTROL_ACTIONS: Final = (
    *("claim_undone", "debit_decided", "refund_ended", "shop_payout_ended", "withdrawal_ended"),
    *("credit_combined", "credit_return_ended", "credit_sent_back", "difference_booked", "match_undone"),
    *("bank_payments_cancelled", "shortage_accepted", "credit_split", "debt_repaid", ACCEPTED),
    *("refund_cancelled", "card_order_corrected"),
)


def _was_operator(login: str, moment: str, roles: str = "o.roles") -> str:
    """SQL for whether a login belonged to an operator with one of these roles at a given time."""
    return (
        f"EXISTS (SELECT FROM operators AS o WHERE o.login = {login} AND o.roles && {roles}"
        f" AND o.added_at <= {moment} AND (o.removed_at IS NULL OR {moment} <= o.removed_at))"
    )


# Operators may remove themselves, and that action is recorded just after the removal.
_ACTIONS_ARE_OPERATORS = f"""
    SELECT 'action ' || a.action_id || ' by ' || coalesce(a.database_login, 'nobody') AS example,
           NOT {_was_operator("a.database_login", "a.acted_at")}
           AND NOT (a.action = 'operator_removed' AND EXISTS (
               SELECT FROM operators AS o
               WHERE (o.login, o.name, o.removed_by) = (a.database_login, a.subject, a.subject)
                 AND a.acted_at BETWEEN o.removed_at AND o.removed_at + {OVERLAP})) AS broken
    FROM operator_actions AS a JOIN deployment ON a.acted_at >= proven_since
    WHERE a.action NOT IN ({listed(list(UNAUTHENTICATED_ACTIONS))})
"""

_CHANGES_ARE_ON_RECORD = f"""
    SELECT example, broken FROM ({CHANGES_HAVE_ACTIONS}) AS safeguards
    UNION ALL
    SELECT 'claim ' || c.claim_id, NOT EXISTS (
        SELECT FROM operator_actions WHERE details ->> 'claim_id' = c.claim_id::text)
    FROM claims AS c JOIN deployment ON c.made_at >= proven_since
    WHERE c.cause = 'operator'
    UNION ALL
    -- This flag lets orders be released that the debit would otherwise block.
    SELECT 'debit ' || d.bank_id || '/' || d.statement_line, NOT EXISTS (
        SELECT FROM operator_actions
        WHERE subject = d.bank_id || '/' || d.statement_line AND action = 'debit_decided')
    FROM bank_debits AS d JOIN deployment ON proven_since IS NOT NULL
    WHERE d.takes_nothing
"""

_TWO_LOGINS_AGREED = f"""
    SELECT 'proposal ' || p.proposal_id AS example,
           p.decided_login = p.proposed_login
           OR NOT {_was_operator("p.proposed_login", "p.proposed_at")}
           OR NOT {_was_operator("p.decided_login", "p.decided_at", "coalesce(p.takes_role, o.roles)")}
               AS broken
    FROM proposals AS p WHERE p.state IN ('approved', 'done') AND p.decided_login IS NOT NULL
    UNION ALL
    -- In single-operator mode the action records that there was no approver.
    SELECT 'action ' || a.action_id,
           p.decided_login IS NULL AND a.details ->> 'second_operator' NOT LIKE '(nobody else%'
    FROM operator_actions AS a
    JOIN deployment ON a.acted_at >= proven_since
    LEFT JOIN proposals AS p USING (proposal_id)
    WHERE a.action IN ({listed(_DUAL_CONTROL_ACTIONS)})
"""

CHECKS: Final = (
    Check(
        11,
        "actions_are_of_operators",
        "since operators are authenticated by login, each change was made by an operator's login",
        _ACTIONS_ARE_OPERATORS,
    ),
    Check(
        11,
        "changes_are_on_record",
        "each change to a safeguard, manual clawback and dismissed debit has its operator action",
        _CHANGES_ARE_ON_RECORD,
    ),
    Check(
        11,
        "safeguards_match_their_log",
        "keys, limits, operators and the other safeguards are exactly what was last logged",
        ROWS_MATCH_THE_LOG,
    ),
    Check(
        11,
        "safeguard_log_is_chained",
        "no entry of the safeguard log was edited, deleted or inserted behind the hash chain",
        LOG_IS_CHAINED,
    ),
    Check(
        11,
        "two_logins_agreed",
        "each dual-control action had two operators, each with their own login and role",
        _TWO_LOGINS_AGREED,
    ),
)
