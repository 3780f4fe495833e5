"""Broker versions and settings that would stop escrow releases, or let one overtake a dispute."""

from types import SimpleNamespace

import pytest

from infra.rabbitmq.declaring import _version_findings
from infra.rabbitmq.drift import findings_of
from infra.rabbitmq.leases import DEFAULT_REQUEUE_SECONDS, requeue_seconds_of
from infra.rabbitmq.management import Holdings
from infra.rabbitmq.topology import Drift, topology
from infra.settings import Settings


def reported(definition=None, *, ticktime=None, requeue_seconds=DEFAULT_REQUEUE_SECONDS):
    policy = {"name": "p", "pattern": r"^escrow\.dispute$", "apply-to": "queues", "priority": 0}
    nodes = [{"net_ticktime": ticktime} if ticktime else {}] * 3
    held = Holdings(
        exchanges=[],
        queues=[],
        bindings=[],
        policies=[policy | {"definition": definition or {}}],
        operator_policies=[],
        feature_flags=[],
        nodes=nodes,
    )
    found = findings_of(held, topology(1), (), requeue_seconds)
    return [finding.name for finding in found if finding.drift in {Drift.POLICY, Drift.REQUEUE_TOO_SLOW}]


@pytest.mark.parametrize(
    ("version", "is_refused"),
    [
        ("4.2.6", True),
        ("4.3.0", True),
        ("4.3.0-rc.1", True),
        ("4.2.5", False),
        ("4.2.60", False),
        ("4.3.1", False),
    ],
)
def test_rabbitmq_4_2_6_and_4_3_0_are_refused(version, is_refused):
    connection = SimpleNamespace(server_properties={"version": version})
    expected = [Drift.BROKER_REFUSED] if is_refused else []
    assert [finding.drift for finding in _version_findings(connection)] == expected


def test_broker_policy_with_delayed_retries_is_reported_unless_they_are_disabled():
    assert reported({"delayed-retry-type": "returned", "delayed-retry-min": 1000}) == ["escrow.dispute"]
    assert reported({"delayed-retry-type": "disabled", "delayed-retry-min": 1000}) == []


@pytest.mark.parametrize(("requeue_seconds", "longest_ms"), [(140, 60_000), (25, 1_250)])
def test_consumer_disconnected_timeout_too_long_for_the_consumer_lease_is_reported(
    requeue_seconds, longest_ms
):
    key = "consumer-disconnected-timeout"
    assert reported({key: longest_ms}, requeue_seconds=requeue_seconds) == []
    assert reported({key: longest_ms + 1}, requeue_seconds=requeue_seconds) == ["escrow.dispute"]


def test_net_ticktime_too_long_for_the_consumer_lease_is_reported():
    assert reported(ticktime=15, requeue_seconds=25) == []
    assert reported(ticktime=60, requeue_seconds=25) == ["net_ticktime"]


def test_default_requeue_seconds_cover_the_brokers_default_timeouts():
    needed = requeue_seconds_of(net_ticktime=60, disconnected_timeout_ms=60_000)
    assert Settings.model_fields["broker_requeue_seconds"].default == DEFAULT_REQUEUE_SECONDS == needed
