import pika
import pytest
from pika.adapters.thread_safe_connection import Channel
from pika.exceptions import ConnectionClosedByBroker

from infra.rabbitmq import declaring, topology
from infra.rabbitmq.topology import Drift
from tests.integration.infra.rabbitmq.rabbitmq_support import DAY_SECONDS, amqp, read, send


def test_topology_applied_twice_passes_verification(fresh_url: str) -> None:
    declaring.apply(fresh_url, DAY_SECONDS)
    declaring.apply(fresh_url, DAY_SECONDS)
    assert declaring.verify(fresh_url, DAY_SECONDS) == []


@pytest.mark.parametrize("failures", [1, 1000])
def test_queue_declaration_without_a_leader_is_retried_a_limited_number_of_times(
    fresh_url, monkeypatch, failures
):
    queue_declare = Channel.queue_declare
    left = iter(range(1, failures + 1))

    def time_out_first(*arguments, **options):
        if next(left, None):
            raise ConnectionClosedByBroker(541, "INTERNAL_ERROR - Cannot declare: cluster_not_formed")
        return queue_declare(*arguments, **options)

    monkeypatch.setattr(Channel, "queue_declare", time_out_first)
    queue, _binding = topology.shop_queue("acme")
    wanted = topology.Topology(exchanges=(), queues=(queue,), bindings=())
    if failures > 1:
        with pytest.raises(ConnectionClosedByBroker):
            declaring.declare(fresh_url, wanted)
    else:
        declaring.declare(fresh_url, wanted)
        with amqp(fresh_url) as channel:
            assert channel.queue_declare(queue.name, passive=True).method.queue == queue.name


def test_verify_finds_everything_missing_and_creates_nothing(fresh_url: str) -> None:
    wanted = topology.topology(DAY_SECONDS)
    for _ in range(2):
        findings = declaring.verify(fresh_url, DAY_SECONDS)
        missing = {finding.name for finding in findings if finding.drift is Drift.MISSING_QUEUE}
        assert missing == {queue.name for queue in wanted.queues}
        missing = {finding.name for finding in findings if finding.drift is Drift.MISSING_EXCHANGE}
        assert missing == {exchange.name for exchange in wanted.exchanges}


def test_verify_finds_a_queue_with_other_arguments(fresh_url: str) -> None:
    with amqp(fresh_url) as channel:
        channel.queue_declare("escrow.hold", durable=True, arguments={"x-queue-type": "quorum"})
        channel.queue_declare("delay.rung.1000", durable=True)
    found = {
        finding.name
        for finding in declaring.verify(fresh_url, DAY_SECONDS)
        if finding.drift is Drift.DIFFERENT_QUEUE
    }
    assert found == {"escrow.hold", "delay.rung.1000"}


@pytest.mark.matrix(keep=2)
@pytest.mark.parametrize(
    "argument",
    ["x-delivery-limit", "x-dead-letter-routing-key", "x-dead-letter-strategy", "x-overflow"],
)
def test_verify_finds_each_missing_argument_of_a_work_queue(fresh_url: str, argument: str) -> None:
    arguments = dict(topology.work_queue_arguments("escrow.hold"))
    del arguments[argument]
    with amqp(fresh_url) as channel:
        channel.queue_declare("escrow.hold", durable=True, arguments=arguments)
    assert "escrow.hold" in {
        finding.name
        for finding in declaring.verify(fresh_url, DAY_SECONDS)
        if finding.drift is Drift.DIFFERENT_QUEUE
    }


def test_verify_finds_an_exchange_without_its_alternate(fresh_url: str) -> None:
    with amqp(fresh_url) as channel:
        channel.exchange_declare("holdfast.inbound", exchange_type="topic", durable=True)
    assert [
        finding.name
        for finding in declaring.verify(fresh_url, DAY_SECONDS)
        if finding.drift is Drift.DIFFERENT_EXCHANGE
    ] == ["holdfast.inbound"]


def test_topology_reapplied_with_another_protection_day_length_passes_verification(fresh_url: str) -> None:
    declaring.apply(fresh_url, 1)
    declaring.apply(fresh_url, 86_400)
    assert declaring.verify(fresh_url, 86_400) == []


def test_an_inbound_message_of_unknown_type_lands_in_quarantine(url: str) -> None:
    send(url, "holdfast.inbound", "order.unheard_of", b"{}")
    assert read(url, "quarantine").routing_key == "order.unheard_of"


def test_shop_queue_receives_only_its_own_events(url: str) -> None:
    assert declaring.declare_shop_queue(url, "acme") == "events.acme"
    declaring.declare_shop_queue(url, "acme-2")
    send(url, "holdfast.events", "acme.order.held", b"1")
    assert read(url, "events.acme").body == b"1"
    with amqp(url) as channel, pytest.raises(pika.exceptions.UnroutableError):
        channel.basic_publish("holdfast.events", "acm.order.held", b"2", mandatory=True)
