"""Topology verification reports every way in which a real broker can differ."""

import re
from collections.abc import Callable, Iterator
from dataclasses import replace
from pathlib import Path
from typing import Any
from urllib.parse import quote, urlsplit

import httpx
import pika
import pika.exceptions
import pytest

from holdfast.sandbox.rabbitmq import PrivateRabbitMQ
from infra.rabbitmq import declaring, topology
from infra.rabbitmq.drift import findings_of
from infra.rabbitmq.management import ManagementApi, ManagementUnavailable
from infra.rabbitmq.topology import Drift
from infra.rabbitmq.verification import TopologyReport, verify_broker
from tests.integration.infra.rabbitmq.rabbitmq_support import DAY_SECONDS, amqp, broker_version

pytestmark = pytest.mark.release

QUORUM = {"x-queue-type": "quorum"}


@pytest.fixture(scope="module")
def node(test_servers: Any) -> PrivateRabbitMQ:
    """The test run's own broker: an external one may lack the management plugin."""
    assert test_servers.rabbitmq is not None, "run these without HOLDFAST_BROKER_URL"
    node: PrivateRabbitMQ = test_servers.rabbitmq
    return node


@pytest.fixture(scope="module")
def management_url(node: PrivateRabbitMQ) -> str:
    assert node.management_url is not None
    return node.management_url


@pytest.fixture(scope="module")
def verified_url(make_vhost: Callable[[], str]) -> str:
    url = make_vhost()
    declaring.apply(url, DAY_SECONDS)
    declaring.declare_shop_queue(url, "acme")
    return url


@pytest.fixture
def verify_vhost(verified_url: str, management_url: str) -> Iterator[Callable[[], TopologyReport]]:
    """Return a function that verifies a correct vhost. The vhost is repaired after the test."""

    def run_verification() -> TopologyReport:
        return verify_broker(verified_url, management_url, DAY_SECONDS)

    yield run_verification
    declaring.apply(verified_url, DAY_SECONDS)
    declaring.declare_shop_queue(verified_url, "acme")
    assert run_verification() == TopologyReport((), ())


def found(verdict: TopologyReport, drift: Drift) -> list[str]:
    assert {finding.drift for finding in verdict.findings} <= {drift}, verdict
    assert not verdict.not_checked
    return [finding.name for finding in verdict.findings]


def test_correct_topology_has_no_findings(verify_vhost: Callable[[], TopologyReport]) -> None:
    assert verify_vhost() == TopologyReport((), ())


def test_a_missing_binding_of_each_kind_is_found(
    verify_vhost: Callable[[], TopologyReport], verified_url: str
) -> None:
    with amqp(verified_url) as channel:
        channel.queue_unbind("payment.intake", "holdfast.routing", "order.paid")
        channel.queue_unbind("delay.rung.1000", "holdfast.delay.rung.0", "*.*.*.*.*.*.*.*.*.*.*.*.*.1.#")
        channel.queue_unbind("events.acme", "holdfast.events", "acme.#")
        channel.exchange_unbind("holdfast.deliver", "holdfast.delay.rung.0", topology_key(0))
    missing = found(verify_vhost(), Drift.MISSING_BINDING)
    assert "holdfast.routing -order.paid-> payment.intake" in missing
    assert "holdfast.events -acme.#-> events.acme" in missing
    assert f"holdfast.delay.rung.0 -{topology_key(0)}-> holdfast.deliver" in missing
    assert any(name.endswith("-> delay.rung.1000") for name in missing)


def topology_key(rung: int) -> str:
    wanted = topology.topology(DAY_SECONDS)
    return next(
        binding.routing_key
        for binding in wanted.bindings
        if binding.source == f"holdfast.delay.rung.{rung}" and binding.to_exchange
    )


TO_QUEUES = [binding for binding in topology.topology(DAY_SECONDS).bindings if not binding.to_exchange]


@pytest.mark.parametrize("every", TO_QUEUES[:3], ids=str)
def test_single_missing_binding_is_the_only_finding(
    verify_vhost: Callable[[], TopologyReport], verified_url: str, every: topology.Binding
) -> None:
    with amqp(verified_url) as channel:
        channel.queue_unbind(every.destination, every.source, every.routing_key)
    assert found(verify_vhost(), Drift.MISSING_BINDING) == [
        f"{every.source} -{every.routing_key}-> {every.destination}"
    ]


