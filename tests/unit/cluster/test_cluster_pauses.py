"""`make test-cluster` sees a pause, and does not take a stalled system for a recovered one."""

from tests.cluster.pauses import Step, Waits, pause_table
from tests.cluster.processors import Processors, Sample


def served_at(waits, moment):
    for step in Step:
        waits.start(step, f"at {moment}", moment)
        waits.end(step, f"at {moment}", moment + 0.5)


def test_cluster_counts_as_recovered_only_once_every_operation_type_succeeds_again():
    waits = Waits()
    served_at(waits, 5)
    assert waits.behind(10) == set(Step)
    waits.start(Step.ORDER, "o-1", 11)
    waits.end(Step.ORDER, "o-1", 12)
    waits.start(Step.PAYOUT, "w-1", 11)
    assert waits.behind(10) == {Step.RELEASE, Step.PAYOUT, Step.QUERY}
    served_at(waits, 13)
    assert waits.behind(10) == set()


def test_operation_type_is_not_recovered_while_a_pre_fault_event_is_unanswered():
    waits = Waits()
    waits.start(Step.RELEASE, "h-1", 9)
    served_at(waits, 13)
    assert waits.behind(10) == {Step.RELEASE}


def test_wait_is_attributed_entirely_to_the_period_in_which_it_ends():
    waits = Waits()
    waits.end(Step.RELEASE, "h-1", 30)
    waits.start(Step.RELEASE, "h-1", 8)
    waits.end(Step.RELEASE, "h-1", 45)  # a repeated event
    served_at(waits, 5)
    served_at(waits, 35)
    pauses = {"no fault": waits.longest(0, 10), "failover": waits.longest(10, 40)}
    assert pauses["no fault"] == dict.fromkeys(Step, 0.5)
    assert pauses["failover"] == dict.fromkeys(Step, 0.5) | {Step.RELEASE: 22}
    assert pause_table(pauses).endswith("longest pause: 22.0 s (failover)")


def test_saturated_seconds_count_only_sampled_time_without_an_idle_processor():
    processors = Processors()
    idle_seconds = {10: 0, 11: 1.5, 12: 1.5, 13: 1.55, 14: 2.0, 15: 2.0}
    processors.samples = [Sample(at, idle) for at, idle in idle_seconds.items()]
    assert processors.saturated_seconds(10, 15) == 3
    assert processors.saturated_seconds(11.5, 14) == 1.5
    assert processors.saturated_seconds(15, 30) == 0, "time that nobody sampled excuses nothing"
