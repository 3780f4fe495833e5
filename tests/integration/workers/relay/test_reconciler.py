"""The overdue scan re-enqueues and counts stuck work without flooding the queues."""

from collections.abc import Callable
from unittest import mock

import pika.exceptions
import pytest
from pika.adapters.thread_safe_connection import Channel
from sqlalchemy.exc import ProgrammingError
from structlog.testing import capture_logs

from holdfast.doctor.reconciler import check_reconciler
from infra.observability.metrics import QUEUE_LOOK_REFUSED, SWEPT
from infra.rabbitmq.queue_depth import UNKNOWN_DEPTH, DepthRefused, QueueDepth
from infra.rabbitmq.topology import ESCROW_HOLD, ESCROW_RELEASE, PAYOUT_BANK, PAYOUT_PASSWORD
from tests.workflow_support.cached_plans import begin_without_triggers
from tests.workflow_support.events import bank_credited, credit_data, order_data, order_paid
from tests.workflow_support.harness import Harness
from workers.messages import ReleaseHold
from workers.payment.orders import handlers as payment
from workers.payout.identity.passwords import handlers as passwords
from workers.relay import store
from workers.relay.reconciler import sweep
from workers.relay.store import find_unheld_payments


def scan(harness: Harness, *, grace_seconds: float = 0.0, full: tuple[str, ...] = ()) -> dict[str, int]:
    """Run the overdue scan while the `full` queues have a backlog. Return the count of each kind found."""
    emitted = sweep(
        harness.transactions, grace_seconds=grace_seconds, queue_depth=lambda queue: 1 if queue in full else 0
    )
    return {what: count for what, count in emitted.items() if count}


def an_order_without_holds(harness: Harness, shop: str) -> None:
    payment.receive_orders(harness.transactions, [order_paid(shop, order_data(splits={"s-1": 100}))])


def a_due_hold_without_timer(harness: Harness, shop: str) -> None:
    data = order_data(splits={"s-1": 100})
    harness.send_orders(order_paid(shop, data))
    harness.send_bank_events(bank_credited(credit_data(data)))
    harness.pass_protection(shop, data["order_id"])


def an_unchecked_password(harness: Harness, shop: str) -> None:
    platform = harness.platform(shop)
    harness.book_withdrawals(platform.withdraws(harness.a_seller(platform, available=100), 100))


def an_unsent_payout(harness: Harness, shop: str) -> None:
    an_unchecked_password(harness, shop)
    (check,) = harness.commands
    harness.commands = []
    harness.handle(check)


LOST: list[tuple[Callable[[Harness, str], None], str, str, str]] = [
    (an_order_without_holds, "unheld_payments", ESCROW_HOLD, "order.held"),
    (a_due_hold_without_timer, "overdue_holds", ESCROW_RELEASE, "hold.released"),
    (an_unchecked_password, "resting_attempts", PAYOUT_PASSWORD, "withdrawal.accepted"),
    (an_unsent_payout, "resting_transfers", PAYOUT_BANK, "payout.settled"),
]


@pytest.mark.parametrize(("lose", "what", "queue", "event"), LOST, ids=[what for _, what, _, _ in LOST])
def test_stuck_work_is_found_counted_and_resumed(
    harness: Harness, lose: Callable[[Harness, str], None], what: str, queue: str, event: str
) -> None:
    lose(harness, harness.a_shop())
    harness.commands = []
    harness.delayed = []
    harness.emitted = []
    assert what not in scan(harness, grace_seconds=60), "it is not late enough yet"
    assert what not in scan(harness, full=(queue,)), (
        "a queue that drains gets nothing more: it may be in there"
    )
    assert [row for row in harness.commands if row.queue == queue] == []
    harness.commands = []
    before = SWEPT.labels(what=what)._value.get()
    assert scan(harness)[what] == 1
    assert SWEPT.labels(what=what)._value.get() == before + 1
    harness.run()
    assert event in [emitted.type for emitted in harness.emitted]
    assert what not in scan(harness)


def test_failing_scan_job_does_not_stop_the_other_jobs(harness: Harness) -> None:
    an_unsent_payout(harness, harness.a_shop())
    harness.commands = []
    a_due_hold_without_timer(harness, harness.a_shop())
    harness.commands = []
    harness.delayed = []
    harness.emitted = []
    harness.execute("ALTER TABLE password_attempts RENAME counted_at TO renamed")
    try:
        with capture_logs() as logs, pytest.raises(ProgrammingError, match="counted_at"):
            sweep(harness.transactions, grace_seconds=0, queue_depth=lambda _queue: 0, is_full=True)
    finally:
        harness.execute("ALTER TABLE password_attempts RENAME renamed TO counted_at")
    assert [line["job"] for line in logs if line["event"] == "sweep_job_failed"] == ["password_attempts"]
    harness.run()
    assert {"hold.released", "payout.settled"} <= {emitted.type for emitted in harness.emitted}


