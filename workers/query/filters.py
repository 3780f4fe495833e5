"""Optional filters for queries built with SQLAlchemy Core."""

from typing import Any

from sqlalchemy import ColumnElement


def equal_to(*filters: tuple[ColumnElement[Any], object]) -> list[ColumnElement[bool]]:
    """Return a condition for each (column, value) whose value is not None."""
    return [column == value for column, value in filters if value is not None]


def in_any_shop_sql(row: str) -> str:
    """SQL that is true of every row, and lets a query across shops use an index that starts with the shop."""
    return f"{row}.shop_id = ANY(ARRAY(SELECT shop_id FROM shops))"
