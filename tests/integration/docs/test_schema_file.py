"""docs/schema.sql creates what the migrations create."""

import psycopg

from infra.postgres.migrate import migrate
from tools.schema_file import FILE, HEADER, dump


def test_schema_file_is_up_to_date(databases, blank_database_url):
    """
    The file and the migrated schema are both loaded into this server and dumped again, because
    PostgreSQL versions print the same view differently.
    """

    def as_this_server_prints(statements):
        name = databases.create()
        try:
            with psycopg.connect(databases.url(name), options="-c search_path=public") as connection:
                connection.execute(statements.encode())
            return dump(databases.url(name)).splitlines()
        finally:
            databases.drop(name)

    migrate(blank_database_url)
    migrated = as_this_server_prints(HEADER + dump(blank_database_url))
    assert "CREATE TABLE public.postings (" in migrated
    assert as_this_server_prints(FILE.read_text()) == migrated, "run `make schema`"
