"""A replay waits for messages that a worker is still processing, but not for refused ones."""

import json
import signal
import threading
from datetime import datetime, timedelta
from os import kill
from typing import Any

import pytest

from tests.recovery.archived_postgres import ArchivedPostgres
from tests.recovery.restored_system import database_time
from tests.workflow_support.outsider import SINGLE, Ed25519Key, Message, order_data, signed
from tests.workflow_support.postgres_pair import eventually
from tests.workflow_support.system import System

pytestmark = pytest.mark.release


def run_replay(system: System, since: datetime) -> dict[str, Any]:
    _, output = system._terminal.run(
        ["recover", "replay", "--since", since.isoformat(), "--why", "a test", "--json"]
    )
    emitted: dict[str, Any] = json.loads(output)
    return emitted


@pytest.mark.timeout(600)
def test_replay_waits_for_a_message_prefetched_by_a_worker(
    system: System, postgres: ArchivedPostgres
) -> None:
    """A prefetched message counts in no queue's depth, but later messages must not overtake it."""
    shop = system.a_shop()
    payout = system.processes["payout"]
    relay = system.processes["relay"]
    since = database_time(postgres)
    kill(payout.pid, signal.SIGSTOP)
    enrolled = shop.enrols("s-1")
    found: list[dict[str, Any]] = []
    replaying = threading.Thread(target=lambda: found.append(run_replay(system, since)))
    try:
        replaying.start()
        eventually(lambda: "replay_waits" in relay.log, "the relay has waited for a while")
        assert not found, "the replay has not ended"
    finally:
        kill(payout.pid, signal.SIGCONT)
    shop.wait_for_event("seller.accepted", event_id=enrolled)
    replaying.join()
    assert (found[0]["published"], found[0]["not_taken"]) == (1, 0)


@pytest.mark.timeout(600)
def test_message_quarantined_again_does_not_block_the_replay(
    system: System, postgres: ArchivedPostgres
) -> None:
    shop = system.a_shop()
    since = database_time(postgres) - timedelta(seconds=1)
    event = shop.event("order.paid", order_data())
    body = json.dumps(event).encode()
    shop.publish(Message(body, "order.paid", signed(Ed25519Key(), event["id"], body), SINGLE))
    eventually(lambda: records(system) == 1, "the forgery is in quarantine")
    emitted = run_replay(system, since)
    assert (emitted["state"], emitted["not_taken"]) == ("finished", 1)
    assert "replay_waits" not in system.processes["relay"].log
    assert records(system) == 1


def records(system: System) -> int:
    return len(system.holdfast_json("quarantine", "list"))
