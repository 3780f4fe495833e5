"""0.12.0 can write its audit checkpoints until the upgrade is finalized, and the newest keeps its time."""

import json
from datetime import UTC, datetime

from sqlalchemy import text

from infra.postgres.migrate import migrate
from infra.postgres.roles import grant_roles, role_name
from tests.workflow_support.harness import database_engine
from workers.query.operators.activity import read_audits

MONDAY = datetime(2027, 1, 4, tzinfo=UTC)
TUESDAY = datetime(2027, 1, 5, tzinfo=UTC)


def write_checkpoint(connection, proven_at):
    content = json.dumps({"proven_at": proven_at.isoformat()})
    connection.execute(text("SELECT note_proven(:content, 'k', '')"), {"content": content})


def test_checkpoints_are_written_until_finalizing_which_keeps_the_last_pass(blank_database_url):
    operator = role_name("operator")
    migrate(blank_database_url, to="0165")
    with database_engine(blank_database_url) as engine:
        with engine.begin() as connection:
            grant_roles(connection)
            # As 0.12.0 has granted it.
            connection.execute(text(f"GRANT EXECUTE ON FUNCTION note_proven TO {operator}"))
            write_checkpoint(connection, MONDAY)

        migrate(blank_database_url)
        with engine.begin() as connection:
            grant_roles(connection)
            connection.execute(text(f"SET LOCAL ROLE {operator}"))
            write_checkpoint(connection, TUESDAY)

        migrate(blank_database_url, contract=True)
        with engine.connect() as connection:
            assert connection.scalar(text("SELECT to_regproc('note_proven')")) is None
            assert read_audits(connection).passed_at == TUESDAY
