"""
The cost per order of `audit` and of retention, on orders that were really traded.

The workers are stopped first, so that the rows and the CPU time are the command's alone. As a script, this
module is one run of retention with every row old enough, which the settings do not allow.
"""

import re
import subprocess
import sys
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from datetime import UTC, timedelta
from functools import partial
from pathlib import Path
from resource import RUSAGE_CHILDREN, getrusage
from tempfile import TemporaryDirectory, TemporaryFile

from installed import Holdfast, running_holdfast
from lifecycle import Credits, measure_lifecycles
from measuring import Figures, MeasurementFailed, Stopwatch
from sqlalchemy import Engine, text
from storage import expire_outbox

from accounting.audit.own_signatures import find_signing_key
from accounting.journal.chain import find_unsigned_head, write_signed_head
from accounting.retention.horizon_store import Kind
from accounting.retention_runs.archiving import apply_retention
from holdfast.launcher.process_records import stop_recorded
from infra.crypto.chain_heads import sign_head
from infra.keys.vault import open_vault
from infra.postgres.engine import create_database_engine, read_now
from infra.settings import load_settings, parse_settings

_README_TERMS = ("--fee-bps", "250")
# The audit compares a credit with a shop's prefix only if that was registered a minute earlier.
_PREFIX_SECONDS = 60
_STOP_SECONDS, _POLL_SECONDS = 60, 0.1
# Each round is a whole audit, whose CPU time varies little.
_MOST_ROUNDS = 4


@dataclass(frozen=True, slots=True)
class Cost:
    """One command's cost. `cpu_seconds` includes PostgreSQL's, and `peak_mib` does not."""

    command: str
    orders: int
    seconds: float
    cpu_seconds: float
    rows_read: int
    peak_mib: float


def measure_audit_cost(*, sizes: Sequence[int]) -> list[Cost]:
    """Trade each number of orders on a new installation; then audit it, archive its rows and delete them."""
    return [cost for orders in sizes for cost in _measure_size(orders)]


def describe_audit_cost(costs: Sequence[Cost]) -> list[str]:
    """Return the lines of a Markdown table, in which each figure is compared with the first size's."""
    lines = [
        "| command | orders | seconds | CPU per order | rows read per order | peak memory |",
        "| --- | ---: | ---: | ---: | ---: | ---: |",
    ]
    for one in sorted(costs, key=lambda cost: cost.command):
        first = next(cost for cost in costs if cost.command == one.command)
        cpu, rows = f"{one.cpu_seconds / one.orders * 1000:.2f} ms", f"{one.rows_read / one.orders:,.0f}"
        if one is not first:
            growth = one.orders / first.orders
            cpu += f" ({one.cpu_seconds / first.cpu_seconds / growth:.2f} times)"
            rows += f" ({one.rows_read / first.rows_read / growth:.2f} times)"
        memory = f"{one.peak_mib:.0f} MiB"
        lines.append(f"| {one.command} | {one.orders:,} | {one.seconds:.0f} | {cpu} | {rows} | {memory} |")
    return lines


def audit_steps(*, orders: int, rounds: int) -> Iterator[tuple[str, Callable[[], Figures]]]:
    """Yield a step for each round, which audits the same traded orders."""

    def audit(holdfast: Holdfast) -> Figures:
        cost = _measure_audit(holdfast)
        return {"CPU an order, ms": cost.cpu_seconds / cost.orders * 1000, "rows read": cost.rows_read}

    with _traded(orders) as holdfast:
        for _ in range(min(rounds, _MOST_ROUNDS)):
            yield f"{orders:,} orders", partial(audit, holdfast)


@contextmanager
def _traded(orders: int) -> Iterator[Holdfast]:
    """Yield an installation with this many orders, whose workers are stopped."""
    with running_holdfast(*_README_TERMS) as holdfast:
        owner = holdfast.owner
        time.sleep(_PREFIX_SECONDS)
        if (missing := orders - _count(owner, "payments")) > 0:
            measure_lifecycles(holdfast.system, batch_size=100, credits_=Credits.INTERLEAVED, orders=missing)
        expire_outbox(owner)
        stop_recorded(holdfast.installation.folders.record, timeout_s=_STOP_SECONDS)
        with owner.connect().execution_options(isolation_level="AUTOCOMMIT") as connection:
            connection.execute(text("VACUUM ANALYZE"))
        yield holdfast


