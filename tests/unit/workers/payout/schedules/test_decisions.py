"""When a schedule is due, against a calendar that is walked day by day."""

from datetime import date, timedelta

import pytest

from workers.payout.schedules.decisions import Recurrence, ScheduleKey, run_id

DAYS = [date(2027, 1, 1) + timedelta(days=n) for n in range(2 * 366)]


def paydays(interval, day):
    if interval == "daily":
        return DAYS
    if interval == "weekly":
        # 4 January 2027 is a Monday.
        return [on for on in DAYS if (on - date(2027, 1, 4)).days % 7 == day - 1]
    return list({(on.year, on.month): on for on in DAYS if on.day <= day}.values())


@pytest.mark.parametrize(
    ("interval", "day"),
    [
        ("daily", None),
        *(("weekly", day) for day in (1, 4, 7)),
        *(("monthly", day) for day in (1, 28, 29, 30, 31)),
    ],
)
def test_the_nearest_due_dates_are_those_of_the_calendar(interval, day):
    recurrence, expected = Recurrence(interval, day), paydays(interval, day)
    for on in DAYS[40:-40]:
        assert recurrence.last_until(on) == max(one for one in expected if one <= on)
        assert recurrence.first_from(on) == min(one for one in expected if one >= on)


def test_the_id_of_a_run_never_changes():
    """With another id, a run that is replayed after an upgrade would be paid again."""
    assert (
        run_id(ScheduleKey("acme", "s-1", "sch-1"), date(2027, 1, 4))
        == "schedule-20270104-a43a80e62cc68d7a94778dfc27dde05d"
    )
