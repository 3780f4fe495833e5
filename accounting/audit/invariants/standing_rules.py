"""Invariants for what shops' standing rules do without operators: each was a term that operators had set."""

from typing import Final

from accounting.audit.invariants.check import Check
from accounting.audit.invariants.shop_costs import highest_limit_sql


def had_term_sql(shop_id: str, term: str, by: str) -> str:
    """SQL for whether operators had turned on a term of a shop by some time."""
    return f"""EXISTS (
        SELECT FROM operator_actions
        WHERE subject = {shop_id} AND action IN ('shop_added', 'shop_terms_changed')
          AND details -> 'after' ->> '{term}' IS NOT NULL AND acted_at <= {by} + interval '1 minute')"""


_RULES_WERE_AGREED: Final = f"""
    SELECT 'credit ' || c.bank_id || '/' || c.statement_line AS example,
           NOT {had_term_sql("p.shop_id", "accept_overpayments", "c.matched_at")} AS broken
    FROM bank_credits AS c JOIN payments AS p USING (payment_id)
    WHERE c.assigned_payment_id IS NULL AND (c.surplus_minor > 0 OR c.combined_with IS NOT NULL)
    UNION ALL
    SELECT 'return ' || r.return_id,
           NOT {had_term_sql("r.rule_shop_id", "return_after_days", "r.created_at")}
           OR count(*) OVER (PARTITION BY r.credit_id) > 1
    FROM credit_returns AS r WHERE r.rule_shop_id IS NOT NULL
    UNION ALL
    SELECT concat_ws(' ', 'returns of', d.shop_id, 'in', d.currency, 'on', d.day),
           d.minor > {highest_limit_sql("shop_return_limit_changed", "d")}
    FROM (
        SELECT rule_shop_id AS shop_id, currency, CAST(created_at AT TIME ZONE 'UTC' AS date) AS day,
               sum(amount_minor) AS minor
        FROM credit_returns WHERE rule_shop_id IS NOT NULL GROUP BY 1, 2, 3
    ) AS d
"""

CHECKS: Final = (
    Check(
        6,
        "standing_rules_were_agreed",
        "each overpayment accepted or credit returned without operators was within its shop's terms",
        _RULES_WERE_AGREED,
    ),
)
