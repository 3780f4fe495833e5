"""The steps of a restore and its replay, for tests of handlers."""

from contextlib import contextmanager

from msgspec.structs import replace

from workers.recovery.replay.store import ask_for_replay, find_arrivals, find_not_taken_in, give_up_replay
from workers.relay.reconciler import sweep


def send(harness, *events):
    """Deliver events in turn, and run the password checks that each one makes possible."""
    for event in events:
        is_withdrawal = event.envelope.type == "withdrawal.requested"
        (harness.seller_withdraws if is_withdrawal else harness.send_seller_requests)(event)


def poll(harness, rounds=8):
    """Retry the waiting commands, latest first, because no result may depend on their order."""
    for _ in range(rounds):
        waiting = [row for row in harness.delayed if row.command in {"check_password", "decide_runs"}]
        harness.delayed = [row for row in harness.delayed if row not in waiting]
        for row in reversed(waiting):
            harness.handle(row)
            harness.run()


def scan(harness):
    sweep(harness.transactions, grace_seconds=0, queue_depth=lambda _queue: 0)
    harness.run()


def awaited(harness, event):
    with harness.engine.connect() as connection:
        return bool(find_not_taken_in(connection, [event.key]))


def replay(harness, *events):
    """Republish the missing or held events as the relay does, each after the previous one is decided."""
    for event in events:
        with harness.engine.connect() as connection:
            if not find_arrivals(connection, [event.key]).get(event.key, True):
                continue
        send(harness, replace(event, is_replayed=True))
        poll(harness, rounds=2)
        assert not awaited(harness, event), "the replay would never end"


@contextmanager
def replaying(harness):
    with harness.transactions.begin("replay") as work:
        assert ask_for_replay(work.connection, since=work.now, asked_by="ada", why="restored")
    try:
        yield
    finally:
        with harness.engine.begin() as connection:
            give_up_replay(connection)


@contextmanager
def in_doubt(harness):
    """Stop payouts as after a failover, when the latest checkpoint was written by another server."""
    harness.execute("""
        INSERT INTO high_water_marks (mark_id, at, server_started_at, database_oid, outbox_id, link_id)
        VALUES (gen_random_uuid(), clock_timestamp(), 'epoch', 0, 0, 0)
    """)
    try:
        yield
    finally:
        harness.execute("DELETE FROM high_water_marks")
