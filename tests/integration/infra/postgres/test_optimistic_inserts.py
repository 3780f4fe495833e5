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


class Tries:
    """A step's work that writes one event, and remembers how it was asked to."""

    def __init__(self, harness: Harness, shop: str) -> None:
        self.hopes: list[bool] = []
        self._harness = harness
        self._shop = shop

    def tell(self, event_id: UUID) -> None:
        def body(work: UnitOfWork) -> None:
            self.hopes.append(work.optimistic)
            work.emit_text(event_id, self._shop, "order.held", "{}")

        self._harness.transactions.run("tell", body)


@pytest.fixture
def tries(harness: Harness) -> Tries:
    return Tries(harness, harness.a_shop())


def test_new_keys_are_written_at_the_first_try(harness: Harness, tries: Tries) -> None:
    event_id = new_id()
    tries.tell(event_id)
    assert tries.hopes == [True]
    assert harness.value("SELECT count(*) FROM events WHERE event_id = :id", id=event_id) == 1


def test_a_known_key_lets_the_work_be_done_again_asking(harness: Harness, tries: Tries) -> None:
    event_id = new_id()
    tries.tell(event_id)
    tries.tell(event_id)
    assert tries.hopes == [True, True, False]


def test_after_a_known_key_every_step_asks_first_for_a_while(
    harness: Harness, tries: Tries, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Repeats come in swarms, and each failed try is work thrown away."""
    clock = 1_000.0
    monkeypatch.setattr(step_module, "monotonic", lambda: clock)
    event_id = new_id()
    tries.tell(event_id)
    tries.tell(event_id)
    tries.hopes.clear()
    clock += 0.99
    tries.tell(new_id())
    clock += 0.02
    tries.tell(new_id())
    assert tries.hopes == [False, True]


def test_what_the_first_try_wrote_is_rolled_back(harness: Harness) -> None:
    """The new order of a batch with a known one is booked once, by the second try."""
    shop = harness.a_shop()
    known = order_paid(shop)
    new = order_paid(shop)
    [held] = harness.send_orders(known)
    emitted = harness.send_orders(new, known)
    assert {event.type for event in emitted} == {"order.held"}
    assert held in emitted
    assert harness.value("SELECT count(*) FROM payments WHERE shop_id = :shop", shop=shop) == 2
    assert balance(harness.engine, shop) == {"incoming": -20_000, "received": 20_000}


def test_any_other_rule_of_the_database_is_no_reason_to_try_again(harness: Harness) -> None:
    """A row that breaks a check is wrong however it is written."""
    asked: list[bool] = []

    def break_a_check(work: UnitOfWork) -> None:
        asked.append(work.optimistic)
        work.connection.execute(text("UPDATE seal SET seal_id = 2"))

    with pytest.raises(IntegrityError, match="seal"):
        harness.transactions.run("break", break_a_check)
    assert asked == [True]


def test_two_workers_with_the_same_order_meet_at_its_key(harness: Harness) -> None:
    """Both hope; one waits for the other's commit, finds its key known, and gives the same answer."""
    shop = harness.a_shop()
    event = order_paid(shop, order_data())
    met_at_a_lock(
        harness.engine,
        # One comes to this lock with its arrival written, the other to that arrival's key.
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
def test_columns_travel_as_one_value_or_many_and_arrive_the_same(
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
