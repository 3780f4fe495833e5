"""SQL for the states of providers' settlements and their lines."""

from typing import Final

from infra.postgres.references import comparable_sql

# For a settlement `s`: all its lines have arrived, and they add up.
IS_COMPLETE: Final = "((s.lines_received, s.received_minor) = (s.line_count, s.net_minor))"
# For a settlement `s` and its provider `v`. A provider may correct a report, so the newest complete version
# replaces the others, until one of them has counted.
IS_REPLACED: Final = """(s.booked_at IS NULL AND EXISTS (
    SELECT FROM settlements AS other
    WHERE (other.provider, other.settlement_id) = (s.provider, s.settlement_id)
      AND (other.booked_at IS NOT NULL
           OR (other.received_at, other.settlement_key) > (s.received_at, s.settlement_key)
              AND (other.lines_received, other.received_minor, other.format)
                = (other.line_count, other.net_minor, v.format))))"""
# It lacks only its bank entry.
IS_WAITING: Final = f"(s.counted_at IS NULL AND {IS_COMPLETE} AND s.format = v.format AND NOT {IS_REPLACED})"
# For a row of `settlement_lines`: its amount or its fee is not booked yet.
IS_OPEN_LINE: Final = "(state <> 'applied' OR is_fee_open)"
# For a payment `p`: a line would fund it, but the shop does not cover what the provider kept.
AWAITS_COVER: Final = """(p.provider IS NOT NULL AND EXISTS (
    SELECT FROM settlement_lines AS l JOIN settlements AS counted USING (settlement_key)
    WHERE (l.provider, l.order_reference) = (p.provider, p.provider_reference)
      AND coalesce(l.state = 'waiting' AND l.gross_minor > 0 AND l.kind <> 'reserve' AND NOT l.is_for_shop
                   AND counted.counted_at IS NOT NULL, false)
    OFFSET 0))"""
# For a credit `c` and a provider `v`: it comes from its account, or has a waiting settlement's id and sum.
PAID_BY_PROVIDER: Final = f"""(v.payer_account = {comparable_sql("c.counter_account")} OR EXISTS (
    SELECT FROM settlements AS s
    WHERE s.provider = v.provider AND s.counted_at IS NULL
      AND (s.net_minor, s.currency) = (c.amount_minor, c.currency)
      AND strpos(upper(concat_ws(' ', c.bank_reference, c.text, c.end_to_end_id)),
                 upper(s.settlement_id)) > 0))"""
IS_FROM_PROVIDER: Final = f"EXISTS (SELECT FROM providers AS v WHERE {PAID_BY_PROVIDER} OFFSET 0)"


def has_line_in_review(condition: str = "true") -> str:
    """For a payment `p`: a positive line `l` that names it and meets the condition is in manual review."""
    return f"""(p.provider IS NOT NULL AND EXISTS (
        SELECT FROM settlement_lines AS l
        WHERE (l.provider, l.order_reference) = (p.provider, p.provider_reference)
          AND coalesce(l.state = 'review' AND l.gross_minor > 0 AND NOT l.is_for_shop AND {condition}, false)
        OFFSET 0))"""


def awaits_reversal_sql(p: str) -> str:
    """A complete report has an unbooked reversal for the payment `p`, or refunds beyond its open ones."""
    return f"""({p}.provider IS NOT NULL AND EXISTS (
        SELECT FROM settlement_lines AS l JOIN settlements AS s USING (settlement_key)
        WHERE (l.provider, l.order_reference) = ({p}.provider, {p}.provider_reference)
          AND coalesce(l.state <> 'applied' AND NOT l.is_for_shop AND {IS_COMPLETE}, false)
          AND l.kind IN ('chargeback', 'refund', 'capture_reversal')
          AND NOT EXISTS (SELECT FROM settlements AS other
                          WHERE (other.provider, other.settlement_id) = (s.provider, s.settlement_id)
                            AND other.booked_at IS NOT NULL AND other.settlement_key <> s.settlement_key)
        HAVING bool_or(l.kind <> 'refund') OR -sum(l.gross_minor) > (
            SELECT coalesce(sum(coalesce(asked.open_minor, asked.amount_minor))
                            FILTER (WHERE asked.state IN ('waiting', 'ready')), 0)
            FROM refunds AS asked WHERE (asked.shop_id, asked.order_id) = ({p}.shop_id, {p}.order_id))
        OFFSET 0))"""