def test_binding_to_another_shops_events_is_reported(
    verify_vhost: Callable[[], TopologyReport], verified_url: str
) -> None:
    with amqp(verified_url) as channel:
        channel.queue_bind("events.acme", "holdfast.events", "other.#")
    try:
        assert found(verify_vhost(), Drift.FOREIGN_BINDING) == ["holdfast.events -other.#-> events.acme"]
    finally:
        with amqp(verified_url) as channel:
            channel.queue_unbind("events.acme", "holdfast.events", "other.#")


def test_foreign_binding_into_a_work_queue_is_reported(
    verify_vhost: Callable[[], TopologyReport], verified_url: str
) -> None:
    with amqp(verified_url) as channel:
        channel.queue_bind("escrow.release", "amq.topic", "#")
    try:
        assert found(verify_vhost(), Drift.FOREIGN_BINDING) == ["amq.topic -#-> escrow.release"]
    finally:
        with amqp(verified_url) as channel:
            channel.queue_unbind("escrow.release", "amq.topic", "#")


def test_foreign_queue_and_its_binding_are_reported(
    verify_vhost: Callable[[], TopologyReport], verified_url: str
) -> None:
    with amqp(verified_url) as channel:
        channel.queue_declare("eavesdropper", durable=True, arguments=QUORUM)
        channel.queue_bind("eavesdropper", "holdfast.inbound", "#")
    try:
        findings = {(finding.drift, finding.name) for finding in verify_vhost().findings}
        assert findings == {
            (Drift.FOREIGN_QUEUE, "eavesdropper"),
            (Drift.FOREIGN_BINDING, "holdfast.inbound -#-> eavesdropper"),
        }
    finally:
        with amqp(verified_url) as channel:
            channel.queue_delete("eavesdropper")


def test_a_foreign_exchange_is_found(verify_vhost: Callable[[], TopologyReport], verified_url: str) -> None:
    with amqp(verified_url) as channel:
        channel.exchange_declare("holdfast.inbound.copy", exchange_type="topic", durable=True)
    try:
        assert found(verify_vhost(), Drift.FOREIGN_EXCHANGE) == ["holdfast.inbound.copy"]
    finally:
        with amqp(verified_url) as channel:
            channel.exchange_delete("holdfast.inbound.copy")


def test_delay_queues_of_an_earlier_day_length_are_reported_as_removable(
    make_vhost: Callable[[], str], management_url: str
) -> None:
    url = make_vhost()
    declaring.apply(url, 7)
    declaring.apply(url, 86_400)
    assert declaring.verify(url, 86_400) == [], "nothing of ours met an old lane's arguments"
    verdict = verify_broker(url, management_url, 86_400)
    details = {finding.name: finding.detail for finding in verdict.findings if "delay." in finding.name}
    lanes = [f"delay.{days * 7000}" for days in range(3, 8)]
    assert all("once it is empty" in details[lane] for lane in lanes)


def test_a_missing_queue_and_exchange_are_found(
    verify_vhost: Callable[[], TopologyReport], verified_url: str
) -> None:
    with amqp(verified_url) as channel:
        channel.queue_delete("escrow.hold.XQ")
        channel.exchange_delete("holdfast.unrouted")
    drifts = {(finding.drift, finding.name) for finding in verify_vhost().findings}
    assert drifts == {
        (Drift.MISSING_QUEUE, "escrow.hold.XQ"),
        (Drift.MISSING_EXCHANGE, "holdfast.unrouted"),
        (Drift.MISSING_BINDING, "holdfast.dead_letters -escrow.hold.XQ-> escrow.hold.XQ"),
        (Drift.MISSING_BINDING, "holdfast.deliver -escrow.hold.XQ-> escrow.hold.XQ"),
        (Drift.MISSING_BINDING, f"holdfast.deliver -{'*.' * 14}escrow.hold.XQ-> escrow.hold.XQ"),
        (Drift.MISSING_BINDING, "holdfast.unrouted --> quarantine"),
    }


def test_a_registered_shop_without_its_queue_is_found(verified_url: str, management_url: str) -> None:
    verdict = verify_broker(verified_url, management_url, DAY_SECONDS, shop_ids=["acme", "lost"])
    assert {(finding.drift, finding.name) for finding in verdict.findings} == {
        (Drift.MISSING_QUEUE, "events.lost"),
        (Drift.MISSING_BINDING, "holdfast.events -lost.#-> events.lost"),
    }


