"""A schema that Citus distributes is refused. The tests imitate Citus's catalogues."""

import pytest
from sqlalchemy import text

from accounting.errors import CommandFailed
from holdfast.schema import upgrade_database
from infra.postgres.citus import citus_problem
from infra.settings import load_settings
from tests.workflow_support.harness import ENCRYPTION_KEY
from workers.runtime.process import WrongDeployment, check_deployment

_CATALOGUES = """
    CREATE TEMPORARY TABLE pg_dist_partition (logicalrelid regclass);
    CREATE TEMPORARY TABLE pg_dist_schema (schemaid oid);
    CREATE SCHEMA neighbour;
    CREATE TABLE neighbour.postings ();
    INSERT INTO pg_dist_partition VALUES ('neighbour.postings');
    INSERT INTO pg_dist_schema VALUES (to_regnamespace('neighbour'));
    SET LOCAL citus.enable_schema_based_sharding = on
"""


@pytest.fixture
def connection(engine):
    """A transaction on a Citus cluster that distributes only another application's schema."""
    with engine.connect() as connection:
        connection.execute(text(_CATALOGUES))
        yield connection


def test_plain_tables_beside_distributed_ones_are_accepted(connection):
    assert citus_problem(connection) is None


@pytest.mark.parametrize(
    ("statement", "expected"),
    [
        ("INSERT INTO pg_dist_partition VALUES ('postings')", "distributes the table `postings`"),
        ("INSERT INTO pg_dist_schema VALUES (to_regnamespace(current_schema()))", "distributes the schema"),
        ("ALTER TABLE deployment RENAME TO not_migrated", "would distribute a new schema"),
    ],
)
def test_distributed_table_or_schema_is_reported(connection, statement, expected):
    connection.execute(text(statement))
    assert expected in citus_problem(connection)


@pytest.fixture
def distributed(engine):
    with engine.begin() as connection:
        connection.execute(
            text("CREATE TABLE pg_dist_partition AS SELECT to_regclass('postings') AS logicalrelid")
        )
    yield
    with engine.begin() as connection:
        connection.execute(text("DROP TABLE pg_dist_partition"))


@pytest.mark.usefixtures("distributed")
def test_workers_and_migrate_refuse_a_distributed_schema(engine, database_url):
    settings = load_settings(
        broker_url="amqp://nobody@127.0.0.1:9/", database_url=database_url, encryption_key=ENCRYPTION_KEY
    )
    with pytest.raises(WrongDeployment, match="Citus distributes the table `postings`"):
        check_deployment(engine, settings)
    with pytest.raises(CommandFailed, match="Citus distributes the table `postings`"):
        upgrade_database(settings)
