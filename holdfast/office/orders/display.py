"""
How the console shows orders.

A funded order that needs its delivery is `awaiting_delivery`. It has no release date, so the overview does
not count it as falling due. An order that only card refunds freeze is `frozen_for_refund`, and any dispute or
inquiry makes it disputed. Its page names the freeze first, whereas the CSV's `waits_for` is the API's `why`,
which names a missing payment first.

A freeze for a card refund or dispute normally ends without operators, so the page offers no "Resolve" for it.
Once it is overdue, the to-do list offers "End the freeze".
"""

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
