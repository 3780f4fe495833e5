"""SQL for the profile's statement calendar, which the connector stores for readers that have no profile."""

from sqlalchemy import Connection, text

from banks.iso20022.calendars import StatementCalendar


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
