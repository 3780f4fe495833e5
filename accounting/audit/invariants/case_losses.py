"""
The rule of `ledger.cards.cases.attribute_loss` in SQL: what each seller bears through an order's cases.

`tests/integration/accounting/test_case_losses_parity.py` compares the two versions.
"""

from collections.abc import Mapping
from typing import Final

_STANDING: Final = "ARRAY['refunded', 'lost', 'open', 'ended']"
# The amount of a refund that may be the shop's own.
_UNNAMED: Final = "amount_minor * CAST(stands AND is_refund AND shares = '[]' AS int)"
_REVERSED: Final = "amount_minor * CAST(is_reversed AS int)"
_OTHER_KIND: Final = "CASE WHEN is_refund THEN chargebacks_left ELSE refunds_left END"
_LACKING: Final = "(wanted - own) * CAST(stands AS int)"
_SHARES_OF_TAKEN: Final = """
    SELECT turn AS pool, stands AND NOT is_refund AS is_dispute, place, share ->> 0 AS seller_id, part,
           least(taken, sum(part) OVER (PARTITION BY turn)) AS total
    FROM taken CROSS JOIN jsonb_array_elements(shares) WITH ORDINALITY AS listed(share, place)
    CROSS JOIN CAST(share ->> 1 AS bigint) AS part
"""


def share_out_sql(rows: str) -> str:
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


def standing_rank_sql(*, kind: str, outcome: str) -> str:
    """SQL for how certain a standing case's deduction is, from 1; null if the case does not stand."""
    return f"CASE WHEN {kind} <> 'inquiry' THEN array_position({_STANDING}, {outcome}) END"


def _in_turn(available: str, wanted: str) -> str:
    """SQL for what a case gets of `available` after the earlier cases of its kind have had theirs."""
    before = f"sum({wanted}) OVER (PARTITION BY is_refund ORDER BY turn) - ({wanted})"
    return f"least(greatest({available} - ({before}), 0), {wanted})"


def _reduced_lines_sql(rooms: str, lines: Mapping[str, str], loss: str) -> str:
    """SQL for `ledger.cards.cases.reduce_lines` of the table `cases`."""
    refunds = f"({lines['refunds_minor']} - standing.assigned_refunds)"
    chargebacks = f"{lines['chargebacks_minor']} - standing.assigned_chargebacks"
    return f"""
        SELECT {loss} - of_chargebacks AS of_refunds, of_chargebacks
        FROM (SELECT coalesce(sum(amount_minor) FILTER (WHERE is_refund AND shares = '[]'), 0) AS unnamed,
                     coalesce(sum(amount_minor) FILTER (WHERE NOT is_refund AND shares <> '[]'), 0)
                         AS disputed,
                     coalesce(sum(assigned_minor) FILTER (WHERE is_refund), 0) AS assigned_refunds,
                     coalesce(sum(assigned_minor) FILTER (WHERE NOT is_refund), 0) AS assigned_chargebacks
              FROM cases WHERE stands) AS standing
        CROSS JOIN (
            SELECT coalesce(sum(minor), 0) AS minor,
                   coalesce(sum(greatest(minor - declared, 0)), 0) AS undeclared
            FROM (SELECT share ->> 0 AS seller_id, sum(CAST(share ->> 1 AS bigint)) AS minor
                  FROM cases CROSS JOIN jsonb_array_elements(shares) AS share
                  WHERE stands AND is_refund GROUP BY 1) AS of_seller
            JOIN ({rooms}) AS rooms USING (seller_id)
        ) AS refunded
        CROSS JOIN least(refunded.minor, greatest(undeclared, {refunds} - ({lines["own_refunds_minor"]})),
                         greatest({refunds} - standing.unnamed, 0)) AS needed
        CROSS JOIN greatest(least({chargebacks}, {loss},
                                  greatest({loss} - needed, standing.disputed)), 0) AS of_chargebacks
    """


def borne_through_cases_sql(cases: str, rooms: str, deductions: Mapping[str, str], loss: str) -> str:
    """
    SQL for the rows (`seller_id`, `minor`) of the sellers whom some cases name.

    `cases` selects the stored cases as `card_case`, and `rooms` each seller's `seller_id`, `room` and
    `declared`. `deductions` has an expression for each field of `Deductions`, before it is reduced to `loss`.
    """
    refunds = "(SELECT of_refunds FROM reduced)"
    chargebacks = "(SELECT of_chargebacks FROM reduced)"
    awaited = f"""sum({_REVERSED}) OVER (PARTITION BY is_refund) - CASE WHEN is_refund
        THEN {deductions["refund_reversals_minor"]} ELSE {deductions["chargeback_reversals_minor"]} END"""
    of_further_chargebacks = f"""
        SELECT 0 AS pool, seller_id COLLATE "C" AS place, seller_id, borne, part, least(
                   sum(part) OVER (), {chargebacks} - (SELECT sum(of_chargebacks) FROM taken)) AS total
        FROM named JOIN ({rooms}) AS rooms USING (seller_id)
        CROSS JOIN LATERAL (
            SELECT CASE WHEN is_disputed THEN greatest(room - borne, 0) ELSE 0 END AS part
        ) AS spare
    """
    return f"""
        WITH cases AS (
            SELECT kind = 'refund' AS is_refund, amount_minor, assigned_minor,
                   coalesce(shares, '[]') AS shares,
                   rank IS NOT NULL AS stands, outcome IN ('won', 'failed') AS is_reversed,
                   row_number() OVER (
                       ORDER BY rank IS NULL, outcome = 'ended',
                                rank IS NOT NULL AND coalesce(shares, '[]') = '[]',
                                rank, CASE WHEN rank IS NULL THEN -occurred_at_us ELSE occurred_at_us END,
                                case_id COLLATE "C") AS turn
            FROM ({cases}) AS stored
            CROSS JOIN jsonb_to_record(card_case) AS one(
                case_id text, kind text, outcome text, amount_minor bigint, occurred_at_us bigint,
                shares jsonb, assigned_minor bigint)
            CROSS JOIN LATERAL (SELECT {standing_rank_sql(kind="kind", outcome="outcome")} AS rank) AS ranked
        ), reduced AS ({_reduced_lines_sql(rooms, deductions, loss)}), undeclared AS (
            SELECT *, amount_minor * CAST(stands AS int) + {_in_turn(awaited, _REVERSED)}
                      - {_in_turn(deductions["own_refunds_minor"], _UNNAMED)} AS wanted
            FROM cases
        ), of_own_kind AS (
            SELECT *, {_in_turn(f"CASE WHEN is_refund THEN {refunds} ELSE {chargebacks} END", "wanted")}
                   AS own,
                   {refunds} - sum(wanted * CAST(is_refund AS int)) OVER () AS refunds_left,
                   {chargebacks} - sum(wanted * CAST(NOT is_refund AS int)) OVER () AS chargebacks_left
            FROM undeclared
        ), of_other_kind AS (
            SELECT *, {_in_turn(_OTHER_KIND, _LACKING)} AS other FROM of_own_kind
        ), taken AS (
            SELECT *, own + other AS taken, CASE WHEN is_refund THEN other ELSE own END AS of_chargebacks
            FROM of_other_kind
        ), named AS (
            SELECT seller_id, sum(minor) AS borne, bool_or(is_dispute) AS is_disputed
            FROM ({share_out_sql(_SHARES_OF_TAKEN)}) AS shared GROUP BY seller_id
        )
        SELECT seller_id, borne + minor AS minor FROM ({share_out_sql(of_further_chargebacks)}) AS shared
    """
