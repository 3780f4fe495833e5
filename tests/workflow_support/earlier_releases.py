"""Rows that earlier releases have left in a database, and that today's handlers no longer write."""

from contextlib import contextmanager

from tests.workflow_support.cards import line
from tests.workflow_support.events import refund_requested

_FAR_ABOVE_ANY_ORDER_MINOR = 1_000_000
_CHANGE_PAYMENT_LINE = """
    UPDATE settlement_lines SET gross_minor = gross_minor + :minor
    WHERE (provider, order_reference, kind) = (:provider, :reference, 'payment')
"""


@contextmanager
def paired(shop, order):
    """
    Book a paid card order as 0.3.1 did during the block, by pairing each line with a request.

    That release stored no `card_rest_minor`. Such an order stays paired while its lines disagree with what is
    booked, so its payment line is too high meanwhile.
    """
    harness = shop.harness
    payment = {"provider": shop.provider, "reference": order["provider_reference"]}
    harness.execute("UPDATE payments SET card_rest_minor = NULL WHERE order_id = :id", id=order["order_id"])
    harness.execute(_CHANGE_PAYMENT_LINE, minor=_FAR_ABOVE_ANY_ORDER_MINOR, **payment)
    yield
    harness.execute(_CHANGE_PAYMENT_LINE, minor=-_FAR_ABOVE_ANY_ORDER_MINOR, **payment)


def overcharged_order(shop, requested_minor=3_000, **request):
    """Return an order of 100.00 that 0.3.1 charged for a refund line of 30.00, and again for its request."""
    order = shop.order()
    shop.settle(line("payment", order))
    with paired(shop, order):
        shop.settle(line("refund", order, -3_000))
        shop.harness.send_buyer_requests(
            refund_requested(shop.id, order, {"s-1": requested_minor}, **request)
        )
    return order
