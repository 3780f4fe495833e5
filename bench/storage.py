"""The disk space of an order's lifecycle, before and after retention."""

import time
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from pathlib import Path
from tempfile import TemporaryDirectory

from installed import running_holdfast
from lifecycle import Credits, measure_lifecycles
from measuring import MeasurementFailed
from sqlalchemy import Engine, text

from accounting.errors import CommandFailed
from accounting.retention.horizon_store import Kind
from accounting.retention_runs.archiving import apply_retention
from infra.keys.vault import open_vault
from infra.postgres.engine import create_database_engine, read_now
from infra.settings import parse_settings

# Those that grow with every order. The outbox does too, but keeps only a week.
TABLES = (
    *("payments", "holds", "postings", "bank_credits", "chain_links"),
    *("events", "inbox", "signed_messages", "archives"),
)
_WAIT_SECONDS, _POLL_SECONDS = 60, 0.2


@dataclass(frozen=True, slots=True)
class Storage:
    """Bytes an order by table, with indexes. `before` and `after` are measured after VACUUM FULL."""

    orders: int
    as_written: Mapping[str, float]
    before: Mapping[str, float]
    after: Mapping[str, float]
    files: float


def measure_storage(*, orders: int) -> Storage:
    """Take single-event orders to their release, and apply retention as if all of them were old."""
    with running_holdfast(HOLDFAST_CHAIN_HEAD_SECONDS="1") as holdfast, TemporaryDirectory() as name:
        owner, folder = holdfast.owner, Path(name)
        measure_lifecycles(holdfast.system, batch_size=1, credits_=Credits.INTERLEAVED, orders=orders)
        with owner.connect() as connection:
            # The warm-up's orders count too.
            orders = connection.execute(text("SELECT count(*) FROM payments")).scalar_one()
        as_written, before = _sizes(owner, orders, compact=False), _sizes(owner, orders, compact=True)
        expire_outbox(owner)
        settings = parse_settings(holdfast.installation.owner_environment())
        engine = create_database_engine(settings, application_name="bench")
        try:
            with engine.connect() as connection:
                cutoffs = dict.fromkeys(Kind, read_now(connection))
            # The first run archives, and the second deletes.
            for _ in range(2):
                _await_signed_head(owner)
                outcome = apply_retention(engine, open_vault(settings), folder, cutoffs, connections=2)
        except CommandFailed as error:
            raise MeasurementFailed(str(error)) from None
        finally:
            engine.dispose()
        if outcome.waiting or outcome.archived:
            raise MeasurementFailed(f"retention has not finished: {outcome}")
        files = sum(path.stat().st_size for path in folder.iterdir()) / orders
        return Storage(orders, as_written, before, _sizes(owner, orders, compact=True), files)


def _sizes(owner: Engine, orders: int, *, compact: bool) -> dict[str, float]:
    with owner.connect().execution_options(isolation_level="AUTOCOMMIT") as connection:
        if compact:
            connection.execute(text(f"VACUUM FULL {', '.join(TABLES)}"))
        size = text("SELECT pg_total_relation_size(CAST(:name AS regclass))")
        return {name: connection.execute(size, {"name": name}).scalar_one() / orders for name in TABLES}


def expire_outbox(owner: Engine) -> None:
    """Delete what would have expired by then: the outbox's events, and the checkpoints that name them."""

    def is_expired() -> bool:
        with owner.begin() as connection:
            connection.execute(text("DELETE FROM outbox WHERE published_at IS NOT NULL AND queue IS NULL"))
            newest = "SELECT event_id IS NULL FROM high_water_marks ORDER BY at DESC LIMIT 1"
            return bool(connection.scalar(text(newest)))

    _wait_for(is_expired, "a checkpoint without an event")
    with owner.begin() as connection:
        connection.execute(text("DELETE FROM high_water_marks WHERE event_id IS NOT NULL"))


def _await_signed_head(owner: Engine) -> None:
    """Wait until everything committed so far is under a signed head, and older than it."""
    with owner.begin() as connection:
        connection.execute(text("SELECT note_full_audit(0, true)"))
        action = connection.scalar(text("SELECT max(action_id) FROM operator_actions"))
    is_signed = text("""
        SELECT EXISTS (SELECT FROM chain_links
                       WHERE subject = 'records' AND link_id <= (SELECT max(link_id) FROM chain_heads)
                         AND CAST(lpad(to_hex(CAST(:action AS bigint)), 32, '0') AS uuid) = ANY(posting_ids))
    """)

    def has_head() -> bool:
        with owner.connect() as connection:
            return bool(connection.scalar(is_signed, {"action": action}))

    _wait_for(has_head, "a signed chain head")


def _wait_for(condition: Callable[[], bool], what: str) -> None:
    deadline = time.monotonic() + _WAIT_SECONDS
    while not condition():
        if time.monotonic() > deadline:
            raise MeasurementFailed(f"the relay did not write {what} within {_WAIT_SECONDS} s")
        time.sleep(_POLL_SECONDS)
