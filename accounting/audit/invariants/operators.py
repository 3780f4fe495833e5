"""
Operator invariants: every change names an operator, and dual control uses two different logins.

They apply from `proven_since`, the time at which operators began to be identified by database login.
"""

from collections.abc import Mapping
from typing import Final

from accounting.audit.invariants.check import OVERLAP, Check, listed
from accounting.journal.safeguard_log import (
    ACCEPTED,
    CHANGES_HAVE_ACTIONS,
    LOG_IS_CHAINED,
    ROWS_MATCH_THE_LOG,
    UNAUTHENTICATED_ACTIONS,
)

# Each command under dual control, with the action that it logs. The lists are independent of the commands'
# policies, and a test holds the two equal.
ALWAYS: Final = {
    "actions accept": ACCEPTED,
    "bank account assign": "cash_assigned",
    "bank account instructions": "bank_account_receives",
    "bank files add": "bank_files_added",
    "bank files cancel": "bank_payments_cancelled",
    "bank files confirm": "bank_list_confirmed",
    "bank files discard": "bank_file_discarded",
    "bank files left-out": "bank_payments_cancelled",
    "bank files lost": "bank_files_lost",
    "bank files read-anyway": "bank_file_read_anyway",
    "bank files resolve": "bank_file_resolved",
    "book charge": "line_booked",
    "book difference": "difference_booked",
    "book funding": "line_booked",
    "book interest": "line_booked",
    "book write-off": "line_booked",
    "claim undo": "claim_undone",
    "loss assign": "loss_assigned",
    "loss withdraw": "loss_withdrawn",
    "order cancel": "order_cancelled",
    "order end-postponement": "postponement_ended",
    "order record-delivery": "delivery_recorded",
    "provider correct": "card_order_corrected",
    "provider match": "settlement_matched",
    "provider resolve": "settlement_line_resolved",
    "refund cancel": "refund_cancelled",
    "refund correct": "refund_corrected",
    "refund end": "refund_ended",
    "seller credit": "seller_credited",
    "seller destination add": "seller_destination_added",
    "seller erase": "seller_erased",
    "seller request-export": "seller_export_approved",
    "seller unfreeze": "seller_unfrozen",
    "seller verify": "seller_verified",
    "shop carry-over": "balances_carried_over",
    "shop close": "shop_closed",
    "shop deposit": "deposit_booked",
    "shop payout end": "shop_payout_ended",
    "suspense accept": "shortage_accepted",
    "suspense combine": "credit_combined",
    "suspense debit": "debit_decided",
    "suspense end": "credit_return_ended",
    "suspense match-file": "debit_assigned",
    "suspense match-refund": "refund_debit_matched",
    "suspense match-return": "return_matched",
    "suspense repay": "debt_repaid",
    "suspense return": "credit_sent_back",
    "suspense split": "credit_split",
    "suspense undo": "match_undone",
    "withdrawal approve-batch": "withdrawal_batch_approved",
    "withdrawal end": "withdrawal_ended",
}
IN_PRODUCTION: Final = {
    "bank account end": "bank_account_ended",
    "bank account payouts": "bank_account_pays_out",
    "bank key add": "bank_key_added",
    "provider add": "provider_added",
    "shop api-key add": "shop_api_key_added",
    "shop collection add": "shop_collection_added",
    "shop collection end": "shop_collection_ended",
    "shop destination add": "shop_destination_added",
    "shop key add": "shop_key_added",
    "shop page enable": "shop_page_enabled",
    "shop webhook set": "shop_webhook_set",
}
# These always need an approver too, but releases up to 0.13.0 asked for one only in production. Elsewhere the
# audit therefore checks those that waited for an approver or name one.
FORMERLY_IN_PRODUCTION: Final = {
    "payouts resume": "payouts_resumed",
    "releases resume": "releases_resumed",
    "seller unlock": "seller_unlocked",
}
# These need an approver above the limit for decisions, which the audit evaluates again.
DECISIONS: Final = {"dispute resolve": "dispute_resolved", "refund request": "refund_requested"}
# Whether these need an approver depends on a limit or an option, which the audit does not evaluate again. It
# checks those that waited for an approver or name one.
CONDITIONAL: Final = {
    "bank account add": "bank_account_added",
    "bank files review": "bank_payees_reviewed",
    "bound set": "bound_changed",
    "claim add": "claim_added",
    "keys rotate": "own_key_rotated",
    "operator add": "operator_added",
    "operator production": "production_unguarded",
    "quarantine discard": "message_discarded",
    "recover adopt payout": "payout_adopted",
    "recover adopt refund": "refund_adopted",
    "refund retry": "refund_retried",
    "refund settle": "refund_settled_by_hand",
    "seller limits": "withdrawal_limits_changed",
    "shop add": "shop_added",
    "shop create": "shop_added",
    "shop limits": "withdrawal_limits_changed",
    "shop onboard": "shop_added",
    "shop update": "shop_terms_changed",
    "suspense assign": "credit_assigned",
}
# These always need an approver, whatever the rest of their command does.
_WITH_OPTION: Final = {
    "shop update --verification off": "verification_ended",
    "shop update --no-require-passkey": "passkey_requirement_ended",
}
# The maker's action and the checker's.
TWO_CALLS: Final = {
    "seller payout approve": ("seller_payout_proposed", "seller_payout_approved"),
    "seller payout propose": ("seller_payout_proposed", "seller_payout_approved"),
    "seller reset-password": ("password_reset_proposed", "password_reset_opened"),
    "shop payout approve": ("shop_payout_proposed", "shop_payout_approved"),
    "shop payout propose": ("shop_payout_proposed", "shop_payout_approved"),
    "withdrawal approve": ("withdrawal_reviewed", "withdrawal_approved"),
    "withdrawal reject": ("withdrawal_reviewed", "withdrawal_rejected"),
}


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


