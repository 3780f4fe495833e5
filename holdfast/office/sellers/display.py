"""How the console shows sellers."""

from collections.abc import Iterator
from typing import Final

from sqlalchemy import Connection

from accounting.actions.form import Values
from holdfast.console.display import Display, Subject
from holdfast.console.formats import link_to, money
from holdfast.office.sellers.figures import read_seller_figures
from ledger.ids import SellerId, ShopId


def _describe_seller(connection: Connection, values: Values) -> Iterator[tuple[str, str]]:
    for figures in read_seller_figures(
        connection, ShopId(values.get("shop", "")), SellerId(values["seller"])
    ):
        yield "Withdrawable", money(figures.withdrawable, figures.currency)
        if figures.held_back:
            yield "Held back", money(figures.held_back, figures.currency)
        if figures.owed:
            yield "Debt", money(figures.owed, figures.currency)


DISPLAY: Final = Display(
    labels={
        "request": {
            "enrolled": "set password and add destination",
            "enrolment": "add destination",
            "destination_removal": "remove destination",
            "password_change": "change password",
            "password_reset": "reset password",
            "passkey": "register passkey",
            "schedule": "set schedule",
            "repeat": "repeat of a request",
            "checking": "being checked",
        },
        "movement": {
            "released": "order released",
            "withdrawn": "withdrawal",
            "claimed": "clawback",
            "claim_reversed": "clawback reversed",
            "debt_paid": "debt repaid",
            "adopted": "withdrawal imported after a restore",
        },
    },
    subjects=[
        Subject(
            rank=70,
            named_by=("seller",),
            fixed=("seller", "destination", "claim"),
            facts=_describe_seller,
            page=lambda values: link_to("seller", values.get("shop"), values["seller"]),
            if_empty="All sellers",
        )
    ],
    confirmation="confirm_names.html",
)
