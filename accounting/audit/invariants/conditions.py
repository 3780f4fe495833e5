"""
The conditions under which work may wait, as the audit states them.

They are written separately from the workers' rules, so that a fault in one of those shows as a violation.
Only `awaits_reversal_sql` and the SQL helpers are shared, and a fault in them would go unnoticed here.
`tests/integration/accounting/test_release_rule_parity.py` compares the two versions.
"""

from typing import Final

from accounting.reconciliation.settlement_store import awaits_reversal_sql
from infra.postgres.lookups import FENCE, filter_sql
from infra.postgres.references import comparable_sql

_IS_OPEN_REVERSAL: Final = (
    "d.credit_id IS NULL AND coalesce(d.kind, 'reversal') = 'reversal' AND NOT d.takes_nothing"
    " AND d.booked_as IS NULL"
)
_NAMES_THE_CREDIT: Final = "d.takes_back = coalesce(c.part_of, c.statement_line)"
_ON_SAME_ACCOUNT: Final = (
    f"d.bank_id = c.bank_id AND ({comparable_sql('d.account')} = {comparable_sql('c.account')}) IS NOT FALSE"
)


def _has_open_reversal(key: str, condition: str = "true") -> str:
    """SQL for whether an unmatched reversal debit `d` meets `key`, by an index lookup."""
    return f"""EXISTS (
        SELECT FROM bank_debits AS d
        WHERE {key} AND {filter_sql(f"{_IS_OPEN_REVERSAL} AND {condition}")} {FENCE})"""


def _has_reference(reference: str) -> str:
    return f"{comparable_sql('d.bank_reference')} = {reference} AND d.bank_reference <> ''"


_OF_PAYMENT: Final = f"coalesce(p.reference_key, {comparable_sql('p.bank_reference')})"

# For a payment `p`: a partial chargeback is not yet allocated, or an unmatched reversal could apply to one of
# its credits or, if it has none, to its reference.
AWAITS_DEBIT: Final = f"""(
    p.missing_minor <> p.shared_minor OR {awaits_reversal_sql("p")} OR CASE
        WHEN NOT (SELECT EXISTS (SELECT FROM bank_debits AS d WHERE {_IS_OPEN_REVERSAL})) THEN false
        ELSE coalesce(
            (SELECT bool_or(
                {_has_open_reversal(_NAMES_THE_CREDIT, _ON_SAME_ACCOUNT)}
                OR {_has_open_reversal(_has_reference(comparable_sql("c.bank_reference")), _ON_SAME_ACCOUNT)})
             FROM (SELECT * FROM bank_credits WHERE payment_id = p.payment_id
                   UNION ALL SELECT * FROM bank_credits WHERE credit_id = p.settled_by) AS c),
            {_has_open_reversal(_has_reference(_OF_PAYMENT))}) END
)"""

# For a hold `h`: the end of its period, or of the last proposal to refund it if that is later. A proposal
# that was not executed counts for one more protection day.
_UNCONTESTED_AT: Final = """greatest(h.release_at, (
    SELECT max(least(r.ends_at, statement_timestamp())
               + CASE WHEN r.is_executed THEN 0 ELSE h.day_seconds END * interval '1 second')
    FROM refund_proposals AS r
    WHERE r.shop_id = h.shop_id AND r.order_id = h.order_id AND r.sellers ? h.seller_id
      AND (r.is_undecided OR r.ends_at < statement_timestamp() + interval '1 day')))"""
# For a hold `h`: the first moment from then on that is in no interruption of its shop, nor in the wait after
# one. Proposals and interruptions that ended while the clock was far ahead do not count.
_OF_THE_SHOP: Final = (
    "interruptions AS i WHERE i.shop_id IN ('*', h.shop_id) AND i.waits_until > h.release_at"
    " AND (i.ended_at IS NULL OR i.ended_at < statement_timestamp() + interval '1 day')"
)
DUE_AT: Final = f"""(
    SELECT min(moment) FROM (SELECT {_UNCONTESTED_AT} {FENCE}) AS uncontested(since)
    CROSS JOIN LATERAL (
        SELECT since UNION ALL SELECT i.waits_until FROM {_OF_THE_SHOP} AND i.waits_until > since
    ) AS candidates(moment)
    WHERE NOT EXISTS (SELECT FROM {_OF_THE_SHOP} AND i.due_from <= moment AND moment < i.waits_until)
)"""

# For a hold `h`, its payment `p` and its shop `s`: the hold may be released once it is due.
IS_RELEASABLE: Final = f"""(
    h.state = 'held' AND (coalesce(h.funding, s.funding) = 'announced' OR p.funded_at IS NOT NULL)
    AND p.charged_back_at IS NULL AND NOT {AWAITS_DEBIT}
    AND (h.requires_delivery IS NOT TRUE OR h.delivered_at IS NOT NULL)
    -- The shop has reached its exposure limit.
    AND NOT (h.awaits_room IS TRUE AND p.funded_at IS NULL)
    AND {DUE_AT} <= greatest(h.release_at, statement_timestamp())
)"""

# For a row of `bank_credits`, and one of `bank_debits`.
IS_UNMATCHED_CREDIT: Final = "(payment_id IS NULL AND taken_back_at IS NULL AND booked_as IS NULL)"
IS_UNMATCHED_DEBIT: Final = "(credit_id IS NULL AND booked_as IS NULL)"
# For a row of `transfers`, `refunds` or `credit_returns`.
IS_OPEN_TRANSFER: Final = "state IN ('ready', 'sending', 'unknown', 'submitted')"

# For a withdrawal `w`: it waits only for its seller to be unfrozen.
AWAITS_UNFREEZING: Final = (
    "(w.state = 'pending' AND w.pending_reason <> 'cooling_off' AND w.over_limit IS NULL)"
)


def is_frozen_sql(row: str) -> str:
    """SQL for whether the seller of `row`, a table alias, is frozen."""
    return (
        "EXISTS (SELECT FROM seller_freezes AS f"
        f" WHERE (f.shop_id, f.seller_id) = ({row}.shop_id, {row}.seller_id) AND f.ended_at IS NULL)"
    )


def is_ended_by_case_sql(row: str) -> str:
    """SQL for whether `row`, an alias of `disputes`, is a card case's freeze that nobody had to resolve."""
    return f"({row}.case_id IS NOT NULL AND {row}.resolution_hash IS NOT DISTINCT FROM '')"
