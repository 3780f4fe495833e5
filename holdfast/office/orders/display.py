"""How the console shows orders."""

from typing import Final

from holdfast.console.display import Display, Subject
from holdfast.office.orders.forms import describe_orders

DISPLAY: Final = Display(
    labels={
        "order": {
            "unpaid": "awaiting funds",
            "refunding": "refund under way",
            "frozen_for_refund": "frozen for a card refund",
        },
        "hold": {"refunded": "no longer held"},
    },
    subjects=[Subject(rank=50, named_by=("order",), facts=describe_orders)],
)