def _was_production(moment: str) -> str:
    """SQL for whether the database was in production mode at a time; false before the safeguard log began."""
    return f"""coalesce((SELECT is_production FROM modes WHERE changed_at <= {moment}
                         ORDER BY change_id DESC LIMIT 1), false)"""


def _actions(commands: Mapping[str, str]) -> str:
    return listed(sorted(set(commands.values())))


_CHECKED_IN_PRODUCTION: Final = IN_PRODUCTION | FORMERLY_IN_PRODUCTION
_CALLS: Final = ", ".join(f"('{maker}', '{checker}')" for maker, checker in sorted(set(TWO_CALLS.values())))
# In single-operator mode the action records that there was no approver.
_WAS_ALONE: Final = "coalesce(a.details ->> 'second_operator' LIKE '(nobody else%', false)"

# Each version of the limit for decisions, and when it was in force.
_LIMITS: Final = """
    SELECT row_key[2] AS currency, changed_at AS since,
           lead(changed_at, 1, 'infinity') OVER (PARTITION BY row_key ORDER BY change_id) AS until,
           CAST(after ->> 'amount_minor' AS bigint) AS amount_minor,
           CAST(after ->> 'per_day_minor' AS bigint) AS per_day_minor
    FROM safeguard_changes WHERE table_name = 'bounds' AND row_key[1] = 'decisions'
"""
# The decisions that name their use of that limit, each with its operator's total of the day so far.
_LIMIT_USES: Final = """
    SELECT action_id, acted_at, database_login, details, used_minor, sum(used_minor) OVER (
               PARTITION BY operator, details ->> 'currency', date_trunc('day', acted_at, 'UTC')
               ORDER BY action_id) AS day_minor
    FROM operator_actions, CAST(details ->> 'limit_used' AS bigint) AS used_minor
    WHERE details ->> 'limit_used' IS NOT NULL
"""
# A decision counts as at least its refund, and a resolution also as what its sellers keep.
_IS_WITHIN_LIMIT: Final = f"""
    {_was_operator("u.database_login", "u.acted_at", "ARRAY['support', 'finance']")}
    AND u.used_minor >= (SELECT coalesce(sum(CAST(value AS bigint)), 0)
                         FROM jsonb_each_text(u.details -> 'parts'))
    AND (a.action <> 'dispute_resolved' OR u.used_minor >= (
        SELECT coalesce(sum(CAST(u.details -> 'kept' ->> h.seller_id AS bigint)), 0)
        FROM disputes AS d JOIN dispute_holds USING (dispute_key) JOIN holds AS h USING (hold_id)
        WHERE (d.shop_id, d.dispute_id)
            = (split_part(a.subject, '/', 1), substring(a.subject FROM '/(.*)'))))
    AND EXISTS (
        SELECT FROM limits AS l
        WHERE l.currency = u.details ->> 'currency' AND u.acted_at BETWEEN l.since AND l.until
          AND l.amount_minor >= greatest(u.used_minor, 1) AND l.per_day_minor >= greatest(u.day_minor, 1))
"""

