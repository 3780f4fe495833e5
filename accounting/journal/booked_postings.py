"""A posting as statements and reports read it; they start faster without the table definitions."""

from datetime import datetime
from typing import Final, NamedTuple
from uuid import UUID

from ledger.ids import SellerId, ShopId


class BookedPosting(NamedTuple):
    """A stored posting. `account` is the bank account of a cash posting."""

    booked_at: datetime
    posting_id: UUID
    kind: str
    cause_id: UUID
    shop_id: ShopId
    seller_id: SellerId
    debit: str
    credit: str
    amount_minor: int
    currency: str
    account: str | None


POSTING_COLUMNS: Final = ", ".join(BookedPosting._fields)
