"""How much a shop may ask, what fits on a page, and where the next one begins."""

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


def test_a_page_ends_before_its_bounds_and_divides_no_group() -> None:
    small = [_Item(text="x")]
    large = [_Item(text="x" * 20_000)]
    assert count_fitting([small] * MAX_ITEMS) == MAX_ITEMS
    assert count_fitting([small] * (MAX_ITEMS + 1)) == MAX_ITEMS
    assert count_fitting([small * 2] * MAX_ITEMS) == MAX_ITEMS // 2
    assert count_fitting([large] * 5) == 2
    assert count_fitting([[_Item(text="x" * 99_999)], small]) == 1, "a page always goes on"
    assert count_fitting([]) == 0


def test_a_cursor_comes_back_as_it_was_and_nothing_else_does() -> None:
    after = ("s-" + '"\\' * 31, "EUR")
    text = write_cursor(NOON, after)
    assert read_cursor(text, parts=2, now=NOON) == Cursor(NOON, after)
    assert len(text) <= 1_024
    assert read_cursor(text, parts=3, now=NOON) is BAD_CURSOR
    assert read_cursor(text, parts=2, now=NOON - timedelta(seconds=1)) is BAD_CURSOR, "of the future"
    for other in ("W10", "x", "____", "bm90IGpzb24", write_cursor(datetime(2026, 1, 1), after)):  # noqa: DTZ001
        assert read_cursor(other, parts=2, now=NOON) is BAD_CURSOR


@pytest.mark.parametrize(("ahead", "refused"), [(-1, False), (0, False), (1, True)])
def test_future_times_are_not_answered(ahead: int, refused: bool) -> None:  # noqa: FBT001 - a parameter
    assert (validate_moment("as_of", NOON + timedelta(microseconds=ahead), NOON) is not None) == refused


def test_a_time_is_settled_when_all_that_had_begun_by_then_is_over() -> None:
    first, second, third = (NOON + timedelta(seconds=seconds) for seconds in range(3))
    samples = [(first, frozenset({"a"})), (second, frozenset({"a", "b"})), (third, frozenset({"b", "c"}))]
    assert newest_settled(samples, frozenset({"a", "b"})) is None
    assert newest_settled(samples, frozenset({"b"})) == first
    assert newest_settled(samples, frozenset({"a"})) == third, "who runs since then began later"
    assert newest_settled([], frozenset()) is None