_TWO_LOGINS_AGREED = f"""
    WITH modes AS MATERIALIZED (
        SELECT change_id, changed_at, after ->> 'production' = 'true' AS is_production
        FROM safeguard_changes WHERE table_name = 'deployment'
    ),
    limits AS MATERIALIZED ({_LIMITS})
    SELECT 'proposal ' || p.proposal_id AS example,
           p.decided_login = p.proposed_login
           OR NOT {_was_operator("p.proposed_login", "p.proposed_at")}
           OR NOT {_was_operator("p.decided_login", "p.decided_at", "coalesce(p.takes_role, o.roles)")}
               AS broken
    FROM proposals AS p WHERE p.state IN ('approved', 'done') AND p.decided_login IS NOT NULL
    UNION ALL
    SELECT 'action ' || a.action_id, p.decided_login IS NULL AND NOT {_WAS_ALONE} AND CASE
        WHEN a.action IN ({_actions(ALWAYS | _WITH_OPTION)}) THEN true
        WHEN p.takes_role IS NOT NULL OR a.details ->> 'second_operator' IS NOT NULL THEN true
        WHEN a.action IN ({_actions(DECISIONS)}) THEN ({_IS_WITHIN_LIMIT}) IS NOT TRUE
        -- Release 0.2.0 did not mark these actions in single-operator mode.
        ELSE a.action IN ({_actions(_CHECKED_IN_PRODUCTION)}) AND NOT one_operator
             AND {_was_production("coalesce(p.proposed_at, a.acted_at)")} AND {_was_production("a.acted_at")}
    END
    FROM operator_actions AS a
    JOIN deployment ON a.acted_at >= proven_since
    LEFT JOIN proposals AS p USING (proposal_id)
    LEFT JOIN ({_LIMIT_USES}) AS u USING (action_id)
    WHERE a.action IN ({_actions(ALWAYS | _WITH_OPTION | _CHECKED_IN_PRODUCTION | CONDITIONAL | DECISIONS)})
    UNION ALL
    SELECT 'action ' || a.action_id, CASE
        WHEN p.proposal_id IS NULL THEN true
        WHEN p.topic IS NOT NULL THEN p.state <> 'done' OR p.decided_login IS DISTINCT FROM a.database_login
        -- Releases up to 0.3.1 logged a checker's command under its own request, not under the proposal.
        ELSE NOT EXISTS (
            SELECT FROM operator_actions AS made
            WHERE (made.subject, made.action) = (a.subject, calls.maker) AND made.action_id < a.action_id
              AND (made.database_login <> a.database_login OR made.acted_at < proven_since))
    END
    FROM operator_actions AS a
    JOIN (VALUES {_CALLS}) AS calls(maker, checker) ON calls.checker = a.action
    JOIN deployment ON a.acted_at >= proven_since
    LEFT JOIN proposals AS p USING (proposal_id)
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
        "each dual-control action above its limit had two operators, each with their own login and role",
        _TWO_LOGINS_AGREED,
    ),
)
