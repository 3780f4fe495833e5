"""
Invariants for card cases: each stored case, and each freeze, follows from the shop's notices.

The rule of `ledger.cards.notices.decide_cases` is stated again here;
`tests/integration/accounting/test_case_losses_parity.py` compares the two versions.
"""

from typing import Final

from accounting.audit.invariants.check import OVERLAP, Check
from accounting.audit.invariants.conditions import is_ended_by_case_sql
from infra.postgres.lookups import FENCE

_TIES: Final = "ARRAY['open', 'ended', 'refunded', 'lost', 'failed', 'won']"
_LATEST_FIRST: Final = f"""kind <> 'inquiry' DESC, outcome <> 'open' DESC, occurred_at DESC,
    array_position({_TIES}, outcome) DESC, amount_minor DESC, currency DESC"""
_LAST_SENT_FIRST: Final = "sent_at DESC, received_at DESC, notice_key DESC"
# Shares rise with the case's amount, and fall as far as they must to fit it.
_PARTS: Final = """
    SELECT 0 AS pool, seller_id COLLATE "C" AS place, amount AS part, split, least(
               amount_minor, div(named_minor * greatest(amount_minor, whole_minor), greatest(whole_minor, 1))
           ) AS total
    FROM sized CROSS JOIN named
"""


def _share_out_sql(rows: str) -> str:
    """
    SQL for `ledger.money.share_out`: `rows` with the further column `minor`.

    The rows of one `pool` divide its `total` in proportion to their `part`; ties favour the lower `place`.
    """
    return f"""
        SELECT *, rounded_down + CAST(whole > 0 AND row_number() OVER (
                      PARTITION BY pool ORDER BY remainder DESC, place
                  ) <= total - sum(rounded_down) OVER (PARTITION BY pool) AS int) AS minor
        FROM (SELECT *, sum(part) OVER (PARTITION BY pool) AS whole FROM ({rows}) AS parts) AS summed
        CROSS JOIN LATERAL (
            SELECT div(CAST(total AS numeric) * part, greatest(whole, 1)) AS rounded_down,
                   mod(CAST(total AS numeric) * part, greatest(whole, 1)) AS remainder
        ) AS divided
    """


def case_sql(notices: str, splits: str, currency: str) -> str:
    """
    SQL for the `card_case` that one case's notices add up to; no row without a notice.

    `notices` selects rows of `card_notices`, and `splits` the order's `seller_id` and `amount_minor`.
    """
    return f"""
        WITH notices AS ({notices}), splits AS ({splits}), latest AS (
            SELECT * FROM notices ORDER BY {_LATEST_FIRST} LIMIT 1
        ), with_sellers AS (
            SELECT * FROM notices CROSS JOIN LATERAL (
                SELECT array_agg(share ->> 'seller_id' ORDER BY share ->> 'seller_id') AS sellers
                FROM json_array_elements(shares) AS share
            ) AS listed
            WHERE sellers <@ array(SELECT seller_id FROM splits)
        ), naming AS (
            SELECT * FROM with_sellers
            WHERE sellers = (SELECT sellers FROM with_sellers ORDER BY {_LAST_SENT_FIRST} LIMIT 1)
            ORDER BY {_LATEST_FIRST}, {_LAST_SENT_FIRST} LIMIT 1
        ), named AS (
            SELECT seller_id, amount, splits.amount_minor AS split
            FROM naming CROSS JOIN json_to_recordset(shares) AS share(seller_id text, amount bigint)
            JOIN splits USING (seller_id)
        ), sized AS (
            SELECT case_id, kind, outcome, occurred_at, currency <> {currency} AS is_estimate, named_minor,
                   whole_minor,
                   CASE WHEN currency = {currency} THEN amount_minor WHEN whole_minor > 0 THEN whole_minor
                        ELSE (SELECT sum(amount_minor) FROM splits) END AS amount_minor
            FROM latest CROSS JOIN (SELECT coalesce(sum(amount), 0) AS named_minor FROM named) AS summed
            CROSS JOIN greatest(named_minor, (SELECT amount_minor FROM naming WHERE currency = {currency}))
                AS whole_minor
        )
        SELECT jsonb_build_object(
            'case_id', case_id, 'kind', kind, 'outcome', outcome, 'amount_minor', amount_minor,
            'occurred_at_us', CAST(extract(epoch FROM occurred_at) * 1000000 AS bigint),
            'is_estimate', is_estimate, 'shares', coalesce(listed.shares, '[]')) AS card_case
        FROM sized CROSS JOIN (
            SELECT jsonb_agg(jsonb_build_array(place, least(minor, split)) ORDER BY place) AS shares
            FROM ({_share_out_sql(_PARTS)}) AS shared
        ) AS listed
    """


