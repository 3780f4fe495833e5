"""
SQL for shops' standing rules: which order a credit names, when an order is overdue, and what is returned.

The overdue scan finds work with these conditions, and the handlers test them again under their locks.

A rule, including the tolerance, acts only if it is clear which order the buyer meant to pay. Otherwise
nothing is funded, returned or cancelled until operators decide:

- The transfer quotes two orders. Treating 103.00 for orders of 61.00 and 42.00 as an overpayment of the first
  would return the money for the second. A reference counts in any case and spacing, if the transfer came by
  that order's deadline.
- The amount is closer to another order of the buyer. 80.00 with the reference of an abandoned order of 50.00
  waits if there is a new order of 80.00, even if that is then paid again or cancelled. 51.00 funds the old.
- The amount is closer to several of the buyer's orders together: 124.00 or 125.00 with the reference of an
  order of 100.00, beside one of 25.00.

Only orders that arrived before the credit count. A credit with an order's exact reference and amount needs
no rule, and funds it.
"""

from typing import Final

from accounting.facts import is_awaited_sql, is_funded_sql
from accounting.reconciliation.reversal_store import awaits_debit_sql, could_reverse_sql, is_open_reversal_sql
from accounting.reconciliation.settlement_store import is_from_provider_sql
from accounting.reconciliation.suspense import IS_OPEN_CREDIT, is_unmatched_credit_sql
from infra.postgres.days import utc_day_sql
from infra.postgres.lookups import FENCE, filter_sql
from infra.postgres.references import bare_sql, comparable_sql, phrases_sql

_DAY_SECONDS: Final = "(SELECT coalesce(max(protection_day_seconds), 86400) FROM deployment)"

# Lost events or operator actions may still change what a credit or an order is. Once they are back, rules
# must run again: payouts resume only when the returns that the bank already has are known here.
IS_RECOVERING: Final = """(
    EXISTS (SELECT FROM replays WHERE state <> 'finished')
    OR EXISTS (SELECT FROM open_data_losses WHERE state = 'unchecked')
    OR EXISTS (SELECT FROM forgotten
               WHERE state = 'open' OR state = 'replayed' AND actions IS DISTINCT FROM '[]'))"""


def is_buyers_credit_sql(c: str) -> str:
    """The credit `c` is a buyer's whole payment, about which neither the bank nor operators have decided."""
    return f"""(
        coalesce({c}.kind, 'payment') = 'payment' AND {c}.part_of IS NULL AND {c}.booked_as IS NULL
        AND {c}.taken_minor = 0 AND {c}.freed_from = '{{}}' AND NOT {is_from_provider_sql(c)})"""


def open_minor_sql(c: str) -> str:
    """The amount of the credit `c` that is in suspense: all of it, or its surplus over an order."""
    return f"CASE WHEN {c}.payment_id IS NULL THEN {c}.amount_minor ELSE {c}.surplus_minor END"


def named_payment_sql(c: str) -> str:
    """The payment that the credit `c` funds, or else the only one that its reference and account allow."""
    return f"""coalesce({c}.payment_id, (
        SELECT (array_agg(named.payment_id))[1]
        FROM (SELECT * FROM payments
              WHERE state = 'received' AND reference_key = {comparable_sql(f"{c}.bank_reference")}
              {FENCE}) AS named
        JOIN shops AS named_shop USING (shop_id)
        CROSS JOIN LATERAL (SELECT * FROM credit_owners WHERE credit_id = {c}.credit_id LIMIT 1) AS owner
        WHERE NOT owner.at_wrong_bank AND coalesce(
            named.shop_id = owner.shop_id,
            named_shop.identified_since IS NULL
            OR named.received_at < greatest(named_shop.identified_since, named_shop.grace_until))
        HAVING count(*) = 1))"""


def any_shop_sql(condition: str) -> str:
    """Some shop has a rule. It is evaluated once, so that a query costs nothing while no shop does."""
    return f"(SELECT EXISTS (SELECT FROM shops WHERE {condition}))"


