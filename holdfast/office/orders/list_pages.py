"""The console's list of orders."""

from typing import Final

from holdfast.office.record_lists import RecordList
from workers.query.records.orders import ORDER_STATES, ORDERS
from workers.query.records.status import OrderStatus

ORDER_LIST: Final[RecordList[OrderStatus]] = RecordList(
    what="order",
    dated="Received",
    states=ORDER_STATES,
    page=ORDERS.latest,
    read=ORDERS.read,
    columns={
        "received_at": lambda order: order.received_at,
        "shop": lambda order: order.shop_id,
        "order_id": lambda order: order.order_id,
        "sellers": lambda order: order.seller_ids,
        "buyer": lambda order: order.buyer_id,
        "reference": lambda order: order.bank_reference,
        "state": lambda order: order.shown,
        "waits_for": lambda order: order.why,
        "reason": lambda order: order.reason,
        "funded_at": lambda order: order.funded_at,
        "amount": lambda order: order.amount_minor,
        "currency": lambda order: order.currency,
    },
    amounts={"amount"},
)
ROUTES: Final = ORDER_LIST.routes()
