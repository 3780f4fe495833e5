"""SQL for the profile's statement calendar, which the connector stores for readers that have no profile."""

import json
from datetime import time
from zoneinfo import ZoneInfo

from sqlalchemy import Connection, text

from banks.calendars import BankDays, StatementCalendar


def find_calendar(connection: Connection, bank_id: str) -> StatementCalendar | None:
    """Return a bank's calendar; None if its connector has stored none in this database."""
    row = connection.execute(
        text("SELECT holidays, every_business_day FROM connector.calendars WHERE bank_id = :bank"),
        {"bank": bank_id},
    ).one_or_none()
    if row is None:
        return None
    return StatementCalendar(
        None if row.holidays is None else frozenset(row.holidays), row.every_business_day
    )


def find_paying_calendar(connection: Connection) -> StatementCalendar:
    """Return the calendar of this database's connector; the profile's defaults until it has stored one."""
    bank_id = connection.scalar(text("SELECT bank_id FROM connector.journal"))
    return (bank_id and find_calendar(connection, bank_id)) or StatementCalendar(
        None, every_business_day=True
    )


def save_calendar(connection: Connection, bank_id: str, calendar: StatementCalendar) -> None:
    """Store a calendar, and keep the past holidays from before its list, which still explain old gaps."""
    connection.execute(
        text("""
            INSERT INTO connector.calendars AS stored (bank_id, holidays, every_business_day)
            VALUES (:bank, CAST(:holidays AS date[]), :every_business_day)
            ON CONFLICT (bank_id) DO UPDATE SET
                every_business_day = excluded.every_business_day,
                holidays = CASE WHEN excluded.holidays IS NOT NULL THEN ARRAY(
                    SELECT day FROM unnest(stored.holidays) AS day
                    WHERE day < current_date AND day < ALL (excluded.holidays)
                ) || excluded.holidays END
        """),
        {
            "bank": bank_id,
            "holidays": None if calendar.holidays is None else sorted(calendar.holidays),
            "every_business_day": calendar.every_business_day,
        },
    )


def find_days_by_hand(connection: Connection) -> BankDays | None:
    """Return the bank's calendar if operators bank by hand; otherwise None."""
    query = text("SELECT holidays, by_hand FROM connector.calendars WHERE by_hand IS NOT NULL")
    row = connection.execute(query).first()
    if row is None:
        return None
    return BankDays(
        zone=ZoneInfo(row.by_hand["time_zone"]),
        cut_off=time.fromisoformat(row.by_hand["cut_off"]),
        holidays=None if row.holidays is None else frozenset(row.holidays),
    )


def save_days_by_hand(connection: Connection, bank_id: str, days: BankDays | None) -> None:
    """Record beside a stored calendar that operators bank by hand or, with None, that they do not."""
    terms = None if days is None else {"time_zone": days.zone.key, "cut_off": days.cut_off.isoformat()}
    connection.execute(
        text(
            "UPDATE connector.calendars SET by_hand = CASE bank_id WHEN :bank THEN CAST(:terms AS jsonb) END"
        ),
        {"bank": bank_id, "terms": terms and json.dumps(terms)},
    )
