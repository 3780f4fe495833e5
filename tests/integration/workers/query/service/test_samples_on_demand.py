"""Without a replica, the primary is sampled when a snapshot is opened."""

import threading

from infra.postgres.engine import read_now
from tests.workflow_support.child_processes import wait_until
from workers.query.service.snapshots import Snapshots


def test_snapshot_after_an_idle_time_is_settled_up_to_now(engine, monkeypatch):
    monkeypatch.setattr("workers.query.service.snapshots._IDLE_LOOK_SECONDS", 3600)
    monkeypatch.setattr("workers.query.service.snapshots._LOOK_SECONDS", 0)
    snapshots = Snapshots(engine, engine, max_age_seconds=30)
    stopping = threading.Event()
    watcher = threading.Thread(target=snapshots.watch, args=(stopping,))
    watcher.start()

    def is_settled_until(moment):
        with snapshots.open() as snapshot:
            return snapshot.settled is not None and snapshot.settled >= moment

    try:
        wait_until(lambda: snapshots._marks, "the first sample is taken")
        with engine.connect() as connection:
            now = read_now(connection)
        wait_until(lambda: is_settled_until(now), "a snapshot has a newer sample")
    finally:
        stopping.set()
        watcher.join()
