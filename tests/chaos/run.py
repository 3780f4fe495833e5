"""One chaos run, from setup to the final report."""

import contextlib
import json
import random
import threading
import time
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path

from holdfast.sandbox.programs import versions
from tests.chaos.accounting import Account, Fate, account_for, summary
from tests.chaos.faults import Faults
from tests.chaos.findings import Inspector
from tests.chaos.http_shop import HttpShopDriver
from tests.chaos.load import Buyers, ShopDriver
from tests.chaos.world import DATABASE, HTTP_PROCESSES, World
from tests.workflow_support.harness import database_engine
from tests.workflow_support.system import WORKERS, Terminal

_AUDIT_PAUSE_SECONDS = 0.5
_POLL_SECONDS = 0.5
# The audit check that is expected to fail from a data loss until payouts resume.
_DATA_LOSS_CHECK = "nothing_is_forgotten"

PrintLine = Callable[[str], None]


@dataclass(frozen=True, slots=True)
class Options:
    """The parameters of a run; the same seed gives the same load and the same faults."""

    seed: int
    seconds: float
    # Which faults; all of them where none is named.
    faults: tuple[str, ...] = ()
    rate: float = 15.0
    kill_worker_every_seconds: float = 2.0
    settle_seconds: float = 180.0
    copies: dict[str, int] = field(default_factory=lambda: dict.fromkeys((*WORKERS, *HTTP_PROCESSES), 2))


@dataclass(slots=True)
class Report:
    """A run's findings; `text` formats them for the terminal."""

    account: Account
    audits: int
    audits_without_database: int
    faults: Counter[str]
    cuts: Counter[str]
    kills: Counter[str]
    ended: list[tuple[str, int]]
    money: str

    @property
    def ok(self) -> bool:
        """Whether nothing is wrong, an audit ran, and events were applied, rejected and quarantined."""
        had_all = all(self.account.by_fate[fate] for fate in (Fate.APPLIED, Fate.REJECTED, Fate.QUARANTINED))
        return self.account.ok and had_all and self.audits > 0

    @property
    def text(self) -> str:
        def emitted(counts: Counter[str]) -> str:
            return ", ".join(f"{count} {name}" for name, count in sorted(counts.items())) or "none"

        by_themselves = ", ".join(f"{name} ({code})" for name, code in self.ended) or "none"
        return "\n".join(
            [
                summary(self.account),
                f"  audits during faults: {self.audits}, without a database: {self.audits_without_database}",
                f"  faults: {emitted(self.faults)}",
                f"  cut: {emitted(self.cuts)}",
                f"  killed with -9: {emitted(self.kills)}",
                f"  exited without a kill: {by_themselves}",
                f"  {self.money}",
            ]
        )


class Audits:
    """Runs `holdfast audit` repeatedly while faults are injected."""

    def __init__(self, terminal: Terminal, data_loss_possible: threading.Event) -> None:
        self._terminal = terminal
        self._data_loss_possible = data_loss_possible
        self.done = 0
        self.without_database = 0
        self.violations: list[str] = []

    def repeat(self, stopping: threading.Event) -> None:
        while not stopping.wait(_AUDIT_PAUSE_SECONDS):
            self.audit()

    def audit(self) -> None:
        may_have_lost_data = self._data_loss_possible.is_set()
        exit_code, output = self._terminal.run(["audit", "--json"])
        try:
            emitted = json.loads(output)
        except ValueError:
            # One line that says why; the only good reason is that there is no database to ask.
            self.without_database += 1
            return
        self.done += 1
        broken = {check["name"] for check in emitted["checks"] if not check["ok"]}
        expected_violations = (
            {_DATA_LOSS_CHECK} if may_have_lost_data or self._data_loss_possible.is_set() else set()
        )
        if broken - expected_violations or (exit_code == 0) == bool(broken):
            self.violations.append(f"`holdfast audit` exited {exit_code}: {sorted(broken)}")


def run(options: Options, folder: Path, print_line: PrintLine) -> Report:
    """Run in a folder of its own, and stop everything afterwards."""
    draw = random.Random(options.seed)
    began = time.monotonic()

    def print_with_time(line: str) -> None:
        print_line(f"{time.monotonic() - began:6.1f} s  {line}")

    world = World(folder, random.Random(draw.random()), options.copies)
    try:
        print_with_time(
            f"seed {options.seed}: starting three nodes of RabbitMQ {dict(versions())['RabbitMQ']}"
        )
        world.start()
        return _Run(options, world, draw, print_with_time).execute()
    finally:
        world.stop()