def _is_charged_back_sql(p: str) -> str:
    """A chargeback has made the accepted order unpaid again; as in `payments_charged_back_idx`."""
    return f"""(coalesce({p}.funded_at, {p}.cancelled_at) IS NULL AND {p}.charged_back_at IS NOT NULL
                AND {p}.state = 'received')"""


def is_unpaid_transfer_sql(p: str) -> str:
    """The payment `p` awaits its whole amount by bank transfer. To search, use `unpaid_transfers_sql`."""
    return f"({p}.provider IS NULL AND ({is_awaited_sql(p)} OR {_is_charged_back_sql(p)}))"


def unpaid_transfers_sql(keys: str) -> str:
    """
    A subquery for the unpaid transfer orders that meet `keys`, a condition on `shop_id` and maybe `buyer_id`.

    Each branch probes one partial index. Given an `OR` and no statistics, the planner would instead read all
    accepted orders from `payments_reference_key`.
    """
    transfers = f"SELECT * FROM payments WHERE {keys} AND provider IS NULL"
    return f"""(
        {transfers} AND {is_awaited_sql("payments")}
        UNION ALL
        {transfers} AND {_is_charged_back_sql("payments")}
        {FENCE})"""


def credits_like_sql(p: str) -> str:
    """A subquery for all credits with the reference of the payment `p`."""
    reference = f"coalesce({p}.reference_key, {comparable_sql(f'{p}.bank_reference')})"
    return f"(SELECT * FROM bank_credits WHERE {comparable_sql('bank_reference')} = {reference} {FENCE})"


def deadline_sql(p: str) -> str:
    """The last moment of the last day on which the payment `p` may be paid; null without `unpaid_days`."""
    days = f"(SELECT nullif(unpaid_days, 0) FROM shops WHERE shop_id = {p}.shop_id)"
    return f"""(
        to_timestamp((floor(extract(epoch FROM {p}.received_at) / {_DAY_SECONDS}) + {days} + 1)
                     * {_DAY_SECONDS}) - interval '1 microsecond')"""


def lacks_timely_credit_sql(p: str) -> str:
    """
    The payment `p` has a deadline, was never funded or released, and has no credit booked by then.

    No credit funds such an order automatically. The bank's booking day decides, not the credit's arrival, so
    a replay cannot fund an order that had expired.
    """
    return f"""CASE WHEN NOT {any_shop_sql("unpaid_days > 0")} THEN false
        WHEN {is_funded_sql(p)} OR {p}.charged_back_at IS NOT NULL OR {deadline_sql(p)} IS NULL
            THEN false
        ELSE NOT EXISTS (
                SELECT FROM {credits_like_sql(p)} AS timely
                WHERE {is_unmatched_credit_sql("timely")}
                  AND {utc_day_sql("timely.booked_at")} <= {utc_day_sql(deadline_sql(p))})
             AND NOT EXISTS (
                SELECT FROM bank_credits WHERE freed_from <> '{{}}' AND freed_from && ARRAY[{p}.payment_id])
             AND NOT EXISTS (SELECT FROM holds WHERE payment_id = {p}.payment_id AND state = 'released')
        END"""


# A rule acts only where a credit has one plausible reading. The next functions find the other readings.


# The unpaid transfer orders whose reference is `phrase`, or is that without its punctuation.
# Each branch is spelled so that the planner can use only one index; the second is `payments_punctuated_idx`.
_ORDERS_OF_PHRASE: Final = f"""
    SELECT * FROM payments AS o
    WHERE reference_key = phrase AND state = 'received' AND {filter_sql(is_unpaid_transfer_sql("o"))}
    UNION ALL
    SELECT * FROM payments
    WHERE {bare_sql("reference_key")} = phrase
      AND (num_nonnulls(funded_at, cancelled_at, provider) = 0 AND state = 'received'
           AND reference_key <> {bare_sql("reference_key")}) IS TRUE"""


