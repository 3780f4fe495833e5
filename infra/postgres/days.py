"""SQL for calendar days that does not depend on the session's time zone."""


def utc_day_sql(moment: str) -> str:
    return f"CAST({moment} AT TIME ZONE 'UTC' AS date)"
