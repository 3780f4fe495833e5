"""The newest audit checkpoint of a release up to 0.12 keeps its time through the upgrade."""

import json
from datetime import UTC, datetime

from sqlalchemy import text

from holdfast.office.action_log import read_audits
from infra.postgres.migrate import migrate
from tests.workflow_support.harness import database_engine

MONDAY = datetime(2027, 1, 4, tzinfo=UTC)
TUESDAY = datetime(2027, 1, 5, tzinfo=UTC)


def write_checkpoint(connection, proven_at):
    content = json.dumps({"proven_at": proven_at.isoformat()})
    connection.execute(text("SELECT note_proven(:content, 'k', '')"), {"content": content})


def test_finalizing_keeps_the_last_pass_of_stored_checkpoints(blank_database_url):
    migrate(blank_database_url, to="0165")
    with database_engine(blank_database_url) as engine:
        with engine.begin() as connection:
            write_checkpoint(connection, MONDAY)
            write_checkpoint(connection, TUESDAY)

        migrate(blank_database_url, contract=True)
        with engine.connect() as connection:
            assert connection.scalar(text("SELECT to_regproc('note_proven')")) is None
            assert read_audits(connection).passed_at == TUESDAY
