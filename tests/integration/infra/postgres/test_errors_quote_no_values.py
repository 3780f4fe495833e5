"""A database error says what failed and never quotes a row: errors end up in logs."""

import traceback

import pytest
from sqlalchemy import Engine, text
from sqlalchemy.exc import DBAPIError

# None of the planted secrets: the server logs the row, and its log is searched for those.
VALUE = "the-account-of-a-seller"


@pytest.mark.parametrize(
    ("statement", "expected"),
    [
        ("INSERT INTO kept (short) VALUES (:value)", "kept_short_check"),
        ("INSERT INTO kept (once, needed) VALUES (:value, NULL)", 'column "needed"'),
        ("INSERT INTO kept (once) VALUES (:value), (:value)", "kept_once_key"),
        ("INSERT INTO kept (at_commit) VALUES (:value), (:value)", "kept_at_commit_key"),
        ("SELECT CAST(CAST(:value AS text) AS uuid)", "22P02 InvalidTextRepresentation"),
        ("SELECT CAST(CAST(:value AS text) AS jsonb)", "22P02 InvalidTextRepresentation"),
    ],
)
def test_database_error_traceback_names_the_failure_but_omits_the_offending_value(
    engine: Engine, statement: str, expected: str
) -> None:
    def fail() -> None:
        with engine.begin() as connection:
            connection.execute(
                text("""
                    CREATE TEMPORARY TABLE kept (
                        short text CHECK (length(short) < 5), once text UNIQUE, needed int NOT NULL DEFAULT 1,
                        at_commit text UNIQUE DEFERRABLE INITIALLY DEFERRED)
                """)
            )
            connection.execute(text(statement), {"value": VALUE})

    with pytest.raises(DBAPIError) as raised:
        fail()
    error = raised.value
    for shown in ("".join(traceback.format_exception(error)), repr(error), repr(error.orig)):
        assert VALUE not in shown
        assert expected in shown
