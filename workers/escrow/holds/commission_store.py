"""SQL for a hold's commission; `ledger.commission` has the rule."""

from uuid import UUID

from sqlalchemy import Connection, text

from accounting.facts import left_of_hold_sql
from ledger.money import BASIS_POINTS


def commission_ceiling_sql(hold: str) -> str:
    """SQL for the commission on what is left of the hold, rounded up. A test compares it with the rule."""
    amount = f"{hold}.amount_minor"
    named_sum = f"{hold}.named_minor"
    rate = f"""CAST(coalesce({hold}.split_fee_minor, {hold}.fee_bps) AS numeric)
        / CASE WHEN {hold}.split_fee_minor IS NULL THEN {BASIS_POINTS} ELSE {amount} END"""
    rest_fee = f"least(greatest(ceil({amount} * {rate}) - {hold}.named_fee_minor, 0), {amount} - {named_sum})"
    kept = left_of_hold_sql(hold)
    return f"""ceil(CASE WHEN {named_sum} > 0 THEN {kept} * {rest_fee} / greatest({amount} - {named_sum}, 1)
                         ELSE {kept} * {rate} END)"""


def add_named_refund(connection: Connection, hold_id: UUID, amount_minor: int, fee_minor: int | None) -> None:
    """Write `Commission.with_refund` to a locked hold."""
    if fee_minor is not None:
        connection.execute(
            text("""
                UPDATE holds SET named_minor = coalesce(named_minor, 0) + :amount,
                                 named_fee_minor = coalesce(named_fee_minor, 0) + :fee
                WHERE hold_id = :id
            """),
            {"id": hold_id, "amount": amount_minor, "fee": fee_minor},
        )
