import pytest

from infra.rabbitmq import topology
from infra.rabbitmq.exchange_names import DELIVER_EXCHANGE
from schemas.inbound import INBOUND

WANTED = topology.topology(86_400)
QUEUES = {queue.name: queue.arguments for queue in WANTED.queues}


INBOUND_STREAM = topology.KEPT_FOR_A_DAY.queue.name


def test_all_queues_are_quorum_queues_except_the_two_streams() -> None:
    types = {name: arguments["x-queue-type"] for name, arguments in QUEUES.items()}
    assert {types.pop(topology.MARKS_STREAM), types.pop(INBOUND_STREAM)} == {"stream"}
    assert set(types.values()) == {"quorum"}


def test_inbound_stream_receives_every_event_type_except_queries() -> None:
    """Queries need no replay: a shop that lost an answer asks again."""
    kept = {
        (binding.source, binding.routing_key)
        for binding in WANTED.bindings
        if binding.destination == INBOUND_STREAM
    }
    taken = {
        binding.routing_key
        for binding in WANTED.bindings
        if binding.source == topology.ROUTING_EXCHANGE and binding.destination != INBOUND_STREAM
    }
    assert taken == set(INBOUND)
    assert kept == {
        *(
            (topology.INBOUND_EXCHANGE, event_type)
            for event_type in taken.difference(topology.WORK_QUEUES[topology.QUERY_QUESTION])
        ),
        # The marker by which a reader finds the stream's end.
        (topology.ROUTING_EXCHANGE, topology.FENCE_KEY),
    }


def test_disabled_inbound_stream_is_neither_declared_nor_bound() -> None:
    off = topology.topology(86_400, None)
    assert {queue.name for queue in off.queues} == QUEUES.keys() - {INBOUND_STREAM}
    assert all(binding.destination != INBOUND_STREAM for binding in off.bindings)


def test_inbound_stream_name_depends_on_its_retention_limits() -> None:
    bounds = [(86_400, 4 << 30), (3_600, 4 << 30), (86_400, 16 << 20)]
    assert len({topology.KeptInbound(age, size).queue.name for age, size in bounds}) == 3


@pytest.mark.parametrize("name", sorted(topology.WORK_QUEUES))
def test_work_queue_dead_letters_at_least_once(name: str) -> None:
    arguments = QUEUES[name]
    assert arguments["x-dead-letter-strategy"] == "at-least-once"
    assert arguments["x-overflow"] == "reject-publish", "without it dead-lettering silently is at most once"
    assert arguments["x-dead-letter-exchange"] == ""
    assert arguments["x-dead-letter-routing-key"] in QUEUES
    assert arguments["x-delivery-limit"] == topology.WORK_QUEUE_DELIVERY_LIMIT


def test_dead_letter_quarantine_and_orphan_queues_have_no_ttl_or_delivery_limit() -> None:
    for name, arguments in QUEUES.items():
        if name.endswith(".XQ") or name in {"quarantine", "orphans"}:
            assert "x-message-ttl" not in arguments
            assert arguments["x-delivery-limit"] == topology.NO_DELIVERY_LIMIT


def test_no_binding_names_an_object_that_is_not_declared() -> None:
    exchanges = {exchange.name for exchange in WANTED.exchanges}
    for binding in WANTED.bindings:
        assert binding.source in exchanges
        assert binding.destination in (exchanges if binding.to_exchange else QUEUES)


def test_every_dead_letter_exchange_routes_unroutable_messages_to_the_orphans_exchange() -> None:
    """An unroutable dead-lettered message stays in its queue, and 100 such messages block that queue."""
    exchanges = {exchange.name: exchange for exchange in WANTED.exchanges}
    for arguments in QUEUES.values():
        target = arguments.get("x-dead-letter-exchange")
        if target:
            assert exchanges[str(target)].arguments["alternate-exchange"] == topology.ORPHANS_EXCHANGE


@pytest.mark.parametrize("name", [topology.INBOUND_EXCHANGE, topology.ROUTING_EXCHANGE])
def test_an_inbound_message_that_matches_nothing_goes_to_quarantine(name: str) -> None:
    exchange = next(exchange for exchange in WANTED.exchanges if exchange.name == name)
    assert exchange.arguments == {"alternate-exchange": topology.UNROUTED_EXCHANGE}
    assert topology.Binding(topology.UNROUTED_EXCHANGE, topology.QUARANTINE_QUEUE, "") in WANTED.bindings


def test_only_the_last_delay_exchange_is_bound_to_the_delivery_exchange() -> None:
    """The attempt header is trusted on messages from this exchange, so no external message may reach it."""
    sources = {binding.source for binding in WANTED.bindings if binding.destination == DELIVER_EXCHANGE}
    assert sources == {"holdfast.delay.rung.0"}


@pytest.mark.parametrize("shop_id", ["", "a.b", "a#", "*", "A", "x" * 65, "shop\n"])
def test_a_shop_id_that_could_widen_its_binding_is_refused(shop_id: str) -> None:
    with pytest.raises(ValueError, match="shop id"):
        topology.shop_queue(shop_id)


def test_a_shops_queue_is_bounded_and_refuses_rather_than_drops() -> None:
    queue, binding = topology.shop_queue("acme")
    assert queue.name == "events.acme"
    assert queue.arguments["x-overflow"] == "reject-publish"
    assert queue.arguments["x-max-length"] == topology.SHOP_QUEUE_MAX_LENGTH
    assert binding == topology.Binding(topology.EVENTS_EXCHANGE, "events.acme", "acme.#")