def quoted_orders_sql(c: str, p: str) -> str:
    """
    A query for the unpaid orders that the credit `c` quotes in time, besides `p`, which it names (or null).

    Another shop's reference must look like one, or an order called `INVOICE` would stop everybody's rules.
    """
    # Most credits have no text but their reference, and then nothing is searched.
    texts = f"""concat_ws(' ', nullif({c}.bank_reference, {p}.bank_reference),
                          nullif({c}.text, {c}.bank_reference), {c}.end_to_end_id)"""
    others = f"SELECT unnest(string_to_array({bare_sql(f'{c}.other_references')}, ' '))"
    return f"""
        SELECT quoted.payment_id FROM ({phrases_sql(texts)} UNION ALL {others}) AS phrases
        CROSS JOIN LATERAL ({_ORDERS_OF_PHRASE} {FENCE}) AS quoted
        WHERE quoted.currency = {c}.currency
          AND {bare_sql("quoted.reference_key")} NOT IN ({phrases_sql(f"{p}.bank_reference")})
          AND (quoted.shop_id = coalesce({p}.shop_id, quoted.shop_id)
               OR length(phrase) > 5 AND phrase ~ '[0-9]')
          AND coalesce({utc_day_sql(f"{c}.booked_at")} <= {utc_day_sql(deadline_sql("quoted"))}, true)"""


def misfit_sql(p: str, paid_minor: str) -> str:
    """How much of an amount in suspense the order `p` leaves unexplained. A duplicate is explained."""
    return f"""least(abs({paid_minor} - {p}.amount_minor),
                     CASE WHEN NOT {is_unpaid_transfer_sql(p)} THEN {paid_minor} END)"""


def buyers_orders_sql(c: str, p: str, paid_minor: str, misfit_minor: str | None = None) -> str:
    """
    A query for the other unpaid orders of `p`'s buyer that the credit `c` may pay, instead of `p` or with it.

    Each or together, they cost what the credit has, or come closer than `p` to `paid_minor`, which is all the
    money in suspense that names `p`.
    """
    open_minor = open_minor_sql(c)
    of_buyer = unpaid_transfers_sql(f"(shop_id, buyer_id) = ({p}.shop_id, {p}.buyer_id)")
    return f"""
        SELECT other.payment_id FROM (
            SELECT o.payment_id, o.amount_minor, sum(o.amount_minor) OVER () AS total_minor
            FROM {of_buyer} AS o
            WHERE o.currency = {p}.currency AND o.payment_id <> {p}.payment_id
        ) AS other, LATERAL (VALUES (other.amount_minor), (other.total_minor)) AS price (minor)
        WHERE price.minor IN ({c}.amount_minor, {open_minor}, {open_minor} - {p}.amount_minor)
           OR least(abs({paid_minor} - price.minor), abs({paid_minor} - {p}.amount_minor - price.minor))
              < {misfit_minor or misfit_sql(p, paid_minor)}"""


# The conditions of `returnable_sql`, on its credit `c` and that credit's payment `p`.

# A replay may fund the order with the other of two duplicates, and the bank would then return both.
_WAS_RECOVERED: Final = f"""EXISTS (
    SELECT FROM (
        SELECT since, finished_at AS until FROM replays
        UNION ALL SELECT coalesce(forgotten_from, found_at), ended_at FROM forgotten
    ) AS recovery
    CROSS JOIN (
        SELECT p.received_at AS moment
        UNION ALL SELECT unnest(ARRAY[c.received_at, c.matched_at])
        UNION ALL SELECT unnest(ARRAY[received_at, matched_at]) FROM {credits_like_sql("p")} AS sibling
    ) AS booked
    WHERE moment > recovery.since AND moment <= coalesce(recovery.until, 'infinity'))"""
