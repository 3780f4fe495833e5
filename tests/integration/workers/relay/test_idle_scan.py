"""The overdue scan skips the jobs that have no open rows."""

from sqlalchemy import event

from tests.workflow_support.events import bank_credited, credit_data, order_data, order_paid
from workers.payment.orders import handlers as payment
from workers.relay.reconciler import sweep


def scan(harness):
    return sweep(harness.transactions, grace_seconds=0, queue_depth=lambda _queue: 0)


def test_scan_of_finished_orders_runs_three_statements(harness, monkeypatch):
    monkeypatch.setattr("workers.relay.store._COMMIT_MARGIN_SECONDS", 0)
    harness.released_order(harness.a_shop())
    scan(harness)
    statements = []

    def note(_connection, _cursor, statement, *_):
        statements.append(statement)

    event.listen(harness.engine, "before_cursor_execute", note)
    try:
        found = scan(harness)
    finally:
        event.remove(harness.engine, "before_cursor_execute", note)
    assert not any(found.values())
    assert len(statements) == 3


def test_first_scan_after_an_idle_one_finds_a_lost_command(harness, monkeypatch):
    monkeypatch.setattr("workers.relay.store._COMMIT_MARGIN_SECONDS", 0)
    scan(harness)
    scan(harness)
    payment.receive_orders(harness.transactions, [order_paid(harness.a_shop(), order_data())])
    harness.commands = []
    assert scan(harness)["unheld_payments"] == 1
    harness.run()


def test_first_scan_after_an_idle_one_finds_a_lost_timer(harness):
    shop = harness.a_shop()
    order = order_data()
    harness.send_orders(order_paid(shop, order))
    harness.send_bank_events(bank_credited(credit_data(order)))
    for _ in range(2):
        assert not any(scan(harness).values())
    harness.pass_protection(shop, order["order_id"])
    assert scan(harness)["overdue_holds"]
    harness.run()
    assert not harness.value("SELECT count(*) FROM holds WHERE shop_id = :shop AND state = 'held'", shop=shop)


def test_idle_scan_corrects_its_position_after_the_clock_was_set_back(harness):
    sweep(harness.transactions, grace_seconds=0, queue_depth=lambda _queue: 0, is_full=True)
    harness.execute("UPDATE sweep_marks SET settled_until = now() + interval '1 day' WHERE what = 'payments'")
    scan(harness)
    assert harness.value("SELECT settled_until < now() FROM sweep_marks WHERE what = 'payments'")
