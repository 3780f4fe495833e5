"""
Runs installations with three years of history and with a tenth; `--large 10000` runs both at a tenth.

It copies a finished marketplace simulation into the past: 200,000 orders, with a signed chain head every
minute and two bank files an hour. Each installation then has an idle minute, 50 new orders and a payout, and
the rows read, CPU time and peak memory are printed. It fails if the older one reads over 1.5 times the rows,
or if a process exceeds the deployment files' memory limit. Copies have no valid signatures, so the audit and
retention are timed on orders that are really traded.
"""

import asyncio
import json
import re
import shutil
import subprocess
import time
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path

from installed import FOLDER, KEPT_LOGS
from measuring import MeasurementFailed, Stopwatch, pid_of, server_pids
from sqlalchemy import Connection, text

from banks.iso20022.profile import read_profile
from holdfast.deploy.processes import memory_limit_mib
from holdfast.launcher.catalogue import PROCESSES
from holdfast.sandbox.installation import Installation
from holdfast.sandbox.services import services_in, start_services
from holdfast.sandbox.variables import DATABASE_VARIABLE
from infra.keys.vault import open_vault
from infra.settings import parse_settings
from tests.ageing.history import History, connected, count_rows_read
from tests.ageing.next_day import NextDay
from tests.marketplace.coverage import FIXED_ORDERS, FIXED_SEED
from tests.marketplace.installation import Holdfast
from tests.marketplace.plan import Plan
from tests.marketplace.simulation import Options, run_world
from tests.marketplace.world import World
from tests.workflow_support.old_bank_files import add_old_bank_files

_MAX_GROWTH = 1.5
_DAYS, _FULL_ORDERS = 1_095, 200_000
# At the full size: a signed head every minute, and a payment file and a statement every hour.
_HEADS, _FILES = _DAYS * 24 * 60, _DAYS * 24
_NEW_ORDERS = 50
_MINUTE, _SETTLE_SECONDS, _EXPORT_SECONDS = 60, 75, 900
_FINISHED = FOLDER.with_name(f"{FOLDER.name}-finished")
_FOLDERS = Installation(FOLDER).folders
_EXPORTED = FOLDER / "chain"
_SETTINGS = {
    "HOLDFAST_SCALE": "bank-accounts=0",
    "HOLDFAST_CHAIN_EXPORT_FOLDER": _EXPORTED,
    # The simulation shortens these; empty is the default.
    "HOLDFAST_SWEEP_SECONDS": "",
    "HOLDFAST_BANK_POLL_SECONDS": "",
}
_BULK_LOAD = {"fsync": "off", "wal_level": "minimal", "max_wal_senders": "0", "autovacuum": "off"}


@dataclass(slots=True)
class Usage:
    """The rows that all processes read, by table or index, and the CPU time with both servers."""

    rows: Counter[str] = field(default_factory=Counter)
    cpu_seconds: float = 0
    seconds: float = 0


@dataclass(slots=True)
class Aged:
    """One installation's history, and what it cost to run."""

    orders: int
    heads: int
    files: int
    idle: Usage = field(default_factory=Usage)
    trading: Usage = field(default_factory=Usage)
    payout: Usage = field(default_factory=Usage)
    peak_mib: dict[str, float] = field(default_factory=dict)

    def figures(self) -> dict[str, float]:
        idle, trading = self.idle, self.trading
        share = trading.seconds / idle.seconds
        return {
            "orders": self.orders,
            "signed chain heads": self.heads,
            "bank files": 2 * self.files,
            "rows read in an idle minute": idle.rows.total(),
            "rows read for a new order": (trading.rows.total() - idle.rows.total() * share) / _NEW_ORDERS,
            "CPU ms in an idle minute": idle.cpu_seconds * 1000,
            "CPU ms for a new order": (trading.cpu_seconds - idle.cpu_seconds * share) * 1000 / _NEW_ORDERS,
            "seconds from a withdrawal to `payout.settled`": self.payout.seconds,
            **{
                f"peak MiB of `{name}`, of {memory_limit_mib(PROCESSES[name]):,}": mib
                for name, mib in self.peak_mib.items()
            },
        }


