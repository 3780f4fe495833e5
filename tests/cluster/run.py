"""One run: start the cluster, inject each fault under load, and account for every event."""

import json
import random
import re
import threading
import time
from collections.abc import Callable, Sequence
from concurrent.futures import Future, ThreadPoolExecutor, wait
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Any

from holdfast.sandbox.programs import versions
from tests.chaos.accounting import Account, account_for, summary
from tests.chaos.findings import Inspector
from tests.chaos.load import Buyers, ShopDriver
from tests.cluster.deployment import DATABASE, DAY_SECONDS, Deployment
from tests.cluster.faults import FAULTS, ROUTINE, ROUTINE_SECONDS, SATURATED_SECONDS, Faults
from tests.cluster.pauses import Step, pause_table
from tests.cluster.processors import Processors
from tests.cluster.steady_shop import SteadyShop
from tests.workflow_support.child_processes import wait_until
from tests.workflow_support.harness import database_engine
from tests.workflow_support.outsider import fresh
from tests.workflow_support.plain_shops import PLAIN
from tests.workflow_support.system import Terminal

_ORDERS_PER_SECOND = 3
# Of the second shop, which also sends batches, repeats, conflicts and invalid messages.
_MESSAGES_PER_SECOND = 0.7
_PROTECTION_DAYS = 3
_PROTECTION_SECONDS = _PROTECTION_DAYS * DAY_SECONDS
_SETTLE_SECONDS = 60


def run(folder: Path, faults: Sequence[str], patroni_overrides: dict[str, object]) -> int:
    """Print the report; return 0 if every check passed."""
    began = time.monotonic()

    def say(line: str) -> None:
        print(f"{time.monotonic() - began:6.1f} s  {line}", flush=True)  # noqa: T201 - the run's output

    version = dict(versions())["RabbitMQ"]
    say(f"starting three nodes of RabbitMQ {version}, etcd, three Patroni members and two of each worker")
    ok, report = _Run(Deployment(folder, patroni_overrides), say).execute(faults)
    say(f"finished\n\n{report}\n\n{'nothing lost, duplicated or early; audit passed' if ok else 'FAILED'}")
    return 0 if ok else 1


class _Threads:
    """Functions that run until they are told to stop."""

    def __init__(self, *functions: Callable[[threading.Event], None]) -> None:
        self._stopping = threading.Event()
        pool = ThreadPoolExecutor(len(functions))
        self._futures: list[Future[None]] = [pool.submit(function, self._stopping) for function in functions]

    def stop(self) -> None:
        """Raise what a function raised, or TimeoutError if one still retries against a dead server."""
        self._stopping.set()
        wait(self._futures, _SETTLE_SECONDS)
        for future in self._futures:
            future.result(0)