class _Run:
    def __init__(self, options: Options, world: World, draw: random.Random, print_line: PrintLine) -> None:
        self._options = options
        self._world = world
        self._draw = draw
        self._print_line = print_line
        self._faults: Counter[str] = Counter()
        self._drivers = [
            ShopDriver(
                shop,
                world.outside_url,
                random.Random(draw.random()),
                default_days=3,
                is_consistent=world.data_loss_possible.is_set,
                withheld=world.withheld,
            )
            for shop in (
                world.system.a_shop(),
                world.system.a_shop("--funding", "announced", scheme="v1"),
            )
        ]
        self._http_shop = HttpShopDriver(world, random.Random(draw.random()))
        self._drivers.append(self._http_shop)
        for driver in self._drivers:
            # This connection would break unnoticed; the driver sends over its own.
            driver.shop.close()
        self._audits = Audits(Terminal(world.system.environment), world.data_loss_possible)

    def execute(self) -> Report:
        with contextlib.ExitStack() as beside:
            for driver in self._drivers:
                beside.enter_context(_in_thread(driver.listen))
            with _in_thread(self._audits.repeat):
                self._break_everything()
                self._print_line("faults are over")
                self._world.wait_until_healthy()
            with database_engine(self._world.postgres.url(DATABASE)) as engine:
                inspector = Inspector(
                    engine, self._world.system.broker_url, self._world.system.bank_url, self._drivers
                )
                contradictions = [
                    f"unfinished: {count} {name}" for name, count in self._wait_until_idle(inspector).items()
                ]
                self._audits.audit()
                contradictions += self._audits.violations + self._http_shop.unexpected
                contradictions += [
                    f"{driver.shop.id} received {driver.load_record.unsigned} unsigned messages"
                    for driver in self._drivers
                    if driver.load_record.unsigned
                ]
                for name in self._world.workers:
                    self._world.stop_permanently(name)
                account = account_for(
                    [
                        message
                        for driver in self._drivers
                        for message in driver.load_record.sent_events.values()
                    ],
                    inspector.find(contradictions, self._world.loss_windows),
                )
                return Report(
                    account=account,
                    audits=self._audits.done,
                    audits_without_database=self._audits.without_database,
                    faults=self._faults,
                    cuts=sum((cable.cuts for cable in self._world.cables), Counter()),
                    kills=self._world.kills,
                    ended=self._world.ended,
                    money=inspector.money(),
                )

    def _break_everything(self) -> None:
        self._print_line("load begins")
        faults = Faults(
            world=self._world,
            drivers=self._drivers,
            draw=self._draw,
            note=self._note,
            print_line=self._print_line,
        )
        buyers = Buyers(self._drivers, self._world.system.bank_url)
        with contextlib.ExitStack() as beside:
            for driver in self._drivers:
                driver.enrol_sellers()
            beside.enter_context(_in_thread(buyers.pay))
            for driver in self._drivers:
                beside.enter_context(
                    _in_thread(
                        lambda stopping, driver=driver: driver.send_load(
                            self._options.rate / len(self._drivers), stopping
                        )
                    )
                )
            over = threading.Event()
            timer = threading.Timer(self._options.seconds, over.set)
            timer.start()
            beside.callback(timer.cancel)
            # The load ends after the faults, so that pending messages are sent over intact connections.
            beside.callback(self._world.wait_until_healthy)
            with _in_thread(
                lambda stopping: faults.kill_workers(
                    stopping, every_seconds=self._options.kill_worker_every_seconds
                )
            ):
                faults.inflict(over, only=self._options.faults)

    def _note(self, line: str) -> None:
        self._faults[line] += 1
        self._print_line(line)

    def _wait_until_idle(self, inspector: Inspector) -> dict[str, int]:
        deadline = time.monotonic() + self._options.settle_seconds
        left: dict[str, int] = {"nothing was looked at": 1}
        while left and time.monotonic() < deadline:
            time.sleep(_POLL_SECONDS)
            # A node that has just come back may still close a connection.
            with contextlib.suppress(*inspector.interruptions):
                left = inspector.still_to_do()
        self._print_line("all work is finished" if not left else f"UNFINISHED: {left}")
        return left


@contextmanager
def _in_thread(act: Callable[[threading.Event], None]) -> Iterator[None]:
    """Run a function in a thread during the block, and re-raise its exception."""
    stopping = threading.Event()
    failures: list[BaseException] = []

    def guarded() -> None:
        try:
            act(stopping)
        except BaseException as error:  # noqa: BLE001 - raised again below, where somebody sees it
            failures.append(error)

    thread = threading.Thread(target=guarded)
    thread.start()
    try:
        yield
    finally:
        stopping.set()
        thread.join()
    if failures:
        raise failures[0]
