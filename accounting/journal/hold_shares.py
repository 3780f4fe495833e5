"""SQL that reads a hold's commission, and what its seller and its shop have left of it once released."""

from collections.abc import Sequence
from typing import Any

from sqlalchemy import Row

from accounting.journal.debts import fee_to_return_sql, manual_clawbacks_sql, unrecovered_sql
from ledger.commission import Commission
from ledger.released_share import ReleasedShare


def commission_sql(hold: str) -> str:
    """SQL for one column with all fields of the hold's `Commission`; `as_commission` reads it."""
    return f"ARRAY[{', '.join(f'{hold}.{name}' for name in Commission.__struct_fields__)}]"


def as_commission(values: Sequence[Any]) -> Commission:
    """Build a `Commission` from the column of `commission_sql`."""
    return Commission(**dict(zip(Commission.__struct_fields__, values, strict=True)))


def released_share_sql(hold: str) -> str:
    """SQL for the columns of the hold's `ReleasedShare`; `as_released_share` reads them."""
    return f"""{unrecovered_sql(hold)} AS unrecovered, {fee_to_return_sql(hold)} AS fee_to_return,
        {commission_sql(hold)} AS commission, {manual_clawbacks_sql(hold)} AS manual"""


def as_released_share(row: Row[Any]) -> ReleasedShare:
    """Build a `ReleasedShare` from the columns of `released_share_sql`."""
    return ReleasedShare(
        seller_minor=int(row.unrecovered),
        fee_minor=int(row.fee_to_return),
        commission=as_commission(row.commission),
        manual_minor=int(row.manual),
    )
