"""A worker's session keeps its prepared statements over a rollback, and drops those that cannot work."""

import pytest
from sqlalchemy import text
from sqlalchemy.exc import DBAPIError

from infra.postgres.polling import poll
from infra.postgres.prepared_statements import keep_prepared_statements
from tests.workflow_support.harness import database_engine

pytestmark = pytest.mark.custom_plans

READ = text("SELECT * FROM notes")


@pytest.fixture
def worker(engine, database_url):
    with engine.begin() as connection:
        connection.execute(text("CREATE TABLE notes AS SELECT 1 AS number"))
    with database_engine(database_url, keeps_plans=False) as worker:
        keep_prepared_statements(worker)
        for _ in range(3):
            with worker.connect() as connection:
                connection.execute(READ)
        yield worker
    with engine.begin() as connection:
        connection.execute(text("DROP TABLE notes"))


def is_prepared(worker):
    with worker.connect() as connection:
        return READ.text in connection.scalars(text("SELECT statement FROM pg_prepared_statements")).all()


def test_rollback_undoes_writes_but_keeps_prepared_statements(worker):
    with worker.connect() as connection:
        connection.execute(text("INSERT INTO notes VALUES (2)"))
    assert is_prepared(worker)
    with worker.connect() as connection:
        assert connection.execute(READ).all() == [(1,)]


def test_failed_transaction_discards_prepared_statements(worker):
    with pytest.raises(DBAPIError), worker.connect() as connection:
        connection.execute(text("SELECT 1 / 0"))
    assert not is_prepared(worker)


def test_a_poll_survives_a_migration_that_changes_its_columns(worker, engine):
    with engine.begin() as connection:
        connection.execute(text("ALTER TABLE notes ADD COLUMN added integer DEFAULT 2"))
    assert poll(worker, lambda connection: connection.execute(READ).all()) == [(1, 2)]
