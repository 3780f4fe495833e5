"""
The previous release works on this release's schema until the upgrade is finalized.

Its `transcript.jsonl` is everything that its workers send to the database, recorded from the release itself
by `record_release.py`. Replayed on the current schema, it must have the same effects.
"""

import re
from importlib.metadata import version

import pytest
from sqlalchemy import text

from infra.postgres.migrate import migrate
from infra.postgres.revisions import PREVIOUS_REVISION
from tests.integration.changing.audited import assert_ledger_is_consistent
from tests.integration.changing.record_release import run_workload
from tests.integration.changing.releases import PREVIOUS, RELEASES, TRANSCRIPT, messages_of
from tests.integration.changing.transcripts import load, save
from tests.workflow_support.harness import database_engine

# How many rows these touch depends on the time of day, not on the schema.
_BY_THE_CLOCK = re.compile(
    r"(clock|statement)_timestamp\(\)|now\(\)|pg_(snapshot|current)_x|\bseal\b|sweep_marks"
)


@pytest.fixture(scope="module")
def template(databases):
    """The previous release's schema after `migrate`. A new database would get the contract migrations too."""
    name = databases.create()
    migrate(databases.url(name), to=PREVIOUS_REVISION)
    migrate(databases.url(name))
    yield name
    databases.drop(name)


@pytest.fixture
def engine(databases, template):
    name = databases.create(template)
    with database_engine(databases.url(name)) as engine:
        yield engine
    databases.drop(name)


def replay_transcript(transcript, engine):
    """Replay a transcript; return the statements whose row counts differ from the recording."""
    different = []
    for transaction in transcript.transactions:
        with engine.begin() as connection:
            for use in transaction:
                cursor = connection.exec_driver_sql(use.statement, use.values)
                if cursor.rowcount != use.rows and not _BY_THE_CLOCK.search(use.statement):
                    different.append(f"{cursor.rowcount} rows, {use.rows} then: {use.statement}")
    return different


def test_transcripts_begin_with_the_previous_release():
    previous, *later = [release for release in RELEASES if (release / TRANSCRIPT).exists()]
    assert previous == PREVIOUS
    # Once this release is recorded, the next one must make it the previous release.
    assert [release.name for release in later] in ([], [f"release_{version('holdfast').replace('.', '_')}"])
    assert messages_of(PREVIOUS)["revision"] == PREVIOUS_REVISION


def test_previous_releases_sql_has_the_same_effects_on_the_new_schema(engine):
    assert replay_transcript(load(PREVIOUS / TRANSCRIPT), engine) == []
    assert_ledger_is_consistent(engine)


@pytest.mark.release
def test_the_current_statements_can_be_recorded_for_the_next_release(engine, tmp_path):
    transcript = run_workload(engine)
    save(transcript, tmp_path / TRANSCRIPT)
    assert load(tmp_path / TRANSCRIPT).statements == transcript.statements


@pytest.mark.parametrize(
    ("change", "complaint"),
    [
        ("ALTER TABLE holds RENAME COLUMN rearmed_at TO armed_again_at", "rearmed_at"),
        ("ALTER TABLE payments ADD COLUMN channel text NOT NULL", "channel"),
    ],
)
def test_transcript_replay_fails_on_a_renamed_or_new_required_column(engine, change, complaint):
    """The control case: the replay detects a breaking schema change."""
    transcript = load(PREVIOUS / TRANSCRIPT)
    with engine.begin() as connection:
        connection.execute(text(change))
    with pytest.raises(Exception, match=complaint):
        replay_transcript(transcript, engine)
    # A change that only hides rows would show in the recorded row counts.
    assert any(use.rows > 0 for transaction in transcript.transactions for use in transaction)