class _Run:
    def __init__(self, deployment: Deployment, say: Callable[[str], None]) -> None:
        self._deployment = deployment
        self._say = say
        system = self._system = deployment.system
        shops = [system.a_shop(days=_PROTECTION_DAYS) for _ in range(2)]
        for shop in shops:
            # The drivers open connections of their own.
            shop.close()
        self._steady = SteadyShop(shops[0], system.broker_url, days=_PROTECTION_DAYS)
        self._mixed = ShopDriver(
            shops[1],
            system.broker_url,
            random.Random(0),
            default_days=_PROTECTION_DAYS,
            most_days=_PROTECTION_DAYS,
        )
        self._drivers = [self._steady, self._mixed]
        self._ada, self._ben = deployment.open_terminals()
        self._faults = Faults(deployment, self._steady.waits)
        self._processors = Processors()
        self._pauses: dict[str, dict[Step, float]] = {}
        self._problems = self._faults.problems

    def execute(self, faults: Sequence[str]) -> tuple[bool, str]:
        listeners = _Threads(self._processors.watch, *(driver.listen for driver in self._drivers))
        self._enrol_sellers()
        buyers = _Threads(Buyers(self._drivers, self._system.bank_url).pay)
        shops = _Threads(
            partial(self._steady.send_load, _ORDERS_PER_SECOND),
            partial(self._mixed.send_load, _MESSAGES_PER_SECOND),
        )
        self._say("waiting for the first protection period to end")
        self._faults.wait_for_service(timeout_s=_PROTECTION_SECONDS + _SETTLE_SECONDS)
        for name in faults:
            description, inject = FAULTS[name]
            self._say(description)
            try:
                self._survive(description, inject, is_routine=name in ROUTINE)
            except AssertionError as error:
                self._say(f"FAILED: {error}")
                self._problems.append(f"{description}: {str(error).splitlines()[0]}")
                break
        shops.stop()
        buyers.stop()
        self._say("waiting for all work to finish")
        with database_engine(self._deployment.database.url(DATABASE)) as engine:
            inspector = Inspector(
                engine, self._system.broker_url, self._system.bank_url, self._drivers, day_seconds=DAY_SECONDS
            )
            account = self._account(inspector, listeners)
        completed = self._steady.waits.completed()
        report = [
            summary(account),
            f"  timed: {', '.join(f'{step} {completed[step]:,}' for step in Step)}",
            f"  {inspector.money()}",
            *(["", pause_table(self._pauses)] if self._pauses else []),
        ]
        return account.ok, "\n".join(report)

    def _enrol_sellers(self) -> None:
        for driver in self._drivers:
            driver.enrol_sellers()
        wait_until(
            lambda: all(
                len(driver.load_record.received_events) == len(driver.sellers) for driver in self._drivers
            ),
            what="the sellers are enrolled",
        )

    def _survive(self, description: str, inject: Callable[[Faults], None], *, is_routine: bool) -> None:
        """Inject a fault between a proposal and its approval, wait for recovery, and audit."""
        if is_routine:
            self._faults.wait_for_timers()
        began = time.time()
        earlier_outages = self._deployment.count_outages()
        shop = fresh("shop")
        _holdfast(self._ada, "shop", "create", *PLAIN, shop, "--protection-days", "5", "--why", description)
        proposal = _holdfast(self._ada, "shop", "close", shop, "--why", description)["proposal"]
        inject(self._faults)
        self._deployment.database.wait_until_healthy()
        self._faults.wait_for_service()
        ended = time.time()
        self._pauses[description] = self._steady.waits.longest(began, ended)
        outages = self._deployment.count_outages() - earlier_outages
        late = self._pauses[description][Step.RELEASE]
        waited = max(
            end - start - self._processors.saturated_seconds(start, end)
            for start, end in self._steady.waits.periods(Step.RELEASE, began, ended)
        )
        result = (
            f"outages recorded: {outages}; releases up to {late:.1f} s late,"
            f" and up to {waited:.1f} s while a processor had time to spare"
        )
        self._say(f"  {result}")
        if is_routine and (outages or waited > ROUTINE_SECONDS or late > SATURATED_SECONDS):
            self._problems.append(f"{description}: {result}")
        _holdfast(self._ben, "proposal", "approve", str(proposal))
        states = {row["shop"]: row["state"] for row in _holdfast(self._ben, "shop", "list")}
        assert states[shop] == "closing", f"proposal {proposal} was approved but not executed"
        # Among its checks: no data loss is on record, real or falsely detected.
        _holdfast(self._ben, "audit")

    def _account(self, inspector: Inspector, listeners: _Threads) -> Account:
        unfinished = {"the database or the broker does not answer": 1}

        def is_finished() -> bool:
            nonlocal unfinished
            with suppress(*inspector.interruptions):
                unfinished = inspector.still_to_do()
            return not unfinished

        with suppress(AssertionError):
            wait_until(
                is_finished,
                what="all work finishes",
                timeout_s=_PROTECTION_SECONDS + _SETTLE_SECONDS,
                poll_seconds=0.5,
            )
        self._problems += [f"unfinished: {count} {name}" for name, count in unfinished.items()]
        self._problems += [
            f"{name} has stalled with {count} expired messages" for name, count in self._find_stalls().items()
        ]
        # `topology verify` counts each queue's replicas.
        for command in (["audit"], ["topology", "verify"], ["doctor"]):
            try:
                _holdfast(self._ben, *command)
            except AssertionError as error:
                self._problems.append(str(error))
        for copy in self._deployment.copies:
            for process in copy:
                process.stop()
        listeners.stop()
        self._problems += [
            f"{driver.shop.id} received {driver.load_record.unsigned} unsigned messages"
            for driver in self._drivers
            if driver.load_record.unsigned
        ]
        sent = [event for driver in self._drivers for event in driver.load_record.sent_events.values()]
        return account_for(sent, inspector.find(self._problems))

    def _find_stalls(self) -> dict[str, int]:
        """Return the delay queues that keep expired messages, which the overdue scan would hide."""
        stalled = self._deployment.stalled_delay_queues()
        deadline = time.monotonic() + _SETTLE_SECONDS
        while stalled and time.monotonic() < deadline:
            # Each reading takes seconds. A healthy queue is seen empty at least once.
            stalled = {
                name: n for name, n in self._deployment.stalled_delay_queues().items() if name in stalled
            }
        return stalled


def _holdfast(terminal: Terminal, *arguments: str) -> Any:
    """Run a command that must succeed, and return its JSON. A failure lists only the failed checks."""
    exit_code, output = terminal.run([*arguments, "--json"])
    # Warnings on standard error may precede or follow the document.
    start = re.search(r"^[{\[]", output, flags=re.MULTILINE)
    document = json.JSONDecoder().raw_decode(output, start.start())[0] if start else None
    if exit_code != 0 and isinstance(document, dict) and "checks" in document:
        output = str([check for check in document["checks"] if not check["ok"]])
    assert exit_code == 0, f"`holdfast {' '.join(arguments)}` exited {exit_code}: {output[:1000]}"
    return document