# For the case `c` of the order `p`.
_NOTICES: Final = """
    SELECT * FROM card_notices WHERE (shop_id, order_id, case_id) = (p.shop_id, p.order_id, c.case_id)
"""
_SPLITS: Final = "SELECT seller_id, amount_minor FROM holds WHERE payment_id = p.payment_id"
_APPLIED: Final = f"{_NOTICES} AND applied_at IS NOT NULL"
# The first dispute or loss of the shop with the case's id, as `dp_1` or `dp_1-2`. Notices that are applied
# after it are ignored, unless their case is stored already.
_OTHER_BEGINNING: Final = """(
    SELECT min(at) FROM (
        SELECT dispute_id, opened_at FROM disputes
        WHERE (shop_id, order_id) = (p.shop_id, p.order_id) AND case_id IS NULL
        UNION ALL
        SELECT loss_id, least(assigned_at, withdrawn_at) FROM losses
        WHERE (shop_id, order_id) = (p.shop_id, p.order_id) AND card_case IS NULL
    ) AS other(id, at)
    WHERE starts_with(id || '-', c.case_id || '-')
)"""


def unassigned_case_sql(loss: str) -> str:
    """SQL for a loss's case as `ledger.cards.cases.deduct_assignments` returns it; null if unchanged."""
    case = f"{loss}.card_case"
    stands = f"{case} ->> 'kind' <> 'inquiry' AND {case} ->> 'outcome' NOT IN ('won', 'failed')"
    return f"""(
        SELECT {case} || jsonb_build_object(
                   'amount_minor', CASE WHEN CAST({case} ->> 'is_estimate' AS boolean) THEN 0
                       ELSE greatest(CAST({case} ->> 'amount_minor' AS bigint) - sum(amount), 0) END,
                   'assigned_minor', sum(amount))
        FROM json_to_recordset({loss}.shares) AS assigned(amount bigint)
        HAVING count(*) > 0 AND {loss}.withdrawn_at IS NULL AND {stands}
    )"""


# Release 0.10.0 books an assigned case with its whole amount, so both amounts pass.
# While a case waits for cover, an earlier version of it is booked. That too has only what notices have said.
_CASES_FOLLOW_THEIR_NOTICES: Final = f"""
    SELECT 'case ' || concat_ws('/', p.shop_id, p.order_id, c.case_id) AS example,
           CASE WHEN l.card_case IS NULL
                THEN l.booked_card_case IS NOT NULL
                     OR ({_OTHER_BEGINNING} <= reported.first_applied_at + {OVERLAP}) IS NOT TRUE
                ELSE l.card_case IS DISTINCT FROM ({case_sql(_APPLIED, _SPLITS, "p.currency")})
                     OR l.booked_card_case IS DISTINCT FROM l.card_case
                     AND (l.booked_card_case = {unassigned_case_sql("l")}) IS NOT TRUE AND (
                         l.waits_since IS NULL OR l.booked_card_case IS NOT NULL AND NOT (
                             reported.has_booked_outcome AND reported.sellers @> array(
                                 SELECT share ->> 0
                                 FROM jsonb_array_elements(l.booked_card_case -> 'shares') AS share)))
           END AS broken
    FROM (
        SELECT shop_id, order_id, case_id FROM card_notices WHERE applied_at IS NOT NULL
        UNION SELECT shop_id, order_id, loss_id FROM losses
              WHERE coalesce(card_case, booked_card_case) IS NOT NULL
    ) AS c
    JOIN payments AS p USING (shop_id, order_id)
    LEFT JOIN losses AS l ON (l.shop_id, l.order_id, l.loss_id) = (p.shop_id, p.order_id, c.case_id)
    CROSS JOIN LATERAL (
        SELECT min(applied_at) AS first_applied_at, array_agg(share ->> 'seller_id') AS sellers,
               bool_or(l.booked_card_case @> jsonb_build_object(
                   'case_id', n.case_id, 'kind', n.kind, 'outcome', n.outcome)) AS has_booked_outcome
        FROM ({_APPLIED}) AS n LEFT JOIN json_array_elements(n.shares) AS share ON true
    ) AS reported
"""

