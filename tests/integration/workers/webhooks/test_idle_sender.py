"""Between heartbeats, a sender only reads, and only while an event is undelivered."""

import asyncio
import math
import threading
from uuid import UUID

import pytest
from sqlalchemy import event

from tests.workflow_support.harness import database_engine
from workers.webhooks.intake import _Consumer, record_events
from workers.webhooks.sender import Sender


@pytest.fixture
def sender(database_url):
    with database_engine(database_url) as engine:
        sender = Sender(engine, None, threading.Event(), is_production=False)
        yield sender
        sender._loop.close()


def beat_once(sender):
    sender._claim([])
    sender._heartbeat_at = math.inf


def test_sender_with_nothing_undelivered_polls_only_once_it_is_woken(sender, a_shop):
    a_shop().connect()
    beat_once(sender)
    statements = []
    event.listen(sender._engine, "before_cursor_execute", lambda _c, _cursor, sql, *_: statements.append(sql))
    sender._claim([])
    assert statements == []
    sender._claim([], is_woken=True)
    sender._claim([])
    assert sender.problem is None
    assert [sql.split()[0] for sql in statements] == ["SELECT", "SELECT"]


def test_intake_wakes_an_idle_sender_for_a_delivery_that_another_process_queued(sender, a_shop):
    shop = a_shop().connect()
    beat_once(sender)
    record_events(sender._engine, shop.id, [UUID(id_) for id_ in shop.store()])
    with shop.broker() as broker:
        _Consumer(sender._engine, broker, sender.wake)._refresh()
    sender._loop.run_until_complete(asyncio.sleep(0))
    assert sender._claim([], is_woken=sender._woken.is_set()) == [shop.id]
