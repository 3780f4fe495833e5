"""`holdfast doctor` warns of a changed collation, and its remedy ends the warning."""

import re

import psycopg
import pytest
from psycopg.conninfo import make_conninfo
from sqlalchemy import create_engine

from holdfast.doctor.server import check_collation
from tests.workflow_support.events import fresh


def examine(conninfo):
    """Check as a login that has no privileges at all."""
    engine = create_engine("postgresql+psycopg://", creator=lambda: psycopg.connect(conninfo))
    try:
        with engine.connect() as connection:
            connection.exec_driver_sql("SET LOCAL ROLE pg_signal_backend")
            return list(check_collation(connection, None))
    finally:
        engine.dispose()


@pytest.fixture
def versioned(database_url):
    """A database whose collation has a version; None on PostgreSQL 14, which records none."""
    name = f"Sorted {fresh('db')}"
    with psycopg.connect(database_url, autocommit=True) as admin:
        if admin.info.server_version < 150_000:
            yield None
            return
        admin.execute(f"""CREATE DATABASE "{name}" TEMPLATE template0 LOCALE_PROVIDER icu ICU_LOCALE 'en'""")
        yield make_conninfo(database_url, dbname=name)
        admin.execute(f'DROP DATABASE "{name}" WITH (FORCE)')


def test_changed_collation_version_is_a_warning_until_the_remedy_is_followed(database_url, versioned):
    assert examine(database_url) == []
    if versioned is not None:
        assert examine(versioned) == []
        with psycopg.connect(versioned, autocommit=True) as owner:
            owner.execute("UPDATE pg_database SET datcollversion = '1.0' WHERE datname = current_database()")
            [found] = examine(versioned)
            assert (found.name, found.level) == ("collation", "warning")
            reindex, refresh = re.findall(r"`(.+?)`", found.remedy)
            owner.execute(reindex)
            assert examine(versioned) == [found]
            owner.execute(refresh)
        assert examine(versioned) == []
