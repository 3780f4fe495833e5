"""Messages queued by an older release or an older shop client are processed after an upgrade."""

import json
from pathlib import Path
from typing import Any

import psycopg
import pytest

from tests.integration.changing.releases import RELEASES
from tests.workflow_support.child_processes import wait_until
from tests.workflow_support.outsider import Amqp, Message, fresh, now
from tests.workflow_support.system import System, sql


@pytest.mark.matrix(keep=2)
@pytest.mark.parametrize("release", RELEASES, ids=lambda path: path.name)
def test_event_and_command_queued_before_an_upgrade_are_processed_after_it(
    system: System, release: Path
) -> None:
    old = json.loads((release / "messages.json").read_text())
    shop = system.a_shop("--funding", "announced")
    payment = system.processes["payment"]
    escrow = system.processes["escrow"]
    assert payment.stop() == 0
    assert escrow.stop() == 0

    event: dict[str, Any] = next(e["event"] for e in old["events"] if e["event"]["type"] == "order.paid")
    reference = shop.prefix + fresh("REF")
    event["data"] |= {"order_id": fresh("o"), "bank_reference": reference, "paid_at": now()}
    shop.publish(shop.message(event | {"id": fresh("e"), "source": f"/shops/{shop.id}"}))
    payment.start()
    payment_id = _payment_of(system, event["data"]["order_id"])

    command: dict[str, Any] = next(c for c in old["commands"] if c["type"] == "hold_funds")
    body = command["body"] | {"payment_ids": [payment_id]}
    outside = Amqp(system.broker_url)
    # As the older release sent it: this body, and no headers.
    message = Message(
        body=json.dumps(body).encode(),
        routing_key="escrow.hold",
        headers={},
        content_type="application/json",
        properties={"type": command["type"]},
    )
    outside.publish(message, exchange="holdfast.deliver")
    outside.close()
    escrow.start()
    shop.wait_for_event("order.held", order_id=event["data"]["order_id"])
    shop.wait_for_events(lambda emitted: emitted.type == "hold.released", len(event["data"]["splits"]))
    for process in (payment, escrow):
        process.wait_until_ready()
    assert _dead_letters_about(system, payment_id, event["data"]["order_id"]) == []
    assert system.broken_promises() == []


def _payment_of(system: System, order_id: str) -> str:
    """Wait until the order is booked; return its payment's id."""
    query = "SELECT payment_id FROM payments WHERE order_id = %s"
    return str(wait_until(lambda: sql(system, query, order_id))[0][0])


def _dead_letters_about(system: System, *ids: str) -> list[Any]:
    with psycopg.connect(system.environment["HOLDFAST_DATABASE_URL"]) as connection:
        return connection.execute(
            "SELECT queue, reason, detail FROM recorded_messages"
            " WHERE kind = 'dead_letter' AND convert_from(body, 'LATIN1') LIKE ANY(%s)",
            ([f"%{id_}%" for id_ in ids],),
        ).fetchall()
