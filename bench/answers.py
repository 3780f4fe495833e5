"""How long operators, the exporter and shops wait for an answer, on books that grow."""

import os
import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import redirect_stdout
from datetime import UTC, datetime, timedelta
from io import StringIO
from unittest.mock import patch

from drain import MeasurementFailed
from holdfast_workers import Installation, installed
from orders import SHOP
from prepared_books import book_holds
from rich.console import Console
from rich.table import Table
from servers import Servers

from infra.postgres.engine import create_database_engine
from infra.settings import DAY_SECONDS, load_settings
from ops.cli import run_command
from schemas.questions import (
    BalanceRequested,
    EventsRequested,
    OrderStatusRequested,
    Question,
    StatementRequested,
)
from workers.exporter.books import read_gauges
from workers.query.answers import answer
from workers.query.lookups import Asked
from workers.query.snapshots import Snapshots

# Of so many orders one is still held.
_ONE_HELD_OF = 50
_TIMES = 3


def measure_answers(servers: Servers, sizes: Sequence[int]) -> dict[str, dict[int, float]]:
    """Return for each question its milliseconds by the number of orders in the books; the best of three."""
    found: dict[str, dict[int, float]] = {}
    for orders in sizes:
        with installed(servers) as there:
            book_holds(
                there.database_url,
                orders,
                due=datetime.now(UTC) - timedelta(days=1),
                spread_seconds=DAY_SECONDS,
                day_seconds=DAY_SECONDS,
                released=orders - orders // _ONE_HELD_OF,
            )
            for name, milliseconds in _measure(there, orders).items():
                found.setdefault(name, {})[orders] = milliseconds
    return found


def _measure(there: Installation, orders: int) -> dict[str, float]:
    with patch.dict(os.environ, there.environment):
        engine = create_database_engine(load_settings(), application_name="holdfast-bench")
        snapshots = Snapshots(engine, engine, max_age_seconds=60)
        snapshots.look()

        def ask(question: Question) -> None:
            with snapshots.open() as snapshot:
                answer(snapshot, [Asked(SHOP, "e", question)])

        def read() -> None:
            with engine.connect() as connection:
                read_gauges(connection)

        try:
            return {
                **{
                    f"holdfast {' '.join(line[:2])}": _best_of(lambda line=line: _run(line))
                    for line in _commands(f"old-{orders // 2}")
                },
                "the exporter's round": _best_of(read),
                **{
                    question.TYPE: _best_of(lambda question=question: ask(question))
                    for question in _questions(f"old-{orders // 2}")
                },
            }
        finally:
            engine.dispose()


def _commands(order: str) -> Sequence[Sequence[str]]:
    now = datetime.now(UTC)
    # All that is in the books came just now, so this hour begins behind it.
    an_hour = ("--from", now.isoformat(), "--to", (now + timedelta(hours=1)).isoformat())
    return (
        ("order", "list", SHOP),
        ("trace", "--shop", SHOP, "--order", order),
        ("balances", "--shop", SHOP, "--seller", "s-1"),
        ("statement", "--shop", SHOP, "--seller", "s-1", *an_hour),
        ("refund", "list"),
        ("suspense", "list"),
        ("withdrawal", "list"),
        ("shop", "rest", SHOP),
        ("actions", "list"),
    )


def _questions(order: str) -> Sequence[Question]:
    now = datetime.now(UTC)
    period = {"from": (now - timedelta(days=30)).isoformat(), "to": now.isoformat()}
    return (
        OrderStatusRequested.model_validate({"request_id": "q", "order_id": order}),
        BalanceRequested.model_validate({"request_id": "q"}),
        StatementRequested.model_validate({"request_id": "q", "seller_id": "s-1"} | period),
        EventsRequested.model_validate(
            {"request_id": "q", "since": period["from"], "types": ["hold.released"]}
        ),
    )


def _run(line: Sequence[str]) -> None:
    with redirect_stdout(StringIO()):
        ended = run_command(list(line))
    if ended.exit_code:
        raise MeasurementFailed(f"holdfast {' '.join(line)}: {ended.sentence}")


def _best_of(act: Callable[[], None]) -> float:
    taken = []
    for _ in range(_TIMES):
        began = time.perf_counter()
        act()
        taken.append(time.perf_counter() - began)
    return min(taken) * 1000


def print_answers(console: Console, found: Mapping[str, Mapping[int, float]]) -> None:
    sizes = sorted({size for by_size in found.values() for size in by_size})
    table = Table(title="Answers, milliseconds by orders in the books")
    table.add_column("")
    for size in sizes:
        table.add_column(f"{size:,}", justify="right")
    for name, by_size in found.items():
        table.add_row(name, *(f"{by_size[size]:,.0f}" for size in sizes))
    console.print(table)