def test_overdue_scan_resends_no_release_for_a_hold_just_funded_or_just_resent(harness: Harness) -> None:
    """The hold's release command may still be in flight, and duplicates could flood the queue."""
    a_due_hold_without_timer(harness, harness.a_shop())
    harness.commands = []
    harness.execute(
        "UPDATE holds SET held_at = held_at - interval '1 minute',"
        " release_at = release_at - interval '1 minute' WHERE state = 'held'"
    )
    assert scan(harness, grace_seconds=15) == {}
    harness.execute("UPDATE payments SET funded_at = funded_at - interval '1 minute'")
    assert scan(harness, grace_seconds=15) == {"overdue_holds": 1}
    assert scan(harness, grace_seconds=15) == {}
    harness.run()


def a_hold_that_is_a_minute_late(harness):
    """Return its id. Its order's commands were all sent a minute ago."""
    shop = harness.a_shop()
    a_due_hold_without_timer(harness, shop)
    harness.commands = []
    minute = "interval '1 minute'"
    harness.execute(
        f"UPDATE holds SET held_at = held_at - {minute}, release_at = release_at - {minute}"
        " WHERE shop_id = :shop",
        shop=shop,
    )
    harness.execute(f"UPDATE payments SET funded_at = funded_at - {minute} WHERE shop_id = :shop", shop=shop)
    harness.execute(
        f"UPDATE outbox SET created_at = created_at - {minute}, published_at = published_at - {minute}"
    )
    return harness.value("SELECT hold_id FROM holds WHERE shop_id = :shop", shop=shop)


def warnings_of_a_scan_that_resends(harness, hold_id):
    with capture_logs() as logs:
        assert scan(harness, grace_seconds=15) == {"overdue_holds": 1}
    assert str(hold_id) in harness.commands[-1].arguments
    return [line["what"] for line in logs if line["event"] == "swept"]


def send_release(harness, hold_id):
    with harness.transactions.begin("resume_deferred") as work:
        work.command(ESCROW_RELEASE, ReleaseHold(hold_ids=(hold_id,)))


@pytest.fixture
def no_recent_release(harness):
    with begin_without_triggers(harness.engine) as connection:
        connection.exec_driver_sql(
            "UPDATE postings SET booked_at = booked_at - interval '1 minute' WHERE kind = 'released'"
        )


def test_lost_release_command_causes_a_warning_while_other_releases_are_on_time(harness, no_recent_release):
    for _ in range(2):
        a_due_hold_without_timer(harness, shop := harness.a_shop())
        punctual = harness.value("SELECT hold_id FROM holds WHERE shop_id = :shop", shop=shop)
        lost = a_hold_that_is_a_minute_late(harness)
        send_release(harness, punctual)
        harness.run()
        assert warnings_of_a_scan_that_resends(harness, lost) == ["overdue_holds"]
        harness.run()


def test_late_release_with_a_recent_command_is_resent_without_a_warning(harness, no_recent_release):
    """
    A recent command shows that the release is not lost. It may, for example, have waited for a long
    bank statement to be booked.
    """
    hold_id = a_hold_that_is_a_minute_late(harness)
    send_release(harness, hold_id)
    assert warnings_of_a_scan_that_resends(harness, hold_id) == []
    harness.run()


def test_a_late_release_is_resent_without_a_warning_while_workers_are_behind(harness, no_recent_release):
    first = a_hold_that_is_a_minute_late(harness)
    second = a_hold_that_is_a_minute_late(harness)
    send_release(harness, first)
    harness.run()
    assert warnings_of_a_scan_that_resends(harness, second) == []
    harness.run()


def test_release_is_resent_with_a_warning_if_the_progress_query_fails(harness, monkeypatch):
    hold_id = a_hold_that_is_a_minute_late(harness)
    monkeypatch.setattr(
        store, "are_releases_under_way", lambda connection, **_: connection.exec_driver_sql("SELECT 1 / 0")
    )
    assert warnings_of_a_scan_that_resends(harness, hold_id) == ["overdue_holds"]
    harness.run()


