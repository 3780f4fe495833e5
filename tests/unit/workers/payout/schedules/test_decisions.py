"""When a schedule is due, and which runs it allows (docs/shops/sellers.md)."""

from dataclasses import replace
from datetime import UTC, date, datetime, timedelta

import pytest

from ledger.states import ScheduleEnd
from workers.payout.schedules.decisions import (
    Recurrence,
    Schedule,
    ScheduleKey,
    ended_event_id,
    run_id,
    utc_date,
    validate_run,
)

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
def test_previous_and_next_due_dates_match_the_calendar_for_every_interval(interval, day):
    recurrence = Recurrence(interval, day)
    expected = paydays(interval, day)
    for on in DAYS[40:-40]:
        assert recurrence.last_until(on) == max(due_day for due_day in expected if due_day <= on)
        assert recurrence.first_from(on) == min(due_day for due_day in expected if due_day >= on)


def test_id_of_a_scheduled_payout_matches_its_pinned_value():
    """
    If a new version derived a different id, a scheduled payout replayed after the upgrade would
    be paid twice.
    """
    assert (
        run_id(ScheduleKey("acme", "s-1", "sch-1"), date(2027, 1, 4))
        == "schedule-20270104-a43a80e62cc68d7a94778dfc27dde05d"
    )


def january(day):
    """Return a date in January 2027, whose Mondays are the 4th, 11th, 18th and 25th."""
    return date(2027, 1, day)


# Its last run was on 4 January.
MONDAYS = Schedule(
    shop_id="acme",
    seller_id="s-1",
    schedule_id="sch-1",
    destination_id="d-1",
    currency="EUR",
    recurrence=Recurrence("weekly", 1),
    next_due=january(11),
    set_at=datetime(2027, 1, 1, tzinfo=UTC),
)


def validate(schedule=MONDAYS, *, due=11, signed=11, **changed):
    run = {"withdrawal_id": run_id(schedule.key, january(due)), "destination_id": "d-1", "currency": "EUR"}
    return validate_run(schedule, signed_on=january(signed), **(run | changed))


@pytest.mark.parametrize("instant", ["2027-01-05T00:30+01:00", "2027-01-03T19:00-05:00"])
def test_schedule_days_are_counted_in_utc(instant):
    assert utc_date(datetime.fromisoformat(instant)) == january(4)


@pytest.mark.parametrize(
    ("recurrence", "text"),
    [
        (Recurrence("daily"), "daily"),
        (Recurrence("weekly", 1), "weekly on Monday"),
        (Recurrence("weekly", 7), "weekly on Sunday"),
        (Recurrence("monthly", 1), "monthly on day 1"),
    ],
)
def test_a_recurrence_is_described_with_its_day(recurrence, text):
    assert str(recurrence) == text


@pytest.mark.parametrize(("today", "payday"), [(4, 11), (10, 11), (11, 11), (12, 18), (19, 25)])
def test_the_next_payday_is_neither_past_nor_already_paid(today, payday):
    assert MONDAYS.next_payday(january(today)) == january(payday)


@pytest.mark.parametrize(
    ("signed", "due"),
    [
        pytest.param(11, 11, id="on time"),
        pytest.param(17, 11, id="six days late"),
        pytest.param(19, 18, id="two missed days give one run"),
    ],
)
def test_late_scheduled_payout_is_assigned_the_most_recent_due_date(signed, due):
    assert MONDAYS.open_due_date(january(signed)) == january(due)
    assert validate(due=due, signed=signed) == january(due)


@pytest.mark.parametrize(
    ("run", "field"),
    [
        pytest.param({"destination_id": "d-2"}, "destination_id", id="another account"),
        pytest.param({"currency": "USD"}, "currency", id="another currency"),
        pytest.param({"due": 4, "signed": 4}, "withdrawal_id", id="already paid"),
        pytest.param({"due": 11, "signed": 10}, "withdrawal_id", id="a day early"),
        pytest.param({"due": 12, "signed": 12}, "withdrawal_id", id="not a Monday"),
        pytest.param({"due": 11, "signed": 18}, "withdrawal_id", id="superseded by the next run"),
        pytest.param({"withdrawal_id": "w-1"}, "withdrawal_id", id="an ordinary id"),
    ],
)
def test_a_run_that_the_seller_did_not_authorise_is_refused(run, field):
    refusal = validate(**run)
    assert refusal.reason == "invalid_data"
    assert refusal.detail.startswith(f"{field}:")


@pytest.mark.parametrize("end", ScheduleEnd)
def test_an_ended_schedule_pays_nothing(end):
    refusal = validate(replace(MONDAYS, end_reason=end))
    assert refusal.reason == "unknown_schedule"
    assert end in refusal.detail


def test_different_schedules_share_no_ids():
    keys = [MONDAYS.key, *(MONDAYS.key._replace(**{field: "other"}) for field in ScheduleKey._fields)]
    assert len({run_id(key, january(11)) for key in keys}) == 4
    assert len({ended_event_id(key) for key in keys}) == 4
