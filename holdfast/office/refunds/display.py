"""How the console shows refunds."""

from typing import Final

from sqlalchemy import Connection

from accounting.actions.command import Facts
from accounting.actions.form import Values
from holdfast.console.display import Display, Subject
from holdfast.console.formats import money, url
from holdfast.office.payouts.display import TRANSFER_LABELS
from holdfast.office.refunds.form_store import find_refund
from ledger.ids import ShopId


def _describe_refund(connection: Connection, values: Values) -> Facts:
    origin = "dispute" if values.get("dispute") else "refund"
    refund = find_refund(
        connection, ShopId(values.get("shop", "")), origin, values.get("refund") or values["dispute"]
    )
    if refund is None:
        return []
    return [("Amount", f"{money(refund.open_minor, refund.currency)} for order {refund.order_id}")]


DISPLAY: Final = Display(
    labels={
        "refund": TRANSFER_LABELS
        | {
            "waiting": "awaiting funds",
            "with_provider": "awaiting the provider",
            "settled": "refunded",
            "charged_back": "ended by a chargeback",
        },
    },
    subjects=[
        Subject(
            rank=80,
            named_by=("refund", "dispute"),
            fixed=("refund", "dispute"),
            facts=_describe_refund,
            page=lambda values: url("/refunds", shop=values.get("shop")),
        )
    ],
)