# Of two equal entries only one is on a statement, so the bank may have reported one payment twice.
_MAY_BE_REPORTED_TWICE: Final = f"""EXISTS (
    SELECT FROM {credits_like_sql("p")} AS twin
    WHERE (twin.bank_id, twin.amount_minor, {utc_day_sql("twin.booked_at")})
        = (c.bank_id, c.amount_minor, {utc_day_sql("c.booked_at")})
      AND (twin.statement_id IS NULL) <> (c.statement_id IS NULL))"""
_ALL_OPEN: Final = f"""(
    SELECT sum({open_minor_sql("bank_credits")}) FROM {credits_like_sql("p")} AS bank_credits
    WHERE {IS_OPEN_CREDIT} AND currency = p.currency)"""
_HAS_BOUNCED: Final = """(
    EXISTS (SELECT FROM credit_returns WHERE credit_id = c.credit_id AND refund_key IS NULL)
    OR EXISTS (SELECT FROM credit_returns WHERE end_to_end_id = c.end_to_end_id)
    OR EXISTS (SELECT FROM refunds WHERE end_to_end_id = c.end_to_end_id))"""
# After a chargeback or a release without a credit, the money may be what the shop or a seller lacks.
_NEEDS_NO_MONEY: Final = f"""(
    p.provider IS NULL AND p.missing_minor = 0 AND p.charged_back_at IS NULL
    AND ({is_funded_sql("p")} OR p.cancelled_at IS NOT NULL AND NOT EXISTS (
        SELECT FROM holds WHERE payment_id = p.payment_id AND state = 'released')))"""


def returnable_sql(credits_: str) -> str:
    """A query for those rows of the subquery `credits_` that a shop's rule returns, each with `due_at`."""
    open_minor = open_minor_sql("c")
    is_returnable = f"""
        {is_buyers_credit_sql("c")} AND c.currency = p.currency AND {_NEEDS_NO_MONEY}
        AND {open_minor} <= limits.return_limit_minor
        AND NOT {_HAS_BOUNCED} AND NOT {_WAS_RECOVERED} AND NOT {_MAY_BE_REPORTED_TWICE}
        AND NOT {awaits_debit_sql("p")}
        AND NOT EXISTS (
            SELECT FROM bank_debits AS d WHERE {is_open_reversal_sql("d")} AND {could_reverse_sql("d", "c")})
        AND NOT EXISTS ({buyers_orders_sql("c", "p", f"greatest({open_minor}, {_ALL_OPEN})")})
        AND NOT EXISTS ({quoted_orders_sql("c", "p")})"""
    return f"""
        SELECT c.credit_id, c.bank_id, c.statement_line, c.currency, {open_minor} AS amount_minor,
               p.shop_id, p.order_id, limits.return_limit_minor,
               greatest(c.received_at, c.matched_at)
                   + make_interval(secs => shop.return_after_days * {_DAY_SECONDS}) AS due_at
        FROM (SELECT * FROM {credits_} AS bank_credits WHERE {filter_sql(IS_OPEN_CREDIT)} {FENCE}) AS c
        CROSS JOIN LATERAL (SELECT * FROM payments WHERE payment_id = {named_payment_sql("c")} {FENCE}) AS p
        JOIN shops AS shop ON shop.shop_id = p.shop_id
        JOIN shop_cost_limits AS limits ON (limits.shop_id, limits.currency) = (p.shop_id, p.currency)
        WHERE shop.return_after_days > 0 AND shop.state = 'active' AND {filter_sql(is_returnable)}"""


_THIS_CREDIT: Final = "(SELECT * FROM bank_credits AS this WHERE this.credit_id = bank_credits.credit_id)"
# For a row of `bank_credits`: it is in suspense, and no rule is about to return it. A return that is two days
# late, for example behind the daily limit, needs operators after all.
IS_CREDIT_FOR_OPERATORS: Final = f"""({IS_OPEN_CREDIT} AND CASE
    WHEN {any_shop_sql("return_after_days > 0")} THEN NOT EXISTS (
        SELECT FROM ({returnable_sql(_THIS_CREDIT)}) AS returnable
        WHERE due_at > statement_timestamp() - interval '2 days')
    ELSE true END)"""
