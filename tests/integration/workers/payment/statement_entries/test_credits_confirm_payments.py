"""`bank.credited`: a credit matches its order in either arrival order; unmatched credits are kept."""

from datetime import UTC, datetime

from tests.workflow_support.books import balance
from tests.workflow_support.events import bank_credited, credit_data, fresh, order_data, order_paid
from tests.workflow_support.harness import Harness
from tests.workflow_support.races import met_at_a_lock, side_by_side
from workers.payment.statement_entries.overdue_store import find_matchable_credits

HOUSE = "_house"


def is_funded(harness: Harness, shop: str, order_id: str) -> bool:
    return harness.value(
        "SELECT funded_at IS NOT NULL FROM payments WHERE (shop_id, order_id) = (:shop, :order)",
        shop=shop,
        order=order_id,
    )


def in_suspense(harness: Harness, reference: str) -> int:
    return harness.value(
        "SELECT count(*) FROM bank_credits WHERE payment_id IS NULL AND bank_reference = :reference",
        reference=reference,
    )


def house_suspense(harness: Harness) -> int:
    return balance(harness.engine, HOUSE).get("suspense", 0)


def test_a_credit_after_its_order_confirms_it(harness: Harness) -> None:
    shop = harness.a_shop()
    order = order_data()
    harness.send_orders(order_paid(shop, order))
    [emitted] = harness.send_bank_events(bank_credited(credit_data(order)))
    assert emitted.type == "order.funded"
    assert emitted.data["order_id"] == order["order_id"]
    assert datetime.fromisoformat(emitted.data["booked_at"]) == datetime(2026, 11, 23, 8, tzinfo=UTC)
    assert balance(harness.engine, shop) == {"bank_cash": -10_000, "received": 10_000}


def test_credit_before_its_order_waits_in_suspense_and_then_funds_it(harness: Harness) -> None:
    shop = harness.a_shop()
    order = order_data()
    before = house_suspense(harness)
    assert harness.send_bank_events(bank_credited(credit_data(order))) == []
    assert house_suspense(harness) == before + 10_000
    emitted = harness.send_orders(order_paid(shop, order))
    assert sorted(event.type for event in emitted) == ["order.funded", "order.held"]
    assert house_suspense(harness) == before
    assert balance(harness.engine, shop) == {"bank_cash": -10_000, "received": 10_000}


def test_order_arriving_after_its_credit_is_held_as_funded(harness: Harness) -> None:
    shop = harness.a_shop()
    order = order_data()
    harness.send_bank_events(bank_credited(credit_data(order)))
    emitted = {event.type: event for event in harness.send_orders(order_paid(shop, order))}
    assert emitted["order.held"].data["funded"] is True


def test_repeated_statement_entry_is_booked_once(harness: Harness) -> None:
    shop = harness.a_shop()
    order = order_data()
    credit = credit_data(order)
    harness.send_orders(order_paid(shop, order))
    event = bank_credited(credit)
    harness.send_bank_events(event)
    assert harness.send_bank_events(event, bank_credited(credit)) == []
    assert balance(harness.engine, shop)["bank_cash"] == -10_000
    assert in_suspense(harness, order["bank_reference"]) == 0


def test_a_second_credit_for_a_confirmed_order_stays_in_suspense(harness: Harness) -> None:
    shop = harness.a_shop()
    order = order_data()
    harness.send_orders(order_paid(shop, order))
    emitted = harness.send_bank_events(bank_credited(credit_data(order)), bank_credited(credit_data(order)))
    assert [event.type for event in emitted] == ["order.funded"]
    assert in_suspense(harness, order["bank_reference"]) == 1
    assert balance(harness.engine, shop)["bank_cash"] == -10_000


def test_a_credit_of_another_amount_or_currency_confirms_nothing(harness: Harness) -> None:
    shop = harness.a_shop()
    order = order_data()
    harness.send_orders(order_paid(shop, order))
    wrong = [credit_data(order, amount=9_999), credit_data(order, currency="EUR")]
    # Only the credit in the order's currency is reported as a differing amount.
    [emitted] = harness.send_bank_events(*map(bank_credited, wrong))
    assert (emitted.type, emitted.data["amount"], emitted.data["expected"]) == (
        "order.payment_differs",
        9_999,
        10_000,
    )
    assert not is_funded(harness, shop, order["order_id"])
    assert in_suspense(harness, order["bank_reference"]) == 2
    assert [emitted.type for emitted in harness.send_bank_events(bank_credited(credit_data(order)))] == [
        "order.funded"
    ]