def measure_ages(*, orders: int, say: Callable[[str], None]) -> list[Aged]:
    """Simulate a marketplace once, and run it again with a tenth of these orders and with all of them."""
    try:
        with _running(Holdfast(FOLDER)) as holdfast:
            options = Options(FIXED_SEED, FIXED_ORDERS)
            world = asyncio.run(run_world(holdfast, Plan(options.seed, options.orders), options, say))
        _require_kept_promises(world)
        FOLDER.rename(_FINISHED)
        return [_measure(world, orders // part, _DAYS // part, say) for part in (10, 1)]
    finally:
        for folder in (FOLDER, _FINISHED):
            shutil.rmtree(folder, ignore_errors=True)


def require_no_ageing(ages: Sequence[Aged]) -> None:
    """Fail if the rows read grow with the history, or a process exceeds the deployment files' limit."""
    young, old = ages
    grown = (old.trading.rows - young.trading.rows).most_common(5)
    problems = [
        f"{name} grow with the history, most of all in {grown}"
        for name, figure in old.figures().items()
        if name.startswith("rows read") and figure > _MAX_GROWTH * young.figures()[name]
    ]
    problems += [
        f"{name} took {mib:.0f} MiB"
        for one in ages
        for name, mib in one.peak_mib.items()
        if mib > memory_limit_mib(PROCESSES[name])
    ]
    if problems:
        raise MeasurementFailed("; ".join(problems))


def _require_kept_promises(world: World) -> None:
    for broken, subject in world.failures:
        raise MeasurementFailed(f"{subject.id}: {broken}")


@contextmanager
def _running(holdfast: Holdfast) -> Iterator[Holdfast]:
    try:
        holdfast.start()
        yield holdfast
    finally:
        holdfast.stop()
        if (FOLDER / "log").is_dir():
            shutil.copytree(FOLDER / "log", KEPT_LOGS, dirs_exist_ok=True)


def _measure(finished: World, orders: int, days: int, say: Callable[[str], None]) -> Aged:
    shutil.rmtree(FOLDER, ignore_errors=True)
    # PostgreSQL's files must keep their owner.
    subprocess.run(["cp", "--archive", _FINISHED, FOLDER], check=True)
    _EXPORTED.mkdir()
    holdfast = Holdfast(FOLDER, settings=_SETTINGS)
    say(f"copying the run to {orders:,} orders in {days:,} days")
    aged = _add_history(holdfast, orders, days)
    say("running that installation")
    with (
        _running(holdfast),
        connected(holdfast.owner_environment()[DATABASE_VARIABLE], isolation_level="AUTOCOMMIT") as owner,
    ):
        _await_export(owner)
        world = NextDay(holdfast, finished, say)
        asyncio.run(world.trade(lambda: _trade(world, owner, aged)))
        _require_kept_promises(world)
        aged.peak_mib = dict(_read_peaks())
    say(f"most rows in the idle minute: {aged.idle.rows.most_common(8)}")
    return aged


def _add_history(holdfast: Holdfast, orders: int, days: int) -> Aged:
    heads, files = (count * orders // _FULL_ORDERS for count in (_HEADS, _FILES))
    services = services_in(FOLDER, broker=False)
    services.postgres.settings |= _BULK_LOAD
    start_services(services)
    try:
        environment = holdfast.owner_environment()
        with connected(environment[DATABASE_VARIABLE]) as owner:
            # A connector refuses to start with rows that have no file.
            history = History(owner, schemas=["public"])
            times = max(2, round(orders / history.orders))
            history.age(times=times, days=days)
            history.add_heads(heads, days=days)
            profile = read_profile(holdfast.bank_folder / "profile.toml")
            add_old_bank_files(owner.engine, profile, open_vault(parse_settings(environment)), files)
        with connected(environment[DATABASE_VARIABLE], isolation_level="AUTOCOMMIT") as owner:
            owner.execute(text("VACUUM ANALYZE"))
            owner.execute(text("CHECKPOINT"))
    finally:
        services.stop()
    subprocess.run(["sync", "--file-system", FOLDER], check=True)
    return Aged(times * history.orders, heads, files)


def _await_export(owner: Connection) -> None:
    """Wait until the relay has written all heads to its empty export folder."""
    heads, deadline = (
        owner.scalar(text("SELECT count(*) FROM chain_heads")),
        time.monotonic() + _EXPORT_SECONDS,
    )
    while time.monotonic() < deadline:
        for file in _EXPORTED.glob("*.jsonl"):
            with file.open("rb") as lines:
                if sum(1 for _ in lines) >= heads:
                    return
        time.sleep(3)
    raise MeasurementFailed(f"the relay has not exported {heads:,} chain heads")


async def _trade(world: NextDay, owner: Connection, aged: Aged) -> None:
    async def sell(after_seconds: float) -> None:
        await asyncio.sleep(after_seconds)
        await seller.sell(15_00)

    seller = await world.new_seller()
    await sell(0)
    await asyncio.sleep(_SETTLE_SECONDS)
    with _counting(owner, aged.idle):
        await asyncio.sleep(_MINUTE)
    with _counting(owner, aged.trading):
        await asyncio.gather(asyncio.sleep(_MINUTE), *(sell(number / 5) for number in range(_NEW_ORDERS)))
    with _counting(owner, aged.payout):
        await seller.outcome(await seller.withdraw())
    seller.check_payments()


@contextmanager
def _counting(owner: Connection, usage: Usage) -> Iterator[None]:
    pids = {"workers": pid_of(_FOLDERS.record), **server_pids(FOLDER)}
    before, stopwatch = count_rows_read(owner), Stopwatch(pids)
    yield
    usage.rows, usage.seconds = count_rows_read(owner) - before, stopwatch.seconds()
    usage.cpu_seconds = sum(used for name, used in stopwatch.cpu_seconds().items() if name in pids)


def _read_peaks() -> Iterator[tuple[str, float]]:
    for name, process in json.loads(_FOLDERS.state.read_bytes())["processes"].items():
        if process["restarts"]:
            raise MeasurementFailed(f"{name} was restarted")
        status = Path(f"/proc/{process['pid']}/status").read_text(encoding="ascii")
        yield name.partition(".")[0], int(re.findall(r"VmHWM:\s*(\d+)", status)[0]) / 1024
