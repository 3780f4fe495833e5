"""The console's page that shows a reviewer a seller's verified name beside the accounts' holders."""

from typing import Final

from starlette.responses import Response

from holdfast.console.web import PageError, Visit, page
from holdfast.office.sellers.name_commands import CompareNames
from ledger.ids import ShopId
from workers.payout.withdrawals.store import find_withdrawal


def compare_names(visit: Visit) -> Response:
    """It is a POST because each look is logged. The names are in this response only."""
    shop = visit.need("shop")
    seller = visit.query.get("seller")
    if not seller:
        with visit.reading() as connection:
            withdrawal = find_withdrawal(connection, ShopId(shop), visit.need("withdrawal"))
        if withdrawal is None:
            raise PageError.not_found("such withdrawal")
        seller = withdrawal.seller_id
    names = visit.act().disclose(CompareNames.decode({"shop": shop, "seller": seller}))
    return visit.render("names", shop=shop, seller=seller, **names)


ROUTES: Final = (page("/names", compare_names, "POST"),)