def test_a_credit_that_two_shops_wait_for_stays_in_suspense(harness: Harness) -> None:
    """
    A bank reference is unique only within a shop. Guessing the shop could fund an order with money
    that another shop's buyer paid.
    """
    shops = [harness.a_shop(), harness.a_shop()]
    order = order_data()
    harness.send_orders(*[order_paid(shop, order) for shop in shops])
    assert harness.send_bank_events(bank_credited(credit_data(order))) == []
    assert [is_funded(harness, shop, order["order_id"]) for shop in shops] == [False, False]
    assert harness.send_bank_events(bank_credited(credit_data(order))) == [], "one buyer may have paid twice"
    assert [is_funded(harness, shop, order["order_id"]) for shop in shops] == [False, False]
    ids = harness.execute(
        "SELECT credit_id FROM bank_credits WHERE bank_reference = :r", r=order["bank_reference"]
    )
    with harness.engine.connect() as connection:
        swept = find_matchable_credits(connection, grace_seconds=0, limit=1_000)
    assert len({row.credit_id for row in ids} - set(swept)) == 2


def test_known_statement_entry_with_different_content_is_quarantined(harness: Harness) -> None:
    """Holdfast sends no replies to a bank, so without the quarantine nobody would notice the conflict."""
    shop = harness.a_shop()
    order = order_data()
    harness.send_orders(order_paid(shop, order))
    credit = credit_data(order)
    harness.send_bank_events(bank_credited(credit))
    other = bank_credited(credit | {"amount": 1})
    assert harness.send_bank_events(other) == []
    [row] = harness.execute(
        "SELECT reason, kind, convert_from(body, 'UTF8') AS body FROM recorded_messages"
        " WHERE convert_from(body, 'UTF8') LIKE :id",
        id=f"%{other.envelope.id}%",
    )
    assert (row.kind, row.reason) == ("quarantine", "conflicting_duplicate")
    assert balance(harness.engine, shop)["bank_cash"] == -10_000


def test_same_entry_id_at_two_banks_means_two_credits(harness: Harness) -> None:
    line = fresh("line")
    reference = fresh("REF")
    credit = credit_data(order_data(bank_reference=reference), statement_line=line)
    harness.send_bank_events(bank_credited(credit, bank="one"), bank_credited(credit, bank="two"))
    assert in_suspense(harness, reference) == 2


def test_credit_for_a_rejected_order_stays_in_suspense(harness: Harness) -> None:
    shop = harness.a_shop(state="suspended")
    order = order_data()
    harness.send_orders(order_paid(shop, order))
    assert harness.send_bank_events(bank_credited(credit_data(order))) == []
    assert in_suspense(harness, order["bank_reference"]) == 1


def test_concurrently_committed_order_and_credit_are_matched_by_a_timer(harness: Harness) -> None:
    """
    The order's transaction and the credit's transaction cannot see each other's uncommitted rows,
    so only a later matching attempt finds the pair.
    """
    shop = harness.a_shop()
    order = order_data()
    met_at_a_lock(
        harness.engine,
        # Both transactions end with a row of the outbox, so neither can commit before both have looked.
        "LOCK TABLE outbox IN SHARE MODE",
        lambda: harness.send_orders(order_paid(shop, order)),
        lambda: harness.send_bank_events(bank_credited(credit_data(order))),
    )
    assert not is_funded(harness, shop, order["order_id"])
    emitted = harness.fire_timers("match_credits")
    assert [event.type for event in emitted] == ["order.funded"]
    assert balance(harness.engine, shop) == {"bank_cash": -10_000, "received": 10_000}


def test_many_orders_and_credits_at_once_confirm_each_order_once(harness: Harness) -> None:
    shop = harness.a_shop()
    orders = [order_data() for _ in range(40)]
    chunks = [orders[start : start + 10] for start in range(0, 40, 10)]
    acts = [
        *[lambda c=chunk: harness.send_orders(*[order_paid(shop, o) for o in c]) for chunk in chunks],
        *[
            lambda c=chunk: harness.send_bank_events(*[bank_credited(credit_data(o)) for o in reversed(c)])
            for chunk in chunks
        ],
    ]
    side_by_side(*acts)
    harness.fire_timers("match_credits")
    assert balance(harness.engine, shop) == {"bank_cash": -400_000, "received": 400_000}
    funded = [emitted.data["order_id"] for emitted in harness.emitted if emitted.type == "order.funded"]
    assert sorted(funded) == sorted(order["order_id"] for order in orders)
