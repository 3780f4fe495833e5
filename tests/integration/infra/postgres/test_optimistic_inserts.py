"""An optimistic insert that meets an existing key is rolled back and retried with a lookup."""

from uuid import UUID

import pytest
from sqlalchemy import text
from sqlalchemy.exc import IntegrityError

from accounting.journal import unit_of_work as step_module
from accounting.journal.unit_of_work import UnitOfWork
from infra.postgres.bulk import insert_unless_known
from infra.postgres.tables import events
from ledger.ids import new_id
from tests.workflow_support.books import balance
from tests.workflow_support.events import order_data, order_paid
from tests.workflow_support.harness import Harness
from tests.workflow_support.races import met_at_a_lock


class Attempts:
    """Emits one event in a transaction, and records whether each attempt was optimistic."""

    def __init__(self, harness: Harness, shop: str) -> None:
        self.was_optimistic: list[bool] = []
        self._harness = harness
        self._shop = shop

    def emit(self, event_id: UUID) -> None:
        def body(work: UnitOfWork) -> None:
            self.was_optimistic.append(work.optimistic)
            work.emit_text(event_id, self._shop, "order.held", "{}")

        self._harness.transactions.run("tell", body)


@pytest.fixture
def attempts(harness: Harness) -> Attempts:
    return Attempts(harness, harness.a_shop())


def test_new_key_is_inserted_at_the_first_attempt(harness: Harness, attempts: Attempts) -> None:
    event_id = new_id()
    attempts.emit(event_id)
    assert attempts.was_optimistic == [True]
    assert harness.value("SELECT count(*) FROM events WHERE event_id = :id", id=event_id) == 1


def test_duplicate_key_retries_the_transaction_with_a_lookup(harness: Harness, attempts: Attempts) -> None:
    event_id = new_id()
    attempts.emit(event_id)
    attempts.emit(event_id)
    assert attempts.was_optimistic == [True, True, False]


def test_optimistic_inserts_pause_for_a_second_after_a_duplicate(
    harness: Harness, attempts: Attempts, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Duplicates come in bursts, and each failed attempt is wasted work."""
    clock = 1_000.0
    monkeypatch.setattr(step_module, "monotonic", lambda: clock)
    event_id = new_id()
    attempts.emit(event_id)
    attempts.emit(event_id)
    attempts.was_optimistic.clear()
    clock += 0.99
    attempts.emit(new_id())
    clock += 0.02
    attempts.emit(new_id())
    assert attempts.was_optimistic == [False, True]


def test_writes_of_the_failed_first_attempt_are_rolled_back(harness: Harness) -> None:
    """In a batch with a duplicate, the new order is booked once, by the second attempt."""
    shop = harness.a_shop()
    known = order_paid(shop)
    new = order_paid(shop)
    [held] = harness.send_orders(known)
    emitted = harness.send_orders(new, known)
    assert {event.type for event in emitted} == {"order.held"}
    assert held in emitted
    assert harness.value("SELECT count(*) FROM payments WHERE shop_id = :shop", shop=shop) == 2
    assert balance(harness.engine, shop) == {"incoming": -20_000, "received": 20_000}


def test_check_violation_is_not_retried(harness: Harness) -> None:
    """A retry with a lookup would violate the same check."""
    asked: list[bool] = []

    def break_a_check(work: UnitOfWork) -> None:
        asked.append(work.optimistic)
        work.connection.execute(text("UPDATE seal SET seal_id = 2"))

    with pytest.raises(IntegrityError, match="seal"):
        harness.transactions.run("break", break_a_check)
    assert asked == [True]


def test_two_workers_racing_on_one_order_book_it_once(harness: Harness) -> None:
    """
    Both workers insert without a prior lookup. The second waits for the first to commit, finds the
    duplicate, and emits the same event.
    """
    shop = harness.a_shop()
    event = order_paid(shop, order_data())
    met_at_a_lock(
        harness.engine,
        # One waits at this lock after writing its inbox row; the other waits for that row's key.
        "LOCK TABLE payments IN SHARE MODE",
        lambda: harness.send_orders(event),
        lambda: harness.send_orders(event),
    )
    assert harness.value("SELECT count(*) FROM payments WHERE shop_id = :shop", shop=shop) == 1
    assert len({emitted.event_id for emitted in harness.emitted}) == 1
    assert balance(harness.engine, shop, "s-1") == {"held": 10_000, "received": -10_000}


@pytest.mark.parametrize("optimistic", [True, False])
@pytest.mark.parametrize(
    "types",
    [["a", "a", "a"], ["a", "b", "a"], ["'; --", "'; --", "'; --"]],
    ids=["equal", "mixed", "hostile"],
)
def test_bulk_insert_stores_each_rows_values_for_constant_and_varying_columns(
    harness: Harness, types: list[str], *, optimistic: bool
) -> None:
    shop = harness.a_shop()
    ids = [new_id() for _ in types]
    with harness.engine.begin() as connection:
        now = connection.execute(text("SELECT clock_timestamp()")).scalar_one()
        columns = {
            "event_id": ids,
            "shop_id": [shop] * 3,
            "type": types,
            "occurred_at": [now] * 3,
            "data": ['{"n": 1}', '{"n": 2}', '{"n": 3}'],
        }
        left_out = insert_unless_known(
            connection,
            events,
            columns,
            key=("event_id",),
            optimistic=optimistic,
            often_equal=("shop_id", "type", "occurred_at"),
        )
    assert left_out == []
    found = harness.execute(
        "SELECT event_id, type, occurred_at, data FROM events WHERE shop_id = :shop", shop=shop
    )
    by_id = {row.event_id: row for row in found}
    assert [by_id[id_].type for id_ in ids] == types
    assert [by_id[id_].data["n"] for id_ in ids] == [1, 2, 3]
    assert {row.occurred_at for row in found} == {now}
