"""SQL for a hold's commission; `ledger.commission` has the rule."""

from accounting.facts import left_of_hold_sql
from ledger.commission import Commission
from ledger.money import BASIS_POINTS


def commission_sql(hold: str) -> str:
    """SQL for one column with all fields of the hold's `Commission`; read it as `Commission(*value)`."""
    return f"ARRAY[{', '.join(f'{hold}.{name}' for name in Commission.__struct_fields__)}]"


def commission_ceiling_sql(hold: str) -> str:
    """SQL for the commission on what is left of the hold, rounded up. A test compares it with the rule."""
    return f"""ceil(
        CAST({left_of_hold_sql(hold)} AS numeric) * coalesce({hold}.split_fee_minor, {hold}.fee_bps)
        / CASE WHEN {hold}.split_fee_minor IS NULL THEN {BASIS_POINTS} ELSE {hold}.amount_minor END)"""
