"""An event id identifies one content: emitting it again publishes the original content."""

import json
from collections.abc import Sequence

import pytest
from msgspec.structs import replace

from accounting.journal.unit_of_work import Transactions, UnitOfWork
from infra.messaging.outbox import EventsRow, OutboxRow, StoredEvent
from ledger.ids import new_id
from tests.workflow_support.events import order_data, order_paid
from tests.workflow_support.harness import Harness
from workers.payment.orders.handlers import receive_orders


@pytest.fixture
def published() -> list[StoredEvent]:
    return []


@pytest.fixture
def transactions(harness: Harness, published: list[StoredEvent]) -> Transactions:
    def collect(rows: Sequence[OutboxRow]) -> None:
        published.extend(
            # Ignore the spacing of the JSON text.
            replace(event, data=json.dumps(json.loads(event.data), sort_keys=True))
            for row in rows
            if isinstance(row, EventsRow)
            for event in row.events
        )

    return Transactions(harness.engine, after_commit=collect, grace_seconds=2.0)


def test_event_emitted_again_under_same_id_is_published_with_original_content(
    harness: Harness, transactions: Transactions, published: list[StoredEvent]
) -> None:
    """The event also keeps its original timestamp, although the second transaction runs later."""
    shop = harness.a_shop()
    event_id = new_id()
    transactions.run("tell", lambda work: work.emit_text(event_id, shop, "order.held", '{"n": 1}'))
    transactions.run("tell", lambda work: work.emit_text(event_id, shop, "order.held", '{"n": 2}'))
    first, again = published
    assert again == first


def test_event_emitted_twice_in_one_transaction_is_published_once(
    harness: Harness, transactions: Transactions, published: list[StoredEvent]
) -> None:
    shop = harness.a_shop()
    event_id = new_id()

    def emit_twice(work: UnitOfWork) -> None:
        work.emit_text(event_id, shop, "order.held", "{}")
        work.emit_text(event_id, shop, "order.held", "{}")

    transactions.run("tell", emit_twice)
    assert [event.event_id for event in published] == [event_id]


def test_repeated_conflicting_duplicate_gets_the_same_rejection_event(
    harness: Harness, transactions: Transactions, published: list[StoredEvent]
) -> None:
    """
    The contract promises that a repeated request gets its original answer with the original event
    id, so that a shop can recognise the repeat.
    """
    shop = harness.a_shop()
    order = order_data()
    event = order_paid(shop, order)
    other = order_paid(shop, order | {"buyer_id": "b-2"}, event_id=event.envelope.id)
    receive_orders(transactions, [event])
    published.clear()
    receive_orders(transactions, [other])
    receive_orders(transactions, [other])
    first, again = published
    assert first.type == "order.rejected"
    assert again == first