# A suspended shop's notices can only add to a freeze, so a case counts both with and without them.
_VERSIONS: Final = f"""
    SELECT card_case ->> 'outcome' AS outcome, named.sellers,
           named.minor IS DISTINCT FROM CAST(card_case ->> 'amount_minor' AS numeric) AS exposes_all
    FROM (VALUES (true), (false)) AS counted(with_waiting)
    CROSS JOIN LATERAL (
        {case_sql(f"{_NOTICES} AND (with_waiting OR applied_at IS NOT NULL)", _SPLITS, "p.currency")}
    ) AS decided
    CROSS JOIN LATERAL (
        SELECT array_agg(share ->> 0) AS sellers, sum(CAST(share ->> 1 AS numeric)) AS minor
        FROM jsonb_array_elements(card_case -> 'shares') AS share
    ) AS named
"""
# The ended freeze `c` had a hold that its case still exposes, and no other freeze of the case took that over.
# A hold may have been released before the case's last notice, or have been empty until a refund was undone.
_LEFT_A_HOLD: Final = f"""EXISTS (
    SELECT FROM dispute_holds AS f JOIN holds AS h USING (hold_id)
    WHERE f.dispute_key = c.dispute_key AND (version.exposes_all OR h.seller_id = ANY(version.sellers))
      AND (h.state IN ('held', 'frozen') OR h.released_at > {OVERLAP} + (
          SELECT max(greatest(c.opened_at, received_at, applied_at)) FROM ({_NOTICES}) AS n))
      AND NOT EXISTS (
          SELECT FROM refunds AS r JOIN refund_parts AS part USING (refund_key)
          WHERE (r.shop_id, r.order_id, part.hold_id) = (p.shop_id, p.order_id, h.hold_id)
            AND part.cancelled_minor > 0 {FENCE})
      AND NOT EXISTS (
          SELECT FROM disputes AS later JOIN dispute_holds AS taken USING (dispute_key)
          WHERE (later.shop_id, later.order_id, later.case_id) = (p.shop_id, p.order_id, c.case_id)
            AND taken.hold_id = h.hold_id AND NOT {is_ended_by_case_sql("later")}
            AND (later.resolved_at < c.opened_at - {OVERLAP}) IS NOT TRUE {FENCE})
    {FENCE})"""
_IS_IGNORED: Final = f"""({_OTHER_BEGINNING} IS NOT NULL AND NOT EXISTS (
    SELECT FROM losses
    WHERE (shop_id, order_id, loss_id) = (p.shop_id, p.order_id, c.case_id) AND card_case IS NOT NULL
    {FENCE}))"""
# An assignment with the case's id says whose money is frozen instead.
_IS_ASSIGNED: Final = f"""EXISTS (
    SELECT FROM losses
    WHERE (shop_id, order_id, loss_id) = (p.shop_id, p.order_id, c.case_id) AND shares IS NOT NULL {FENCE})"""

_FREEZES_FOLLOW_THEIR_CASES: Final = f"""
    SELECT 'freeze ' || c.shop_id || '/' || c.dispute_id AS example,
           NOT starts_with(c.dispute_id, left(c.case_id, 55) || '~')
           OR (c.state = 'open' AND versions.may_freeze IS NOT TRUE
               OR versions.is_ended_early IS TRUE AND NOT {_IS_ASSIGNED})
              AND NOT {_IS_IGNORED} AS broken
    FROM disputes AS c JOIN payments AS p USING (shop_id, order_id)
    CROSS JOIN LATERAL (
        SELECT bool_or(outcome IN ('open', 'lost', 'refunded')) AS may_freeze,
               bool_or(outcome = 'open' AND {is_ended_by_case_sql("c")} AND {_LEFT_A_HOLD}) AS is_ended_early
        FROM ({_VERSIONS}) AS version
    ) AS versions
    WHERE c.case_id IS NOT NULL
"""

CHECKS: Final = (
    Check(
        6,
        "cases_follow_their_notices",
        "each card case has the outcome, amount and sellers that its notices give it",
        _CASES_FOLLOW_THEIR_NOTICES,
    ),
    Check(
        6,
        "freezes_follow_their_cases",
        "only an open, lost or refunded card case freezes money, and an open one does not end its freeze",
        _FREEZES_FOLLOW_THEIR_CASES,
    ),
)
