"""SQL for the order that a credit's `other_references` name, when its `bank_reference` names none."""

from accounting.facts import is_unfunded_sql, lacks_money_sql
from accounting.reconciliation.standing_rule_store import (
    deadline_sql,
    is_buyers_credit_sql,
    lacks_timely_credit_sql,
    quoted_orders_sql,
)
from accounting.reconciliation.suspense import is_unmatched_credit_sql
from infra.postgres.days import utc_day_sql
from infra.postgres.lookups import FENCE, filter_sql
from infra.postgres.references import comparable_sql, payments_by_reference_sql, prefixes_sql


def named_orders_sql(c: str) -> str:
    """A query for the orders of any shop, paid or not, that have one of the credit `c`'s references."""
    references = f"{comparable_sql(f'{c}.bank_reference')} || string_to_array({c}.other_references, ' ')"
    reference = f"coalesce(reference_key, {comparable_sql('bank_reference')})"
    return payments_by_reference_sql(
        references, f"payment_id, shop_id, received_at, {reference} AS reference"
    )


def paid_orders_sql(credits_: str) -> str:
    """
    A query that pairs rows of the subquery `credits_` with the one order that each names and pays exactly.

    A paid or cancelled order counts as named: the credit may be its duplicate, and must not fund another.
    """
    could_be_meant = f"""named.shop_id = owner.shop_id OR coalesce(
        named.shop_id = (SELECT shop_id FROM reference_prefixes
                         WHERE prefix = ANY({prefixes_sql("named.reference")}) LIMIT 1),
        (SELECT identified_since IS NULL OR named.received_at < greatest(identified_since, grace_until)
         FROM shops WHERE shop_id = named.shop_id))"""
    is_paid = f"""
        NOT owner.at_wrong_bank AND p.shop_id = coalesce(owner.shop_id, p.shop_id)
        AND {comparable_sql("p.bank_reference")} <> {comparable_sql("c.bank_reference")}
        AND {lacks_money_sql("p")} AND p.cancelled_at IS NULL AND p.provider IS NULL
        AND c.currency = p.currency
        AND c.amount_minor = CASE WHEN {is_unfunded_sql("p")} THEN p.amount_minor ELSE p.missing_minor END
        AND ({utc_day_sql("c.booked_at")} <= {utc_day_sql(deadline_sql("p"))}
             OR NOT {lacks_timely_credit_sql("p")})
        AND {is_buyers_credit_sql("c")}
        AND NOT EXISTS (
            SELECT FROM ({quoted_orders_sql("c", "p")}) AS quoted
            WHERE payment_id NOT IN (SELECT payment_id FROM ({named_orders_sql("c")}) AS named))"""
    return f"""
        SELECT c.credit_id, p.payment_id
        FROM (SELECT * FROM {credits_} AS c
              WHERE other_references IS NOT NULL AND {filter_sql(is_unmatched_credit_sql("c"))} {FENCE}) AS c
        CROSS JOIN LATERAL (SELECT * FROM credit_owners WHERE credit_id = c.credit_id LIMIT 1) AS owner
        CROSS JOIN LATERAL (
            SELECT * FROM payments WHERE payment_id = (
                SELECT (array_agg(named.payment_id))[1] FROM ({named_orders_sql("c")}) AS named
                WHERE {could_be_meant} HAVING count(DISTINCT named.payment_id) = 1)
            {FENCE}) AS p
        WHERE {filter_sql(is_paid)}"""
