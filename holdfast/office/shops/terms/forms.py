"""The figures of the form that changes a shop's terms."""

from sqlalchemy import Connection

from accounting.actions.form import Figures, Values
from holdfast.console.changes import as_pairs
from holdfast.office.shops.actions import SHOP_TERMS_CHANGED
from ledger.ids import ShopId
from workers.query.shops.shop_list import find_shops


def read_terms(connection: Connection, values: Values) -> Figures:
    shops = find_shops(connection, ShopId(values["shop"])) if values.get("shop") else []
    if not shops:
        return Figures()
    terms = as_pairs(SHOP_TERMS_CHANGED.format_values(shops[0].reported()))
    return Figures([("Terms now", " · ".join(f"{name}: {value}" for name, value in terms))])
