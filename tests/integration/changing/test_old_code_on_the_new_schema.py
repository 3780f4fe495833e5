"""
The previous release works on a newer schema, and the new code can continue from its data.

`release_*/transcript.jsonl` is everything that a release's workers send to the database, recorded from the
release itself by `record_release.py`. Replayed on the current schema, it must have the same effects.
"""

import json
import re
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from sqlalchemy import Engine, text

from accounting.audit.run import run_audit
from infra.messaging.outbox import CommandRow
from infra.postgres.migrate import migrate
from tests.integration.changing.record_release import run_workload
from tests.integration.changing.releases import RELEASES
from tests.integration.changing.transcripts import Transcript, Use, load, save
from tests.workflow_support.banks import SETTLED, ScriptedBank
from tests.workflow_support.books import find_violations
from tests.workflow_support.harness import Harness, database_engine

# How many rows these touch depends on the time of day, not on the schema.
_BY_THE_CLOCK = re.compile(
    r"(clock|statement)_timestamp\(\)|now\(\)|pg_(snapshot|current)_x|\bseal\b|sweep_marks"
)


@pytest.fixture(scope="module")
def templates(databases: Any) -> Iterator[dict[str, str]]:
    """The name of a database for each released revision that a test has needed."""
    names = {}
    yield names
    for name in names.values():
        databases.drop(name)


@pytest.fixture
def release() -> Path:
    return RELEASES[0]


@pytest.fixture
def url(databases: Any, templates: dict[str, str], release: Path) -> Iterator[str]:
    """An empty database with the release's schema."""
    revision = messages_of(release)["revision"]
    if revision not in templates:
        templates[revision] = databases.create()
        migrate(databases.url(templates[revision]), to=revision)
    name = databases.create(templates[revision])
    yield databases.url(name)
    databases.drop(name)


@pytest.fixture
def engine(url: str) -> Iterator[Engine]:
    with database_engine(url) as engine:
        yield engine


def messages_of(release: Path) -> dict[str, Any]:
    return dict(json.loads((release / "messages.json").read_text()))


def replay_transcript(transcript: Transcript, engine: Engine) -> list[str]:
    """Replay a transcript; return the statements whose row counts differ from the recording."""
    different = []
    for transaction in transcript.transactions:
        with engine.begin() as connection:
            for use in transaction:
                cursor = connection.exec_driver_sql(use.statement, use.values)
                if cursor.rowcount != use.rows and not _BY_THE_CLOCK.search(use.statement):
                    different.append(f"{cursor.rowcount} rows, {use.rows} then: {use.statement}")
    return different


def assert_ledger_is_consistent(engine: Engine) -> None:
    """The ledger checks and the audit pass, except checks of how long something has waited."""
    assert find_violations(engine) == {}
    with engine.connect().execution_options(isolation_level="REPEATABLE READ") as connection:
        findings = [
            finding
            for finding in run_audit(connection)
            if "transaction_timestamp()" not in finding.check.statement
            # The recording backdated holds, but not their postings.
            and finding.check.name != "holds_are_as_posted"
        ]
    assert len(findings) > 10
    assert [finding for finding in findings if finding.violations] == []


def unpublished_commands(engine: Engine) -> list[CommandRow]:
    """Return the commands that old code has committed and that still wait to be executed."""
    with engine.connect() as connection:
        rows = connection.execute(
            text("""
                SELECT queue, command, CAST(arguments AS text) AS arguments FROM outbox
                WHERE queue IS NOT NULL
            """)
        )
        return [CommandRow(row.queue, row.command, row.arguments) for row in rows]


@pytest.mark.matrix(keep=2)
@pytest.mark.parametrize("release", RELEASES, ids=lambda path: path.name)
def test_old_versions_sql_has_the_same_effects_on_the_new_schema(
    release: Path, url: str, engine: Engine
) -> None:
    """
    Old versions are supported only until `migrate --finalize`. The test therefore upgrades the old
    version's database, because a new database would get the contract migrations too.
    """
    migrate(url)
    assert replay_transcript(load(release / "transcript.jsonl"), engine) == []
    assert_ledger_is_consistent(engine)


def test_previous_versions_sql_works_on_a_schema_upgraded_without_contract_migrations(
    url: str, engine: Engine
) -> None:
    migrate(url)
    assert replay_transcript(load(RELEASES[-1] / "transcript.jsonl"), engine) == []
    assert_ledger_is_consistent(engine)


@pytest.mark.matrix(keep=2)
@pytest.mark.parametrize("release", RELEASES, ids=lambda path: path.name)
def test_new_code_continues_from_an_old_releases_rows_and_commands(
    release: Path, url: str, engine: Engine
) -> None:
    assert replay_transcript(load(release / "transcript.jsonl"), engine) == []
    migrate(url)
    assert_ledger_is_consistent(engine)
    harness = Harness(engine, bank=ScriptedBank(submit=[SETTLED], find=[SETTLED]))
    commands = unpublished_commands(engine)
    assert {row.command for row in commands} >= {"hold_funds", "release_hold", "submit_transfer"}
    for row in commands:
        harness.handle(row)
    harness.run()
    harness.close()
    assert_ledger_is_consistent(engine)


@pytest.mark.release
def test_the_current_statements_can_be_recorded_for_the_next_release(url, engine, tmp_path):
    migrate(url)
    transcript = run_workload(engine)
    save(transcript, tmp_path / "transcript.jsonl")
    assert load(tmp_path / "transcript.jsonl").statements == transcript.statements


def test_transcript_replay_fails_on_a_renamed_or_new_required_column(url: str, engine: Engine) -> None:
    """
    This is the control case: it shows that replaying an old version's SQL detects a breaking schema
    change.
    """
    transcript = load(RELEASES[0] / "transcript.jsonl")
    for change, complaint in (
        ("ALTER TABLE holds RENAME COLUMN rearmed_at TO armed_again_at", "rearmed_at"),
        ("ALTER TABLE payments ADD COLUMN channel text NOT NULL", "channel"),
    ):
        with engine.connect() as connection:
            connection.execute(text("DROP SCHEMA IF EXISTS public, connector CASCADE"))
            connection.execute(text("CREATE SCHEMA public"))
            connection.commit()
        migrate(url)
        with engine.begin() as connection:
            connection.execute(text(change))
        with pytest.raises(Exception, match=complaint):
            replay_transcript(transcript, engine)
    # A change that only hides rows would show in the recorded row counts.
    assert [use for use in _all(transcript) if use.rows > 0]


def _all(transcript: Transcript) -> list[Use]:
    return [use for transaction in transcript.transactions for use in transaction]
