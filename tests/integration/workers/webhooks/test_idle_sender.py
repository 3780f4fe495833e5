"""Between heartbeats, a sender with nothing to send only reads."""

import math
import threading

from sqlalchemy import event

from tests.workflow_support.harness import database_engine
from workers.webhooks.sender import Sender


def test_idle_poll_runs_a_single_select(database_url):
    statements = []
    with database_engine(database_url) as engine:
        sender = Sender(engine, None, threading.Event(), is_production=False)
        sender._loop.close()
        sender._heartbeat_at = math.inf
        event.listen(engine, "before_cursor_execute", lambda _c, _cursor, sql, *_: statements.append(sql))
        assert sender._claim([]) == []
    assert sender.problem is None
    assert [sql.split()[0] for sql in statements] == ["SELECT"]


def test_sender_without_an_endpoint_polls_only_when_woken(database_url):
    statements = []
    with database_engine(database_url) as engine:
        sender = Sender(engine, None, threading.Event(), is_production=False)
        sender._loop.close()
        sender._claim([])
        sender._heartbeat_at = math.inf
        event.listen(engine, "before_cursor_execute", lambda _c, _cursor, sql, *_: statements.append(sql))
        sender._claim([])
        assert statements == []
        sender._wake("acme")
        sender._claim([])
    assert len(statements) == 1
