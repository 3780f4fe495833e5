"""`holdfast events replay` publishes a shop's stored events again."""

import json
from datetime import UTC, datetime

import pytest
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PublicKey

from infra.crypto.own_keys import decode_base64url
from infra.crypto.signatures import Scheme, VerifyingKey, verify
from tests.integration.command_support.broker_access import channel, take_all
from tests.integration.command_support.command_runs import Holdfast
from tests.workflow_support.events import (
    order_data,
    order_paid,
)
from tests.workflow_support.harness import Harness

pytestmark = pytest.mark.usefixtures("topology")


def test_replayed_events_keep_their_ids_and_verify(cli: Holdfast, harness: Harness, broker_url: str) -> None:
    shop = harness.a_shop()
    start = datetime.now(UTC).isoformat()
    assert cli("shop", "update", shop).exit_code == 0
    harness.emitted.clear()
    harness.released_order(shop, splits={"s-1": 700, "s-2": 300})
    replay = ("events", "replay", "--shop", shop, "--since", start)
    assert cli(*replay, "--dry-run", "--json").json["published"] == 0
    assert take_all(broker_url, f"events.{shop}") == []
    done = cli(*replay, "--why", "lost their queue", "--json").json
    assert (done["events"], done["published"]) == (4, 4)
    messages = take_all(broker_url, f"events.{shop}")
    jwk = next(key for key in cli("keys", "public", "--json").json["keys"] if key["use"] == "sig")
    raw = decode_base64url(jwk["x"])
    Ed25519PublicKey.from_public_bytes(raw)
    ids: set[str] = set()
    for method, properties, body in messages:
        verify(
            body=body,
            headers=properties.headers,
            keys=[VerifyingKey("ours", Scheme.ED25519, frozenset(), raw)],
            now=datetime.now(UTC),
            max_age_s=60,
            max_ahead_s=60,
            scopes=None,
        )
        content = json.loads(body)
        events = content if isinstance(content, list) else [content]
        assert {f"{shop}.{event['type']}" for event in events} == {method.routing_key}
        ids |= {event["id"] for event in events}
    assert ids == {str(emitted.event_id) for emitted in harness.emitted}


def test_replay_fails_with_an_error_if_the_shops_queue_is_missing(
    cli: Holdfast, harness: Harness, broker_url: str
) -> None:
    shop = harness.a_shop()
    start = datetime.now(UTC).isoformat()
    harness.send_orders(order_paid(shop, order_data()))
    ran = cli("events", "replay", "--shop", shop, "--since", start)
    assert ran.exit_code == 1
    assert f"events.{shop} is missing" in ran.err
    with channel(broker_url) as open_channel:
        assert open_channel.is_open
