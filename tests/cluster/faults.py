"""The faults. Where Holdfast can work without a killed server, it must do so before the server returns."""

import math
import time
from collections.abc import Callable
from functools import partial

from infra.rabbitmq.leases import USABLE_SECONDS, lease_seconds
from infra.rabbitmq.session import LEADER_SECONDS
from tests.cluster.deployment import COPIES, DAY_SECONDS, Deployment, stop_cleanly
from tests.cluster.pauses import Step, Waits
from tests.workflow_support.broker_nodes import CLUSTER_REQUEUE_SECONDS
from tests.workflow_support.child_processes import TIMEOUT_SECONDS, wait_until

# Long enough for orders, a withdrawal and the relay's checkpoints to reach COMMIT.
_WITHOUT_REPLICATION_SECONDS = 3
# RabbitMQ's `dead_letter_worker_publisher_confirm_timeout`: a lost node can stall a delay queue this long.
_TIMER_STALL_SECONDS = 180
# Two rounds of the overdue scan, which releases the holds of a stalled delay queue.
_PUNCTUAL_SECONDS = 10
_LEASE_SECONDS = lease_seconds(CLUSTER_REQUEUE_SECONDS)


class Faults:
    def __init__(self, deployment: Deployment, waits: Waits) -> None:
        self._deployment = deployment
        self._database = deployment.database
        self._waits = waits
        # Missed bounds, which fail the run without ending it.
        self.problems: list[str] = []

    def wait_for_service(self, *, timeout_s: float = TIMEOUT_SECONDS) -> None:
        """Wait until the backlog is gone, all processes consume, and each step has succeeded once more."""
        self._wait_for_steps(timeout_s=timeout_s)
        self._deployment.wait_until_all_consume()

    def wait_for_timers(self) -> None:
        """Wait until releases are on time again, so that an earlier fault's delay counts for no later one."""

        def is_punctual() -> bool:
            now = time.time()
            longest = self._waits.longest(now - _PUNCTUAL_SECONDS, now)
            return longest.get(Step.RELEASE, math.inf) <= ROUTINE_SECONDS

        wait_until(
            is_punctual, what="releases are on time", timeout_s=_TIMER_STALL_SECONDS + 30, poll_seconds=0.5
        )

    def _wait_for_steps(self, *, timeout_s: float) -> None:
        """Allow a day more than `timeout_s`, for the wait after an outage."""
        now = time.time()
        wait_until(
            lambda: not self._waits.behind(now),
            what="the shop is served",
            log=lambda: f"still waiting: {', '.join(sorted(self._waits.behind(now)))}",
            timeout_s=timeout_s + DAY_SECONDS,
            poll_seconds=0.2,
        )

    def none(self) -> None:
        """Inject no fault, to measure the baseline."""

    def kill_leader(self) -> None:
        """Kill the leader with commits that no standby has; their effects must not have been seen."""
        leader = self._database.leader
        leader.stall_replication()
        time.sleep(_WITHOUT_REPLICATION_SECONDS)
        leader.kill()
        self.wait_for_service()
        leader.start()

    def switch_over(self) -> None:
        self._database.switch_over()

    def kill_synchronous_standby(self) -> None:
        [standby] = self._database.with_role("sync_standby")
        standby.kill()
        self.wait_for_service()
        standby.start()

    def kill_both_standbys(self) -> None:
        """The leader must confirm nothing while it has the only copy."""
        leader = self._database.leader
        # The synchronous one dies last. Otherwise Patroni may give its role to the other and keep that name.
        standbys = [*self._database.with_role("replica"), *self._database.with_role("sync_standby")]
        assert len(standbys) == 2, "both standbys must be running"
        for standby in standbys:
            standby.kill()
        killed_at = time.time()
        wait_until(
            lambda: "db" not in leader.run("SHOW synchronous_standby_names"),
            what="Patroni notices that it has no standby",
            poll_seconds=0.5,
        )
        time.sleep(_WITHOUT_REPLICATION_SECONDS)
        # Holds that fell due in the meantime count too.
        answered = self._waits.completed(started_after=killed_at)
        for standby in standbys:
            standby.start()
        assert not answered, f"the shop got {answered.total()} answers that no standby had"

    def kill_broker_node(self, index: int) -> None:
        """Releases and payouts must resume without the node, once its consumers' leases have expired."""
        node = self._deployment.broker.nodes[index]
        node.kill()
        self._wait_for_steps(timeout_s=_LEASE_SECONDS + 30)
        node.start()
        node.wait_until_ready()

    def partition_broker_node(self) -> None:
        """
        Like `kill_broker_node`, but the node stays up. A consumer that reconnects to it must take no new
        lease.
        """
        # Consumers have moved to this node while the others were down.
        with self._deployment.partitioned(self._deployment.broker.nodes[0]):
            cut_at = time.time()
            self._wait_for_steps(timeout_s=_LEASE_SECONDS + 90)
            # The wait after an outage could hide a second lease. Those in use expire later than `before`.
            ended_at = self._deployment.last_lease_end(before=time.time() + _LEASE_SECONDS - USABLE_SECONDS)
        # No consumer gives up on the leader, and reconnects, sooner than this.
        if ended_at - cut_at > _LEASE_SECONDS + LEADER_SECONDS:
            self.problems.append(f"a lease lasted until {ended_at - cut_at:.0f} s after the partition")

    def kill_workers(self) -> None:
        for process in self._deployment.copies.pop(0):
            process.kill()

    def replace_workers(self, *, starts_first: bool) -> None:
        self._deployment.replace_each(starts_first=starts_first)

    def scale_up(self) -> None:
        self._deployment.scale_up_to(COPIES + 1)

    def scale_down(self) -> None:
        """Leave only the newest process of each pool."""
        while len(self._deployment.copies) > 1:
            for process in self._deployment.copies.pop(0):
                stop_cleanly(process)


# In this order the processes that have lived through the servers' faults must then work alone.
FAULTS: dict[str, tuple[str, Callable[[Faults], None]]] = {
    "none": ("no fault", Faults.none),
    "replace": ("each process replaced in turn", partial(Faults.replace_workers, starts_first=True)),
    "restart": ("each process restarted in turn", partial(Faults.replace_workers, starts_first=False)),
    "leader": ("database leader killed", Faults.kill_leader),
    "switchover": ("switchover", Faults.switch_over),
    "standby": ("synchronous standby killed", Faults.kill_synchronous_standby),
    "standbys": ("both standbys killed and restarted", Faults.kill_both_standbys),
    "broker": ("broker node 1 killed", partial(Faults.kill_broker_node, index=0)),
    "broker-2": ("broker node 2 killed", partial(Faults.kill_broker_node, index=1)),
    "broker-3": ("broker node 3 killed", partial(Faults.kill_broker_node, index=2)),
    "partition": ("broker node partitioned", Faults.partition_broker_node),
    "workers": ("one process of each pool killed", Faults.kill_workers),
    "up": ("each pool scaled up to three", Faults.scale_up),
    "down": ("each pool scaled down to one", Faults.scale_down),
}
# These must record no outage, and no release may wait more than `ROUTINE_SECONDS` while a processor has time
# to spare. New processes share the servers' processors here, so the whole delay may be `SATURATED_SECONDS`.
ROUTINE = frozenset({"replace", "restart", "up", "down"})
ROUTINE_SECONDS = 5
SATURATED_SECONDS = 10