def _measure_audit(holdfast: Holdfast) -> Cost:
    return _measure(holdfast, "`audit`", "-P", "-m", "holdfast", "audit")


def _measure_size(orders: int) -> list[Cost]:
    with _traded(orders) as holdfast, TemporaryDirectory() as folder:
        owner = holdfast.owner
        costs = [
            _measure_audit(holdfast),
            _measure(holdfast, "`retention run`, archiving", __file__, folder),
            _measure(holdfast, "`retention run`, deleting", __file__, folder),
        ]
        if left := _count(owner, "signed_messages") + _count(owner, "archives WHERE removed_at IS NULL"):
            raise MeasurementFailed(f"retention has left {left} rows of messages or unfinished archives")
        return costs


def _measure(holdfast: Holdfast, command: str, *arguments: str) -> Cost:
    """Run Python with these arguments as the database's owner."""
    _sign_everything(holdfast)
    orders, rows_before = _count(holdfast.owner, "payments"), _rows_read(holdfast.owner)
    environment = holdfast.installation.owner_environment()
    stopwatch = Stopwatch({"database": holdfast.system.pids["database"]})
    with TemporaryFile("w+") as output:
        process = subprocess.Popen(
            [sys.executable, *arguments], env=environment, stdout=output, stderr=output
        )
        # Starting a process reaps those that have ended, such as the workers' supervisor.
        cpu_before, peak_kib = sum(getrusage(RUSAGE_CHILDREN)[:2]), 0
        while process.poll() is None:
            # `ru_maxrss` would include the memory of this process at the fork.
            status = Path(f"/proc/{process.pid}/status").read_text(encoding="ascii")
            peak_kib = max([peak_kib, *map(int, re.findall(r"VmHWM:\s*(\d+)", status))])
            time.sleep(_POLL_SECONDS)
        if process.returncode:
            output.seek(0)
            raise MeasurementFailed(f"{command} failed:\n{output.read()}")
    seconds, rows = stopwatch.seconds(), _rows_read(holdfast.owner) - rows_before
    cpu_seconds = sum(getrusage(RUSAGE_CHILDREN)[:2]) - cpu_before + stopwatch.cpu_seconds()["database"]
    return Cost(command, orders, seconds, cpu_seconds, rows, peak_kib / 1024)


def _sign_everything(holdfast: Holdfast) -> None:
    """Do what the stopped relay would."""
    holdfast.system.catch_up()
    vault = open_vault(parse_settings(holdfast.installation.owner_environment()))
    with holdfast.owner.begin() as connection:
        if head := find_unsigned_head(connection, older_than=timedelta()):
            key, now = find_signing_key(connection, vault), read_now(connection).astimezone(UTC)
            write_signed_head(connection, sign_head(key, head, now))


def _count(owner: Engine, rows: str) -> int:
    with owner.connect() as connection:
        return int(connection.scalar(text(f"SELECT count(*) FROM {rows}")))


def _rows_read(owner: Engine) -> int:
    """Return the rows and index entries read so far. A session reports them at the latest when it ends."""
    owner.dispose()
    deadline = time.monotonic() + _STOP_SECONDS
    while _count(owner, "pg_stat_activity WHERE backend_type = 'client backend'") > 1:
        if time.monotonic() > deadline:
            raise MeasurementFailed("other sessions are using the database")
        time.sleep(_POLL_SECONDS)
    read = """SELECT (SELECT sum(seq_tup_read) FROM pg_stat_user_tables)
                   + (SELECT sum(idx_tup_read) FROM pg_stat_user_indexes)"""
    with owner.connect() as connection:
        return int(connection.scalar(text(read)))


def _run_retention(folder: Path) -> None:
    settings = load_settings()
    engine = create_database_engine(settings, application_name="bench")
    with engine.connect() as connection:
        cutoffs = dict.fromkeys(Kind, read_now(connection))
    apply_retention(engine, open_vault(settings), folder, cutoffs, connections=settings.database_pool_size)


if __name__ == "__main__":
    _run_retention(Path(sys.argv[1]))
