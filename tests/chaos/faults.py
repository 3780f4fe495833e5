"""The injected faults, in an order set by the seed; each is repaired before the next begins."""

import itertools
import random
import signal
import threading
import time
from collections.abc import Callable, Sequence
from datetime import UTC, datetime, timedelta

import httpx

from tests.chaos.cables import Cable
from tests.chaos.load import ShopDriver
from tests.chaos.replay_recovery import BACKLOG_SECONDS, ReplayRecovery
from tests.chaos.world import World
from tests.workflow_support import broker_nodes
from tests.workflow_support.postgres_pair import eventually

# For a bank that has just been killed to come back, on a busy machine.
_BANK_SECONDS = 120
_COMMIT_SECONDS = 30.0
_HOLDS_SECONDS = 180.0
_MERCY = 5
# A data loss that begins this soon after a restart of the broker must be reported with a gap.
_STILL_SUSPECT = timedelta(seconds=20)

PrintLine = Callable[[str], None]


class Faults:
    """The faults of one run. Workers are killed in between and beside them, by a thread of their own."""

    def __init__(
        self,
        world: World,
        drivers: Sequence[ShopDriver],
        draw: random.Random,
        note: PrintLine,
        print_line: PrintLine,
    ) -> None:
        self._drivers = {driver.shop.id: driver for driver in drivers}
        self._world = world
        self._draw = draw
        # Seeded here: in the thread that kills, it would race with the drawing of the faults.
        self._kill_draw = random.Random(draw.random())
        self._note = note
        self._print_line = print_line
        self._restarted_at: datetime | None = None
        self.all: dict[str, Callable[[], None]] = {
            "PostgreSQL killed with -9": self._kill_database,
            "PostgreSQL read-only": self._refuse_writes,
            "PostgreSQL frozen": self._freeze_database,
            "PostgreSQL killed, its synchronous standby promoted": self._fail_over,
            "PostgreSQL killed, a standby that lagged promoted": self._fail_over_lagging,
            "a broker node killed with -9": self._kill_node,
            "a broker node stopped": self._stop_node,
            "a broker node partitioned away": self._partition_node,
            "all broker nodes killed with -9": self._kill_broker,
            "connections cut right after COMMIT": self._cut_commits,
            "connections cut in mid-frame": self._cut_frames,
            "all connections cut": self._cut_everything,
            "database unreachable": self._unplug_database,
            "broker unreachable": self._unplug_broker,
            "the bank times out after accepting": self._silence_bank,
            "the bank killed with -9": self._kill_bank,
            "all workers down across release_at": self._stop_across_release,
        }

    def inflict(self, stopping: threading.Event, *, only: Sequence[str] = ()) -> None:
        """Inject every fault once in a random order, then further rounds until `stopping` is set."""
        names = sorted(only or self.all)
        for round_number in itertools.count():
            for name in self._draw.sample(names, len(names)):
                if round_number > 0 and stopping.is_set():
                    return
                self._note(name)
                self.all[name]()
                self._pause(0.5, 1.5)

    def kill_workers(self, stopping: threading.Event, *, every_seconds: float) -> None:
        """Keep killing randomly chosen workers."""
        while not stopping.wait(self._pause_between_kills(every_seconds)):
            # One at work rather than one that is only starting; on a slow machine that is what most do.
            name = self._kill_draw.choice(self._world.workers_at_work or self._world.workers)
            self._print_line(f"{name} killed with -9")
            self._world.kill(name)

    def _pause_between_kills(self, seconds: float) -> float:
        # A replay waits for its password checks, so workers must live long enough to finish some.
        mercy = _MERCY if self._world.data_loss_possible.is_set() else 1
        return self._kill_draw.uniform(0.5, 1.5) * seconds * mercy

    def _pause(self, shortest: float, longest: float) -> None:
        time.sleep(self._draw.uniform(shortest, longest))

    def _kill_database(self) -> None:
        self._world.kill_database()
        self._pause(0.2, 2)
        self._world.start_database()

    def _refuse_writes(self) -> None:
        database = self._world.postgres
        database.run("ALTER SYSTEM SET default_transaction_read_only = on", "SELECT pg_reload_conf()")
        self._pause(2, 6)
        database.run("ALTER SYSTEM RESET default_transaction_read_only", "SELECT pg_reload_conf()")

    def _freeze_database(self) -> None:
        database = self._world.postgres
        database.signal_all(signal.SIGSTOP)
        self._pause(2, 12)
        database.signal_all(signal.SIGCONT)

    def _fail_over(self) -> None:
        self._world.pair.make_synchronous()
        self._pause(1, 2)
        self._world.fail_over()
        self._world.pair.rebuild_standby()

    def _fail_over_lagging(self) -> None:
        world = self._world
        world.data_loss_possible.set()
        try:
            # Whoever is just about to contradict itself has done so.
            self._pause(1, 2)
            world.cut_off_standby()
            self._pause(3, 6)
            self._print_line("waiting until a relay writes checkpoints that the standby lacks")
            world.wait_for_unreplicated_checkpoints()
            world.fail_over_lagging()
            self._print_line(ReplayRecovery(world.system, self._print_line).recover(then=self._resend))
            self._print_line("waiting until the standby is rebuilt")
            world.pair.rebuild_standby()
        finally:
            world.data_loss_possible.clear()

    def _resend(self, gap: tuple[datetime, datetime] | None) -> None:
        """Have senders resend the withdrawals that a replay withheld, and all that it may have missed."""
        world = self._world
        world.find_unprocessed()
        cut_off_at, _ = world.loss_windows[-1]
        if self._restarted_at is not None and cut_off_at < self._restarted_at + _STILL_SUSPECT:
            assert gap is not None, "the broker has just restarted, but no gap is reported"
            assert gap[0] < self._restarted_at < gap[1], f"the restart is not within the gap {gap}"
        if gap is None:
            return
        self._print_line(f"senders republish a possible gap of {(gap[1] - gap[0]).total_seconds():.0f} s")
        self._ask_bank("POST", "/statement/again")
        for driver in self._drivers.values():
            driver.to_republish.append(gap)
        eventually(
            lambda: not any(driver.to_republish for driver in self._drivers.values()),
            "the shops have republished",
            timeout_s=BACKLOG_SECONDS,
            poll_seconds=0.5,
        )

    def _kill_node(self) -> None:
        node = self._draw.choice(self._world.cluster.nodes)
        self._world.kills["RabbitMQ node"] += 1
        node.kill()
        self._pause(0.5, 2)
        node.start()
        node.wait_until_ready()

    def _stop_node(self) -> None:
        node = self._draw.choice(self._world.cluster.nodes)
        node.stop()
        self._pause(0.5, 2)
        node.start()
        node.wait_until_ready()

    def _partition_node(self) -> None:
        node = self._draw.choice(self._world.cluster.nodes)
        broker_nodes.partition(node)
        self._pause(3, 6)
        broker_nodes.heal(node)
        node.wait_until_ready()

    def _kill_broker(self) -> None:
        self._world.kills["RabbitMQ node"] += len(self._world.cluster.nodes)
        self._world.cluster.kill()
        self._pause(0.5, 1)
        # Shops publish from the first moment, which RabbitMQ confirms before its streams are back.
        self._world.cluster.start()
        self._restarted_at = datetime.now(UTC)

    def _cut_commits(self) -> None:
        cable = self._world.database_cable
        before = cable.commits_cut
        cable.cut_at_commits(self._draw.randint(3, 8))
        # Everybody may still be recovering from the fault before, and commit nothing for a while.
        deadline = time.monotonic() + _COMMIT_SECONDS
        while cable.commits_cut == before and time.monotonic() < deadline:
            time.sleep(0.05)
        self._pause(1.5, 3)

    def _cut_frames(self) -> None:
        for cable in self._draw.sample(self._cables, len(self._cables)):
            cable.cut_in_mid_frame(self._draw.randint(3, 8))
            self._pause(0.3, 1)

    def _cut_everything(self) -> None:
        for cable in self._cables:
            cable.cut()

    def _unplug_database(self) -> None:
        self._world.database_cable.unplug()
        self._pause(1, 4)
        self._world.database_cable.plug()

    def _unplug_broker(self) -> None:
        self._world.broker_cable.unplug()
        self._pause(1, 4)
        self._world.broker_cable.plug()

    def _silence_bank(self) -> None:
        self._bank_behaves("time_out_after_accepting")
        self._pause(2, 4)
        self._bank_behaves("settle")

    def _kill_bank(self) -> None:
        self._world.kill("bank")

    def _stop_across_release(self) -> None:
        """Buyers dispute held orders while no worker runs; those confirmed in time must be accepted."""
        deadline = time.monotonic() + _HOLDS_SECONDS
        # The workers may still be recovering, and the holds found may be due before all workers are killed.
        while not (self._world.find_holds_due_soon() and self._dispute_without_workers()):
            assert time.monotonic() < deadline, "no order was held, so none could be disputed"
            time.sleep(0.5)

    def _dispute_without_workers(self) -> int:
        with self._world.workers_down():
            holds = self._world.find_holds_due_soon()
            for shop_id, order_id, release_at in holds:
                self._drivers[shop_id].to_dispute.append((order_id, release_at))
            self._print_line(f"{len(holds)} held orders are disputed")
            waits = [(release_at - datetime.now(UTC)).total_seconds() for _, _, release_at in holds]
            time.sleep(max([0, *waits]) + 1)
        return len(holds)

    def _bank_behaves(self, behaviour: str) -> None:
        self._ask_bank("PUT", "/behaviour", {"behaviour": behaviour, "delay_seconds": 0.5})

    def _ask_bank(self, method: str, path: str, body: object = None) -> None:
        # It may be on its way back up.
        deadline = time.monotonic() + _BANK_SECONDS
        while True:
            try:
                url = f"{self._world.system.bank_url}{path}"
                httpx.request(method, url, json=body, timeout=5).raise_for_status()
            except httpx.HTTPError:
                if time.monotonic() > deadline:
                    raise
                time.sleep(0.2)
            else:
                return

    @property
    def _cables(self) -> Sequence[Cable]:
        world = self._world
        return [world.broker_cable, world.database_cable, world.outside_cable]
