"""The response to a repeated request for a link."""

import json
from datetime import UTC, datetime, timedelta

import pytest
from pydantic import HttpUrl

from holdfast.gateway.answers import EventProgress
from holdfast.gateway.links import respond_with_link
from holdfast.gateway.problems import Problem
from infra.messaging.outbox import StoredEvent
from ledger.ids import new_id

EXPIRY = datetime(2026, 11, 23, 8, 30, tzinfo=UTC)


def respond(now):
    answer = StoredEvent(
        event_id=new_id(),
        shop_id="acme",
        type="seller.link_created",
        occurred_at=now,
        data='{"expires_at": "2026-11-23T08:30:00Z"}',
    )
    page_url = HttpUrl("https://payouts.example.com")
    progress = [EventProgress(True, [answer])]
    return respond_with_link([], progress, progress, page_url=page_url, token="T", now=now)


def test_expired_link_is_not_returned_for_a_repeated_request():
    assert json.loads(respond(EXPIRY - timedelta(seconds=1)).body)["url"] == "https://payouts.example.com/#T"
    with pytest.raises(Problem, match="expired at 2026-11-23T08:30:00Z; ask again with a new one"):
        respond(EXPIRY)
