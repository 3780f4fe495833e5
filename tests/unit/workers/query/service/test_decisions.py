"""Query quotas, page limits, cursors, and the newest time that a query can be answered for."""

from datetime import UTC, datetime, timedelta

import pytest
from pydantic import BaseModel

from workers.query.service.decisions import (
    BAD_CURSOR,
    MAX_ITEMS,
    Allowance,
    Cursor,
    allow,
    count_fitting,
    newest_settled,
    read_cursor,
    validate_moment,
    write_cursor,
)

NOON = datetime(2026, 11, 23, 12, tzinfo=UTC)


def test_query_quota_allows_a_burst_and_then_refills() -> None:
    allowed, left = allow(None, per_minute=60, asked=100, now=NOON)
    assert (allowed, left) == (60, Allowance(0, NOON))
    assert allow(left, per_minute=60, asked=5, now=NOON)[0] == 0
    assert allow(left, per_minute=60, asked=5, now=NOON + timedelta(seconds=3))[0] == 3
    assert allow(left, per_minute=60, asked=100, now=NOON + timedelta(days=1))[0] == 60
    assert allow(left, per_minute=60, asked=5, now=NOON - timedelta(days=1))[0] == 0, "a clock set back"
    assert allow(Allowance(-30, NOON), per_minute=60, asked=5, now=NOON + timedelta(seconds=30))[0] == 0


class _Item(BaseModel):
    text: str


def test_result_page_holds_only_whole_groups_within_its_count_and_size_limits() -> None:
    small = [_Item(text="x")]
    large = [_Item(text="x" * 20_000)]
    assert count_fitting([small] * MAX_ITEMS) == MAX_ITEMS
    assert count_fitting([small] * (MAX_ITEMS + 1)) == MAX_ITEMS
    assert count_fitting([small * 2] * MAX_ITEMS) == MAX_ITEMS // 2
    assert count_fitting([large] * 5) == 2
    assert count_fitting([[_Item(text="x" * 99_999)], small]) == 1, "a page always goes on"
    assert count_fitting([]) == 0


def test_cursor_round_trips_and_an_invalid_cursor_is_refused() -> None:
    after = ("s-" + '"\\' * 31, "EUR")
    text = write_cursor(NOON, after)
    assert read_cursor(text, parts=2, now=NOON) == Cursor(NOON, after)
    assert len(text) <= 1_024
    assert read_cursor(text, parts=3, now=NOON) is BAD_CURSOR
    assert read_cursor(text, parts=2, now=NOON - timedelta(seconds=1)) is BAD_CURSOR, "of the future"
    for other in ("W10", "x", "____", "bm90IGpzb24", write_cursor(datetime(2026, 1, 1), after)):  # noqa: DTZ001
        assert read_cursor(other, parts=2, now=NOON) is BAD_CURSOR


@pytest.mark.parametrize(("ahead", "refused"), [(-1, False), (0, False), (1, True)])
def test_query_as_of_a_future_time_is_refused(ahead: int, refused: bool) -> None:  # noqa: FBT001 - a parameter
    assert (validate_moment("as_of", NOON + timedelta(microseconds=ahead), NOON) is not None) == refused


def test_point_in_time_becomes_queryable_once_all_transactions_then_open_have_ended() -> None:
    first, second, third = (NOON + timedelta(seconds=seconds) for seconds in range(3))
    samples = [(first, frozenset({"a"})), (second, frozenset({"a", "b"})), (third, frozenset({"b", "c"}))]
    assert newest_settled(samples, frozenset({"a", "b"})) is None
    assert newest_settled(samples, frozenset({"b"})) == first
    assert newest_settled(samples, frozenset({"a"})) == third, "who runs since then began later"
    assert newest_settled([], frozenset()) is None
