"""To-do items about orders whose money stays held."""

from collections.abc import Sequence
from dataclasses import replace
from typing import Final

from sqlalchemy import Connection

from accounting.facts import awaits_delivery_sql, left_of_hold_sql
from holdfast.monitoring.alert_texts import action_of
from holdfast.office.orders.delivery_commands import RecordDeliveries
from holdfast.office.refunds.decision_commands import RequestRefund
from holdfast.office.refunds.decision_store import find_next_refund_id
from holdfast.office.todo_list import SHOP_AND_AMOUNT, Case, Overdue, TodoKind, cases_sql, object_sql


def _add_refund_ids(connection: Connection, cases: Sequence[Case], _overdue: Overdue) -> list[Case]:
    completed = []
    for case in cases:
        refund_id = find_next_refund_id(connection, str(case.shop), str(case.id))
        completed.append(replace(case, target={**case.target, "refund": refund_id}))
    return completed


PAUSED_RELEASES: Final = TodoKind(
    name="paused_releases",
    rank=80,
    title="Resume paused releases",
    problem="Sellers' money stays held.",
    remedy=action_of("HoldfastReleasesPaused"),
    is_urgent=True,
    queries=[cases_sql("release_pauses WHERE resumed_at IS NULL", "paused_at", "shop_id")],
    screen="/shops",
)
DELIVERIES: Final = TodoKind(
    name="deliveries",
    rank=270,
    title="Follow up overdue deliveries",
    problem="Their money stays held.",
    remedy=action_of("HoldfastDeliveriesOverdue"),
    queries=[
        cases_sql(
            f"""holds AS h WHERE state = 'held' AND {awaits_delivery_sql("h")} AND missed_deadline IS NOT NULL
                AND (SELECT charged_back_at IS NULL FROM payments WHERE payment_id = h.payment_id)""",
            "missed_deadline",
            "hold_id",
            what="'order'",
            id="order_id",
            detail="'seller ' || seller_id",
            target=object_sql(shop="shop_id", order="order_id", seller="seller_id"),
            **SHOP_AND_AMOUNT | {"amount": left_of_hold_sql("h")},
        )
    ],
    buttons={None: {RecordDeliveries: "Record the delivery", RequestRefund: "Refund the buyer"}},
    complete=_add_refund_ids,
)
