"""Helpers for audit checkpoints, and a relay that signs the hash chain."""

from datetime import UTC, datetime, timedelta
from pathlib import Path
from types import SimpleNamespace
from typing import cast

from sqlalchemy import Connection, text

from accounting.audit.changed_rows import OVERLAP
from accounting.audit.checkpoints import Checkpoint, measure
from accounting.audit.run import CHECKS
from accounting.journal.chain import find_links
from tests.workflow_support.harness import Harness
from workers.runtime.process import WorkerProcess

_EMPTY = "e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855"


def mark_of_now(connection: Connection, *, reads_again: timedelta = OVERLAP) -> Checkpoint:
    """Return the checkpoint of an audit at this moment. Rows older than `reads_again` are not reread."""
    newest = connection.execute(text("SELECT max(link_id) FROM chain_links")).scalar_one()
    mark = measure(connection, find_links(connection, [newest])[newest], CHECKS, read_in_full_at=None)
    assert mark is not None
    return Checkpoint(
        **{name: getattr(mark, name) for name in Checkpoint.__slots__}
        | {"proven_at": mark.proven_at + OVERLAP - reads_again}
    )


def mark_of_the_beginning(connection: Connection) -> Checkpoint:
    """Return the checkpoint of an empty ledger, after which every row is new."""
    mark = mark_of_now(connection)
    return Checkpoint(
        head=mark.head,
        proven_at=datetime(2000, 1, 1, tzinfo=UTC),
        postings_below=0,
        records_below=0,
        horizon=0,
        sums=dict.fromkeys(mark.sums, _EMPTY),
        statements=mark.statements,
        read_in_full_at=mark.read_in_full_at,
    )


def a_relay(harness: Harness, folder: Path) -> WorkerProcess:
    settings = SimpleNamespace(chain_export_folder=folder, chain_head_seconds=0.000001)
    return cast(
        "WorkerProcess", SimpleNamespace(engine=harness.engine, vault=harness.vault, settings=settings)
    )
