"""Payment returns, business days, breaks between statements, and validation of bank profiles."""

import math
from dataclasses import replace
from datetime import UTC, date, datetime, time, timedelta
from pathlib import Path
from zoneinfo import ZoneInfo

import pytest
from prometheus_client import REGISTRY

from banks.calendars import BankDays, is_target_holiday, last_due
from banks.iso20022.formats.answers import read_returns
from banks.iso20022.profile import BadProfile, read_profile
from banks.iso20022.statements.continuity import Break, ReadStatement, find_problems
from banks.iso20022.watch import report_holidays

CHECKOUT = Path(__file__).parents[4]
DAYS = BankDays(ZoneInfo("Europe/Berlin"), time(15))


def test_payment_return_message_is_read_with_its_reason_code(tmp_path: Path) -> None:
    file = tmp_path / "return.xml"
    file.write_bytes(
        b"<Document><PmtRtr><GrpHdr/><TxInf><OrgnlEndToEndId>a</OrgnlEndToEndId><RtrRsnInf><Rsn><Cd>AC06</Cd></Rsn>"
        b"</RtrRsnInf></TxInf></PmtRtr></Document>"
    )
    assert [(returned.end_to_end_id, returned.reason) for returned in read_returns(file)] == [("a", "AC06")]


def test_target_calendar_has_six_holidays_a_year() -> None:
    closed = [
        day for month in range(1, 13) for day in range(1, 29) if is_target_holiday(date(2026, month, day))
    ]
    assert closed == [1, 3, 6, 1, 25, 26]


@pytest.mark.parametrize(
    ("now", "day"),
    [
        (datetime(2026, 12, 18, 13, 59, tzinfo=UTC), date(2026, 12, 18)),
        (datetime(2026, 12, 18, 14, 0, tzinfo=UTC), date(2026, 12, 21)),
        (datetime(2026, 12, 24, 20, 0, tzinfo=UTC), date(2026, 12, 28)),
    ],
)
def test_payment_after_the_cut_off_executes_on_the_next_business_day(now: datetime, day: date) -> None:
    assert DAYS.execution_day(now) == day


def test_last_scheduled_write_time_before_monday_morning_is_on_friday() -> None:
    monday_morning = datetime(2026, 12, 21, 7, tzinfo=UTC)
    assert last_due(monday_morning, [time(10), time(14)], DAYS) == datetime(2026, 12, 18, 13, tzinfo=UTC)


def _statement(day: int, opening: int, closing: int, entries: int | None = None) -> ReadStatement:
    at = date(2026, 12, day)
    moved = closing - opening if entries is None else entries
    return ReadStatement(
        statement_id=f"s-{day}",
        currency="EUR",
        first_day=at,
        last_day=at,
        sequence=day,
        page=1,
        opening_minor=opening,
        closing_minor=closing,
        entries_minor=moved,
    )


@pytest.mark.parametrize(
    ("statements", "breaks"),
    [
        ([_statement(14, 0, 5), _statement(15, 5, 9), _statement(16, 9, 9)], []),
        ([_statement(16, 9, 9), _statement(14, 0, 5), _statement(15, 5, 9)], []),
        ([_statement(14, 0, 5), _statement(16, 5, 9)], [Break.MISSING_DAY]),
        ([_statement(14, 0, 5), replace(_statement(16, 5, 9), sequence=15)], []),
        ([_statement(14, 0, 5), _statement(15, 7, 9), _statement(16, 9, 9)], [Break.GAP]),
        ([_statement(15, 0, 5), _statement(15, 0, 5), _statement(16, 5, 5)], [Break.OVERLAP]),
        ([_statement(15, 0, 5, entries=4), _statement(16, 5, 5)], [Break.DOES_NOT_ADD_UP]),
        ([_statement(15, 0, 5)], [Break.MISSING_DAY]),
    ],
)
def test_each_break_between_consecutive_statements_is_reported(
    statements: list[ReadStatement], breaks: list[Break]
) -> None:
    problems = find_problems(statements, DAYS, every_business_day=True, until=date(2026, 12, 17))
    assert [problem.what for problem in problems] == breaks


@pytest.mark.parametrize(("name", "days"), [("uk", 27), ("german", math.inf)])
def test_connector_reports_the_time_until_its_holiday_calendar_runs_out(name, days):
    profile = read_profile(CHECKOUT / "examples" / "banks" / f"{name}.toml")
    last = max(profile.days.holidays or [date(2027, 1, 1)])
    report_holidays(profile, datetime.combine(last - timedelta(days=27), time(9), UTC))
    labels = {"bank": profile.bank.id}
    assert REGISTRY.get_sample_value("holdfast_bank_holidays_remaining_seconds", labels) == days * 86_400
    warnings = [len([*profile.bank.holiday_warnings(last - timedelta(days=left))]) for left in (30, 29, -1)]
    assert warnings == ([0, 1, 1] if name == "uk" else [0, 0, 0])


@pytest.mark.parametrize("name", ["by-hand", "german", "plain", "sftp-pgp"])
def test_example_profiles_load_with_absolute_paths(name: str) -> None:
    profile = read_profile(CHECKOUT / "examples" / "banks" / f"{name}.toml")
    assert profile.folders.kept.is_absolute()
    assert profile.bank.signing_key.is_absolute()


@pytest.mark.parametrize(
    ("before", "after", "mistake"),
    [
        (
            'time_zone = "Europe/Amsterdam"',
            'time_zone = "Mars"',
            "bank.time_zone: Value error, must be a time zone",
        ),
        ('currency = "EUR"', 'currency = "USD"', '"SEPA" is for euros'),
        ("every_seconds = 300", 'write_at = ["25:00"]', "payments.write_at.0"),
        ("every_seconds = 300", 'colour = "red"', "payments.colour: Extra inputs"),
        ("every_seconds = 300", "[statements]\nreferences = ['a']", "capital letters"),
        ("[bank]", "[bank", "Expected"),
    ],
)
def test_invalid_profile_is_refused_with_the_key_and_cause(
    tmp_path: Path, before: str, after: str, mistake: str
) -> None:
    good = (CHECKOUT / "examples" / "banks" / "plain.toml").read_text()
    file = tmp_path / "bank.toml"
    file.write_text(good.replace(before, after, 1))
    with pytest.raises(BadProfile) as bad:
        read_profile(file)
    assert mistake in str(bad.value)