def test_a_shops_queue_with_other_arguments_is_found(
    verify_vhost: Callable[[], TopologyReport], verified_url: str
) -> None:
    with amqp(verified_url) as channel:
        channel.queue_delete("events.acme")
        channel.queue_declare("events.acme", durable=True, arguments=QUORUM)
        channel.queue_bind("events.acme", "holdfast.events", "acme.#")
    try:
        verdict = verify_vhost()
        assert found(verdict, Drift.DIFFERENT_QUEUE) == ["events.acme"]
        assert "x-overflow is missing, wanted reject-publish" in verdict.findings[0].detail
    finally:
        with amqp(verified_url) as channel:
            channel.queue_delete("events.acme")


@pytest.mark.parametrize(
    ("definition", "touched"),
    [
        ({"message-ttl": 60_000}, {"escrow.hold", "quarantine", "events.acme"}),
        ({"expires": 60_000}, {"escrow.hold", "delay.rung.1000"}),
        ({"max-length": 10}, {"escrow.hold"}),
    ],
    ids=min,
)
def test_policy_that_could_lose_messages_is_reported_on_each_queue(
    verify_vhost: Callable[[], TopologyReport],
    verified_url: str,
    management_url: str,
    definition: dict[str, int],
    touched: set[str],
) -> None:
    vhost = quote(urlsplit(verified_url).path[1:], safe="")
    parts = urlsplit(management_url)
    assert parts.username
    assert parts.password
    policy = f"http://{parts.hostname}:{parts.port}/api/policies/{vhost}/tidy"
    with httpx.Client(auth=(parts.username, parts.password)) as client:
        body = {
            "pattern": "^(" + "|".join(map(re.escape, touched)) + ")$",
            "definition": definition,
            "apply-to": "queues",
        }
        # Applied only to what is not there: the finding is about what it says, and nothing gets harmed.
        client.put(policy, json=body).raise_for_status()
        try:
            assert set(found(verify_vhost(), Drift.POLICY)) == touched
        finally:
            client.delete(policy).raise_for_status()


def test_a_broker_that_is_too_old_is_found(
    verify_vhost: Callable[[], TopologyReport], monkeypatch: pytest.MonkeyPatch
) -> None:
    with monkeypatch.context() as patched:
        patched.setattr(declaring, "OLDEST_RABBITMQ", (99, 0))
        verdict = verify_vhost()
    assert found(verdict, Drift.BROKER_TOO_OLD) == ["rabbitmq"]
    assert "the oldest supported version is 99.0" in verdict.findings[0].detail


STREAMS = {
    queue.name
    for queue in topology.topology(DAY_SECONDS).queues
    if queue.arguments["x-queue-type"] == "stream"
}


class NodeWithoutStreams(PrivateRabbitMQ):
    """Like an upgraded cluster whose feature flags were never enabled."""

    def _environment(self, ports: dict[str, int]) -> dict[str, str]:
        return {**super()._environment(ports), "RABBITMQ_FEATURE_FLAGS": "quorum_queue"}


def test_disabled_feature_flag_is_reported_with_and_without_the_management_api(tmp_path: Path) -> None:
    """
    From RabbitMQ 3.12 on, the `stream_queue` flag cannot be disabled, so the test expects no
    findings on those versions.
    """
    node = NodeWithoutStreams(tmp_path)
    node.start()
    try:
        node.wait_until_ready()
        if broker_version(node.url()) >= (3, 12):
            declaring.apply(node.url(), DAY_SECONDS)
            assert verify_broker(node.url(), node.management_url, DAY_SECONDS) == TopologyReport((), ())
            return
        # This node refuses every stream, so none is declared here, not even as a probe.
        declaring.apply(node.url(), DAY_SECONDS, streams=False)
        assert verify_broker(node.url(), None, DAY_SECONDS, streams=False).ok
        with pytest.raises(pika.exceptions.ConnectionClosedByBroker, match="feature flag is disabled"):
            declaring.apply(node.url(), DAY_SECONDS)
        for management_url in (None, node.management_url):
            verdict = verify_broker(node.url(), management_url, DAY_SECONDS)
            found_of = {(finding.drift, finding.name) for finding in verdict.findings}
            assert (Drift.FEATURE_FLAG_OFF, "stream_queue") in found_of
            missing = {name for drift, name in found_of if drift is Drift.MISSING_QUEUE}
            assert missing == STREAMS, "everything else is declared"
    finally:
        node.stop()


