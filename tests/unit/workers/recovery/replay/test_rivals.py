"""A flood of requests with one key neither hides the event that took it, nor slows the comparison."""

from datetime import UTC, datetime, timedelta
from uuid import UUID

from workers.recovery.replay import decisions
from workers.recovery.replay.decisions import (
    Booking,
    Outcome,
    Rivals,
    StreamEvent,
    Summary,
    business_keys,
    id_key,
)

START = datetime(2026, 11, 23, tzinfo=UTC)


def refund(offset, outcome, *, booked_second):
    id_ = f"e-{offset}"
    return StreamEvent(
        position=(offset, 0),
        id=id_key("/shops/acme", id_),
        keys=tuple(business_keys("/shops/acme", "refund.requested", {"refund_id": "r-1"})),
        summary=Summary("refund.requested", id_),
        content_hash=id_.encode(),
        sealed_hash=b"",
        outcome=outcome,
        booking=Booking("refund.requested", START + timedelta(seconds=booked_second), UUID(int=offset)),
    )


def test_refund_displacing_one_lost_in_a_restore_is_found_among_many_rejections():
    lost = refund(0, Outcome.CONFLICT, booked_second=2_000)
    flood = [refund(offset, Outcome.REJECTED, booked_second=offset) for offset in range(1, 1_000)]
    taker = refund(1_000, Outcome.BOOKED, booked_second=1_000)
    [finding] = Rivals([lost, *flood, taker], lambda _: True).find_displaced([lost])
    assert (finding.lost.event_id, finding.later.event_id) == ("e-0", "e-1000")


def test_each_rejected_request_is_compared_with_a_bounded_number_of_others(monkeypatch):
    flood = [refund(offset, Outcome.REJECTED, booked_second=offset) for offset in range(1_000)]
    compared = []
    has_won = decisions._has_won
    monkeypatch.setattr(decisions, "_has_won", lambda *pair: compared.append(pair) or has_won(*pair))
    assert list(Rivals(flood, lambda _: True).find_displaced(flood)) == []
    assert 0 < len(compared) <= 32 * len(flood)
