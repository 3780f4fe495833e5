"""Send a shop's queries to their handler."""

import json
from typing import Any

from sqlalchemy import Connection, event

from infra.postgres.roles import role_name
from tests.workflow_support.events import an_event, fresh
from tests.workflow_support.harness import EmittedEvent, Harness
from workers.query.service.handlers import QueryTools, answer_questions
from workers.query.service.snapshots import Snapshots


def query_tools(harness: Harness, *, per_minute: int = 10_000) -> QueryTools:
    """Return tools that read and count with only the query worker's privileges."""
    engine = harness.engine.execution_options()
    event.listen(engine, "begin", _take_role)
    snapshots = Snapshots(engine, engine, max_age_seconds=30)
    snapshots.look()
    return QueryTools(engine, harness.transactions, snapshots, per_minute)


def _take_role(connection: Connection) -> None:
    connection.exec_driver_sql(f"SET LOCAL ROLE {role_name('query')}")


def send_query(harness: Harness, tools: QueryTools, shop: str, type_: str, **question: Any) -> EmittedEvent:
    """Send one query and return its answer."""
    event_id = question.pop("event_id", None) or fresh("e")
    data = {"request_id": fresh("q")} | question
    answer_questions(tools, [an_event(f"/shops/{shop}", type_, data, event_id=event_id)])
    emitted = harness.emitted[-1]
    assert (emitted.shop, emitted.data["request_id"], emitted.data["event_id"]) == (
        shop,
        data["request_id"],
        event_id,
    )
    assert set(emitted.data["position"]) == {"link", "hash"}
    assert len(json.dumps(emitted.data, separators=(",", ":"))) <= 48 * 1024
    return emitted