def test_skipped_checks_are_listed_without_the_management_api(verified_url: str) -> None:
    verdict = verify_broker(verified_url, None, DAY_SECONDS)
    assert verdict.findings == ()
    (note,) = verdict.not_checked
    assert "bindings" in note
    assert "HOLDFAST_BROKER_MANAGEMENT_URL" in note


def test_user_with_fewer_read_rights_sees_what_was_not_checked(
    node: PrivateRabbitMQ, verified_url: str, management_url: str
) -> None:
    vhost = urlsplit(verified_url).path[1:]
    node._evaluate(
        'rabbit_auth_backend_internal:add_user(<<"looker">>, <<"secret">>, <<"t">>),'
        'rabbit_auth_backend_internal:set_tags(<<"looker">>, [management], <<"t">>),'
        f'rabbit_auth_backend_internal:set_permissions(<<"looker">>, <<"{vhost}">>, <<"^$">>, <<"^$">>,'
        ' <<".*">>, <<"t">>), ok.'
    )
    parts = urlsplit(management_url)
    looker = f"http://looker:secret@{parts.hostname}:{parts.port}"
    verdict = verify_broker(verified_url, looker, DAY_SECONDS)
    assert verdict.findings == ()
    beginnings = ["rights of the broker's users"]
    if broker_version(verified_url) < (4, 0):
        # 4.0 shows them to every user of the management API.
        beginnings.insert(0, "feature flags, but for a probe")
    replicas, *others = verdict.not_checked
    assert replicas.startswith("replicas")
    for beginning, note in zip(beginnings, others, strict=True):
        assert note.startswith(beginning)
        assert "`administrator`" in note


@pytest.mark.parametrize(
    ("change", "complaint"),
    [
        ({"password": "wr%40ng"}, "refuses the user"),
        ({"port": 1}, "can't be reached"),
        ({"path": "/elsewhere"}, "does not answer as a management API"),
    ],
    ids=["password", "port", "path"],
)
def test_wrong_management_url_gives_one_error_without_the_password(
    verified_url: str, management_url: str, change: dict[str, Any], complaint: str
) -> None:
    parts = urlsplit(management_url)
    user = parts.username
    password = change.get("password", parts.password)
    url = (
        f"http://{user}:{password}@{parts.hostname}:{change.get('port', parts.port)}{change.get('path', '')}"
    )
    with pytest.raises(ManagementUnavailable, match=complaint) as refused:
        verify_broker(verified_url, url, DAY_SECONDS)
    assert "HOLDFAST_BROKER_MANAGEMENT_URL" in str(refused.value)
    assert str(password) not in str(refused.value)


@pytest.mark.parametrize(
    ("limit", "problem"), [(16 << 20, "accepts messages above"), (500_000, "above 500000")]
)
def test_too_large_or_small_max_message_size_is_reported(
    verify_vhost: Callable[[], TopologyReport], node: PrivateRabbitMQ, limit: int, problem: str
) -> None:
    def set_limit(size: int) -> None:
        # Brokers before 4.0 read the application's environment, later ones a persistent term.
        node._evaluate(
            f"application:set_env(rabbit, max_message_size, {size}),"
            f" persistent_term:put(max_message_size, {size})."
        )

    set_limit(limit)
    try:
        [finding] = verify_vhost().findings
    finally:
        set_limit(topology.MAX_MESSAGE_BYTES)
    assert finding.drift is Drift.MAX_MESSAGE_SIZE
    assert problem in finding.detail


def test_queues_declared_before_other_nodes_joined_have_too_few_replicas(
    verified_url: str, management_url: str
) -> None:
    with ManagementApi(management_url, verified_url) as api:
        held = api.read()
    assert len(held.nodes) == 1
    grown = replace(held, nodes=[*held.nodes] * 5)
    findings = {finding.name: finding for finding in findings_of(grown, topology.topology(DAY_SECONDS))}
    assert {finding.drift for finding in findings.values()} == {Drift.TOO_FEW_REPLICAS}
    assert {"payment.intake", "events.acme", "delay.rung.1000"} <= findings.keys()
    assert findings["events.acme"].detail.startswith("1 of 3 replicas: run `rabbitmq-queues grow")