def test_late_password_attempts_are_not_resent_while_a_worker_checks_one(harness: Harness) -> None:
    for _ in range(2):
        an_unchecked_password(harness, harness.a_shop())
        checks, harness.commands = harness.commands, []
    is_open = "state IN ('waiting', 'counted')"
    earlier = "UPDATE password_attempts SET {0} = {0} - interval '1 minute' WHERE " + is_open
    harness.execute(earlier.format("requested_at"))
    with mock.patch.object(passwords, "_check", side_effect=SystemExit), pytest.raises(SystemExit):
        harness.handle(*checks)
    assert scan(harness, grace_seconds=15) == {}
    harness.execute(earlier.format("counted_at"))
    assert scan(harness, grace_seconds=15) == {"resting_attempts": 2}
    harness.run()


def test_scan_skips_a_hold_that_a_worker_has_locked(harness: Harness) -> None:
    a_due_hold_without_timer(harness, harness.a_shop())
    with harness.engine.connect() as worker:
        worker.exec_driver_sql("SELECT FROM holds FOR UPDATE")
        assert scan(harness) == {}
    assert scan(harness) == {"overdue_holds": 1}
    harness.run()


def test_overdue_scan_finds_a_payment_that_commits_late_on_its_second_pass(
    harness: Harness, monkeypatch: pytest.MonkeyPatch
) -> None:
    """
    The scan rereads payments only after a delay. Rereading five minutes of payments on every scan
    would cost more than booking them did.
    """
    shop = harness.a_shop()
    harness.send_orders(order_paid(shop, order_data()), order_paid(shop, order_data()))
    with harness.engine.connect() as relay:
        assert find_unheld_payments(relay, grace_seconds=0, limit=2) == []
        an_order_without_holds(harness, shop)
        harness.execute(
            "UPDATE payments SET received_at = received_at - interval '1 minute'"
            " WHERE payment_id NOT IN (SELECT payment_id FROM holds)"
        )
        assert find_unheld_payments(relay, grace_seconds=0, limit=2) == [], "not read again yet"
        monkeypatch.setattr(store, "_COMMIT_MARGIN_SECONDS", 59)
        for _until_it_is_held in range(2):
            assert len(find_unheld_payments(relay, grace_seconds=0, limit=2)) == 1
    harness.run()


def test_backlog_of_payments_is_scanned_in_pages(harness: Harness, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(store, "_PAYMENTS_A_ROUND", 1)
    shop = harness.a_shop()
    an_order_without_holds(harness, shop)
    harness.commands = []
    for _ in range(3):
        harness.send_orders(order_paid(shop, order_data()), order_paid(shop, order_data()))
    an_order_without_holds(harness, shop)
    rounds = range(harness.value("SELECT count(*) FROM payments"))
    with harness.engine.connect() as relay:
        portions = [find_unheld_payments(relay, grace_seconds=0, limit=100) for _ in rounds]
    assert max(map(len, portions)) == 1
    assert len(set().union(*portions)) == 2, "the first, which stays unheld, does not hide the last"
    monkeypatch.undo()
    assert scan(harness) == {"unheld_payments": 2}
    harness.run()


def test_overdue_scan_alerts_and_resends_nothing_while_queue_access_is_refused(harness: Harness) -> None:
    an_order_without_holds(harness, harness.a_shop())

    def refused(queue: str) -> int:
        raise DepthRefused(f"{queue}: ACCESS_REFUSED")

    assert not any(sweep(harness.transactions, grace_seconds=0.0, queue_depth=refused).values())
    assert QUEUE_LOOK_REFUSED.labels(ESCROW_HOLD)._value.get() == 1
    with harness.engine.connect() as connection:
        [shown] = check_reconciler(connection, sweep_seconds=5)
    assert shown.ok is False
    assert ESCROW_HOLD in shown.detail
    assert scan(harness)["unheld_payments"] == 1
    assert QUEUE_LOOK_REFUSED.labels(ESCROW_HOLD)._value.get() == 0


def test_queue_depth_check_raises_for_refused_access_but_not_for_missing_queues(broker_url: str) -> None:
    """
    RabbitMQ 4.3 refuses the check if the relay has no permission on the queue. Treating the refusal
    as an unknown depth would stop the overdue scan silently.
    """
    reply = pika.exceptions.ChannelClosedByBroker(403, "ACCESS_REFUSED")
    with (
        mock.patch.object(Channel, "queue_declare", side_effect=reply),
        pytest.raises(DepthRefused, match=r"escrow\.hold: ACCESS_REFUSED"),
    ):
        QueueDepth(broker_url)("escrow.hold")
    assert QueueDepth(broker_url)("no.such.queue") == UNKNOWN_DEPTH
