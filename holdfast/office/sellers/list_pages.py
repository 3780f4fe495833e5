"""The console's list of sellers."""

from typing import Final

from holdfast.office.record_lists import RecordList
from holdfast.office.sellers.lists import SELLER_STATES, ListedSeller, read_seller_page, read_sellers

SELLER_LIST: Final[RecordList[ListedSeller]] = RecordList(
    what="seller",
    dated="Enrolled",
    states=SELLER_STATES,
    page=read_seller_page,
    read=read_sellers,
    columns={
        "shop": lambda seller: seller.shop_id,
        "seller": lambda seller: seller.seller_id,
        "state": lambda seller: seller.shown,
        "enrolled_at": lambda seller: seller.enrolled_at,
        "currency": lambda seller: seller.currency,
        "held": lambda seller: seller.held,
        "available": lambda seller: seller.available,
        "in_payout": lambda seller: seller.in_payout,
        "paid_out": lambda seller: seller.paid_out,
        "owed": lambda seller: seller.owed,
        "erased_at": lambda seller: seller.erased_at,
    },
    amounts={"held", "available", "in_payout", "paid_out", "owed"},
)
ROUTES: Final = SELLER_LIST.routes()
