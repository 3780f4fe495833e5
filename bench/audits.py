"""
How long an audit takes of books that workers have written: of all of them, and of what is new since.

The books grow from size to size. A short audit reads the last four hours again, in which all of this came
about; here it begins where the one before has ended, as it would on books that are older.
"""

import json
import os
import subprocess
import sys
import time
from collections.abc import Sequence
from dataclasses import dataclass

import psycopg
from drain import MeasurementFailed, Workers, publish_all, wait_until_done
from holdfast_workers import Installation, installed
from orders import batch_events, make_orders
from rich.console import Console
from rich.table import Table
from servers import CHECKOUT, Servers

_AT_ONCE = 20_000
# Orders on their way, so that the workers have work while others wait for their time.
_AHEAD = 100_000
_NEW_ORDERS = 1_000
_AUDIT = """
import sys
from datetime import timedelta
from infra.books import marks
marks.OVERLAP = timedelta()
from ops.cli import main
sys.exit(main(sys.argv[1:]))
"""
_ARE_SIGNED = "SELECT coalesce(max(total_postings), 0) FROM chain_heads"
_ARE_CHAINED = f"{_ARE_SIGNED} WHERE (SELECT chained_below <= records_below FROM chain_progress)"


@dataclass(frozen=True, slots=True)
class Audited:
    """One audit: what it judged, how long it took, and the most memory that its process had."""

    name: str
    postings: int
    rows: int
    seconds: float
    peak_rss_mib: float


def measure_audits(servers: Servers, sizes: Sequence[int]) -> list[Audited]:
    """Audit books of so many orders, each paid, held and released: in full, and once more after new ones."""
    found = []
    with installed(servers, day_seconds=1, chain_head_seconds="1") as there, there.running() as workers:
        for size in sizes:
            _grow(there, workers, size)
            found.append(_audit(there, "everything", "--full"))
            _grow(there, workers, size + _NEW_ORDERS)
            found.append(_audit(there, f"{_NEW_ORDERS:,} new orders"))
    return found


def _grow(there: Installation, workers: Workers, orders: int) -> None:
    """Have so many orders paid, held and released, and all of it under a signed head."""
    with psycopg.connect(there.database_url, autocommit=True) as database:

        def count(query: str) -> int:
            row = database.execute(query).fetchone()
            return int(row[0]) if row else 0

        for sent in range(count("SELECT count(*) FROM holds"), orders, _AT_ONCE):
            made = make_orders(min(_AT_ONCE, orders - sent), sellers=10_000)
            publish_all(there.broker_url, batch_events(made, there.keys, 100))
            wait_until_done(lambda: count(_ARE_SIGNED) // 3, sent - _AHEAD, workers)
        wait_until_done(lambda: count(_ARE_SIGNED), 3 * orders, workers)
        wait_until_done(lambda: count(_ARE_CHAINED), 3 * orders, workers)
        database.execute("VACUUM ANALYZE")


def _audit(there: Installation, name: str, *options: str) -> Audited:
    began = time.monotonic()
    with subprocess.Popen(
        [sys.executable, "-c", _AUDIT, "audit", "--json", *options],
        env=dict(there.environment),
        cwd=CHECKOUT,
        stdout=subprocess.PIPE,
        text=True,
    ) as process:
        said = process.stdout.read() if process.stdout else ""
        _, status, used = os.wait4(process.pid, 0)
        process.returncode = os.waitstatus_to_exitcode(status)
    seconds = time.monotonic() - began
    if process.returncode != 0:
        raise MeasurementFailed(f"the audit ended with {process.returncode}: {said[-2000:]}")
    judged = {one["name"]: one["checked"] for one in json.loads(said)["checks"]}
    with psycopg.connect(there.database_url) as database:
        row = database.execute("SELECT count(*) FROM postings").fetchone()
    return Audited(name, int(row[0]) if row else 0, sum(judged.values()), seconds, used.ru_maxrss / 1024)


def print_audits(console: Console, found: Sequence[Audited]) -> None:
    table = Table(title="`holdfast audit`")
    for heading in ("read", "postings there", "seconds", "rows judged", "rows a second", "MiB"):
        table.add_column(heading, justify="left" if heading == "read" else "right")
    for one in found:
        table.add_row(
            one.name,
            f"{one.postings:,}",
            f"{one.seconds:,.1f}",
            f"{one.rows:,}",
            f"{one.rows / one.seconds:,.0f}",
            f"{one.peak_rss_mib:,.0f}",
        )
    console.print(table)
