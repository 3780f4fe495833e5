"""
SQL conditions on providers' settlements and their lines.

Each function takes the aliases of the caller's tables.
"""

from typing import Final

from accounting.facts import is_unsent_refund_sql, left_of_refund_sql
from infra.postgres.lookups import FENCE
from infra.postgres.references import comparable_sql

# For a row of `settlement_lines`: its amount or its fee is not booked yet. Partial indexes repeat this text.
IS_OPEN_LINE: Final = "(state <> 'applied' OR is_fee_open)"


def is_complete_sql(s: str) -> str:
    """All lines of the settlement `s` have arrived, and they add up."""
    return f"(({s}.lines_received, {s}.received_minor) = ({s}.line_count, {s}.net_minor))"


def is_replaced_sql(s: str, v: str) -> str:
    """
    The provider `v` has corrected the report of the settlement `s`.

    The newest complete version replaces the others, until one of them has been matched to its bank entry.
    """
    return f"""({s}.booked_at IS NULL AND EXISTS (
        SELECT FROM settlements AS other
        WHERE (other.provider, other.settlement_id) = ({s}.provider, {s}.settlement_id)
          AND (other.booked_at IS NOT NULL
               OR (other.received_at, other.settlement_key) > ({s}.received_at, {s}.settlement_key)
                  AND (other.lines_received, other.received_minor, other.format)
                    = (other.line_count, other.net_minor, {v}.format))))"""


def awaits_bank_entry_sql(s: str, v: str) -> str:
    """The settlement `s` of the provider `v` lacks only its bank entry."""
    return f"""({s}.counted_at IS NULL AND {is_complete_sql(s)} AND {s}.format = {v}.format
                AND NOT {is_replaced_sql(s, v)})"""


def returned_in_sql(s: str) -> str:
    """
    The id of another settlement that brings back the sum of the settlement `s`, or null.

    Providers report a failed payout only so, and not all name it. A line that was booked before `s` arrived
    is about an earlier payout.
    """
    return f"""(
        SELECT min(repeat.settlement_id) FROM (
            SELECT * FROM settlement_lines
            WHERE (provider, gross_minor) = ({s}.provider, {s}.net_minor)
              AND kind = 'other' AND gross_minor > 0 {FENCE}) AS back
        JOIN settlements AS repeat USING (settlement_key)
        WHERE repeat.settlement_id <> {s}.settlement_id AND repeat.currency = {s}.currency
          AND NOT EXISTS (
              SELECT FROM payments WHERE state = 'received'
                AND (provider, provider_reference) = (back.provider, back.order_reference) {FENCE})
          AND CASE back.state WHEN 'applied' THEN back.changed_at >= {s}.received_at
                              ELSE NOT {is_replaced_sql("repeat", s)} END)"""


def awaits_cover_sql(p: str) -> str:
    """A line would fund the payment `p`, but the shop does not cover what the provider kept."""
    return f"""({p}.provider IS NOT NULL AND EXISTS (
        SELECT FROM settlement_lines AS l JOIN settlements AS counted USING (settlement_key)
        WHERE (l.provider, l.order_reference) = ({p}.provider, {p}.provider_reference)
          AND coalesce(l.state = 'waiting' AND l.gross_minor > 0 AND l.kind <> 'reserve' AND NOT l.is_for_shop
                       AND counted.counted_at IS NOT NULL, false)
        {FENCE}))"""


def is_paid_by_sql(c: str, v: str) -> str:
    """The credit `c` comes from the account of the provider `v`, or has a waiting settlement's id and sum."""
    return f"""({v}.payer_account = {comparable_sql(f"{c}.counter_account")} OR EXISTS (
        SELECT FROM settlements AS s
        WHERE s.provider = {v}.provider AND s.counted_at IS NULL
          AND (s.net_minor, s.currency) = ({c}.amount_minor, {c}.currency)
          AND strpos(upper(concat_ws(' ', {c}.bank_reference, {c}.text, {c}.end_to_end_id)),
                     upper(s.settlement_id)) > 0))"""


def is_from_provider_sql(c: str) -> str:
    """Some provider has paid the credit `c`."""
    return f"EXISTS (SELECT FROM providers AS v WHERE {is_paid_by_sql(c, 'v')} {FENCE})"


def has_line_in_review_sql(p: str, condition: str = "true") -> str:
    """A positive line `l` that names the payment `p` and meets the condition is in manual review."""
    return f"""({p}.provider IS NOT NULL AND EXISTS (
        SELECT FROM settlement_lines AS l
        WHERE (l.provider, l.order_reference) = ({p}.provider, {p}.provider_reference)
          AND coalesce(l.state = 'review' AND l.gross_minor > 0 AND NOT l.is_for_shop AND {condition}, false)
        {FENCE}))"""


def awaits_reversal_sql(p: str) -> str:
    """A complete report has an unbooked reversal for the payment `p`, or refunds beyond its open ones."""
    return f"""({p}.provider IS NOT NULL AND EXISTS (
        SELECT FROM settlement_lines AS l JOIN settlements AS s USING (settlement_key)
        WHERE (l.provider, l.order_reference) = ({p}.provider, {p}.provider_reference)
          AND coalesce(l.state <> 'applied' AND NOT l.is_for_shop AND {is_complete_sql("s")}, false)
          AND l.kind IN ('chargeback', 'refund', 'capture_reversal')
          AND NOT EXISTS (SELECT FROM settlements AS other
                          WHERE (other.provider, other.settlement_id) = (s.provider, s.settlement_id)
                            AND other.booked_at IS NOT NULL AND other.settlement_key <> s.settlement_key)
        HAVING bool_or(l.kind <> 'refund') OR -sum(l.gross_minor) > (
            SELECT coalesce(sum({left_of_refund_sql("asked")})
                            FILTER (WHERE {is_unsent_refund_sql("asked")}), 0)
            FROM refunds AS asked WHERE (asked.shop_id, asked.order_id) = ({p}.shop_id, {p}.order_id))
        {FENCE}))"""
