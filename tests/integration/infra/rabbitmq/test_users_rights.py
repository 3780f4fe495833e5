"""RabbitMQ permissions: each user logs in and is refused everything outside its role."""

from collections.abc import Callable, Iterator
from dataclasses import replace
from functools import partial
from typing import Any
from urllib.parse import urlsplit

import httpx
import pika
import pika.exceptions
import pytest

from holdfast.sandbox.demo.errors import DemoFailed
from holdfast.sandbox.demo.stage import _has_workers
from holdfast.sandbox.rabbitmq import PrivateRabbitMQ
from infra.rabbitmq import access
from infra.rabbitmq.access import BrokerUser
from infra.rabbitmq.connection import BrokerConnection
from infra.rabbitmq.declaring import apply, declare_shop_queue
from infra.rabbitmq.queue_depth import QueueDepth
from infra.rabbitmq.topology import KEPT_FOR_A_DAY, WORK_QUEUES, Drift
from infra.rabbitmq.verification import verify_broker
from tests.integration.infra.rabbitmq.rabbitmq_support import broker_version, depth, wait_until
from tests.workflow_support.broker_gate import Gate, tries, writes

DAY_SECONDS = 1
SHOP = "acme"
OTHER_SHOP = "other"
BANK = "first"
WORKERS = tuple(access.WORKER_QUEUES)


@pytest.fixture(scope="module")
def gate(test_servers: Any, broker_url: str) -> Iterator[Gate]:
    assert isinstance(test_servers.rabbitmq, PrivateRabbitMQ), "needs a broker that this run may add users to"
    gate = Gate(test_servers.rabbitmq, broker_url)
    wanted = access.installation_definitions(DAY_SECONDS, gate.vhost, {})
    for what in ("users", "permissions", "topic_permissions"):
        del wanted[what]
    gate.load(wanted)
    for shop in (SHOP, OTHER_SHOP):
        declare_shop_queue(broker_url, shop)
    gate.admit(
        *access.installation_users(),
        access.shop_user(SHOP, {"orders", "sellers"}),
        access.bank_user(BANK),
    )
    yield gate
    gate.forget()


def reads(queue: str) -> Callable[[Any], object]:
    return lambda channel: channel.basic_get(queue)


DECLARES: list[Callable[[Any], object]] = [
    lambda channel: channel.queue_declare("mine", durable=True),
    lambda channel: channel.exchange_declare("mine", durable=True),
    lambda channel: channel.queue_delete("payment.intake"),
    lambda channel: channel.queue_bind("payment.intake", "holdfast.events", "#"),
    lambda channel: channel.queue_bind(f"events.{SHOP}", "holdfast.events", "#"),
    lambda channel: channel.queue_bind(f"events.{SHOP}", "holdfast.inbound", "#"),
    lambda channel: channel.exchange_delete("holdfast.inbound"),
]


def test_imported_definitions_match_this_version(gate: Gate, test_servers: Any) -> None:
    verdict = verify_broker(gate.owner_url, test_servers.rabbitmq.management_url, DAY_SECONDS)
    strange = [found for found in verdict.findings if not found.name.startswith("events.")]
    assert strange == []


SHOP_USER = access.shop_user(SHOP, {"orders", "sellers"})


@pytest.mark.parametrize("event_type", ["order.paid", "dispute.opened", "withdrawal.requested"])
def test_a_shop_writes_its_events_and_reads_its_queue(gate: Gate, event_type: str) -> None:
    assert tries(gate.url(SHOP_USER), writes("holdfast.inbound", event_type))
    assert tries(gate.url(SHOP_USER), reads(f"events.{SHOP}"))


@pytest.mark.parametrize(
    "act",
    [
        writes("holdfast.inbound", "bank.credited"),
        writes("holdfast.inbound", "order.paid.more"),
        writes("holdfast.events", f"{SHOP}.order.held"),
        writes("holdfast.deliver", "escrow.release"),
        writes("holdfast.delay.rung.0", "escrow.release"),
        writes("holdfast.dead_letters", "payment.intake.XQ"),
        writes("holdfast.unrouted", ""),
        writes("", "escrow.release"),
        writes("", f"events.{OTHER_SHOP}"),
        reads(f"events.{OTHER_SHOP}"),
        reads("payment.intake"),
        reads("quarantine"),
        lambda channel: channel.queue_purge("payment.intake"),
        *DECLARES,
    ],
)
def test_shop_user_is_refused_all_other_operations(gate: Gate, act: Callable[[Any], object]) -> None:
    assert not tries(gate.url(SHOP_USER), act)


@pytest.mark.parametrize(
    "act",
    [
        writes("holdfast.inbound", "order.paid"),
        writes("holdfast.inbound", "withdrawal.requested"),
        writes("", "payment.bank"),
        writes("holdfast.deliver", "payment.match"),
        reads("payment.bank"),
        lambda channel: channel.queue_purge("payment.bank"),
        reads(f"events.{SHOP}"),
        *DECLARES,
    ],
)
def test_bank_user_may_only_publish_bank_events(gate: Gate, act: Callable[[Any], object]) -> None:
    url = gate.url(access.bank_user(BANK))
    assert tries(url, writes("holdfast.inbound", "bank.credited"))
    assert not tries(url, act)


def test_topic_permissions_lost_with_a_redeclared_exchange_are_reported(
    gate: Gate, test_servers: Any
) -> None:
    """
    From RabbitMQ 4.2 on, the default metadata store (Khepri) deletes an exchange's topic
    permissions together with the exchange. A bank's user could then publish `order.paid`. Earlier
    versions keep the permissions.
    """
    broker = test_servers.rabbitmq
    # Under its real name: rights are compared by it.
    bank = access.bank_user("second")
    broker.load(access.user_definitions([bank], gate.vhost, {bank.name: "x" * 20}))
    differing = partial(_users_with_other_rights, gate.owner_url, broker.management_url)
    assert differing() == []
    with BrokerConnection(pika.URLParameters(gate.owner_url)) as connection:
        connection.channel().exchange_delete("holdfast.inbound")
    assert apply(gate.owner_url, DAY_SECONDS) == ["holdfast.inbound"]
    admitted = (*access.installation_users(), SHOP_USER, access.bank_user(BANK))
    opened = differing()
    gate.admit(*admitted)  # The following tests need their rights, also if this one fails.
    restricted = [gate.name(user) for user in admitted if "holdfast.inbound" in user.routing_keys]
    deletes_rights = broker_version(gate.owner_url) >= (4, 2)
    assert set(opened) == ({bank.name, *restricted} if deletes_rights else set())
    open_to_all = replace(bank, routing_keys={"holdfast.inbound": ".*"})
    broker.load(access.user_definitions([open_to_all], gate.vhost, {bank.name: "x" * 20}))
    assert differing() == [bank.name]
    broker.load(access.user_definitions([bank], gate.vhost, {bank.name: "x" * 20}))
    assert differing() == []


def test_worker_user_that_lost_a_permission_is_reported(gate: Gate, test_servers: Any) -> None:
    broker = test_servers.rabbitmq
    worker = access.worker_user("payment")
    broker.load(access.user_definitions([worker], gate.vhost, {worker.name: "x" * 20}))
    differing = partial(_users_with_other_rights, gate.owner_url, broker.management_url)
    assert differing() == []
    broker.load(
        access.user_definitions([replace(worker, write=access.NOTHING)], gate.vhost, {worker.name: "x" * 20})
    )
    assert differing() == [worker.name]
    broker.load(access.user_definitions([worker], gate.vhost, {worker.name: "x" * 20}))
    assert differing() == []


def test_topology_check_reports_denied_access_as_not_allowed_instead_of_as_drift(
    gate: Gate, test_servers: Any
) -> None:
    """
    `holdfast doctor` in a worker's container has only that worker's permissions. A refusal by the
    broker does not show whether a queue or exchange exists.
    """
    url = gate.url(access.worker_user("relay"))
    verdict = verify_broker(url, None, DAY_SECONDS)
    assert {found.drift for found in verdict.findings} == {Drift.NOT_ALLOWED}
    assert {"stream_queue", "holdfast.inbound", "payment.intake"} <= {
        found.name for found in verdict.findings
    }
    shown = verify_broker(url, test_servers.rabbitmq.management_url, DAY_SECONDS)
    assert [found for found in shown.findings if not found.name.startswith("events.")] == []


def _users_with_other_rights(owner_url: str, management_url: str) -> list[str]:
    verdict = verify_broker(owner_url, management_url, DAY_SECONDS)
    return [found.name for found in verdict.findings if found.drift is Drift.DIFFERENT_RIGHTS]


def test_single_scope_shop_user_may_publish_only_that_scopes_events(gate: Gate) -> None:
    sellers_side = access.shop_user(OTHER_SHOP, {"sellers"})
    gate.admit(sellers_side)
    assert tries(gate.url(sellers_side), writes("holdfast.inbound", "withdrawal.requested"))
    assert not tries(gate.url(sellers_side), writes("holdfast.inbound", "order.paid"))


@pytest.mark.parametrize("worker", WORKERS)
def test_a_worker_reads_its_own_queues_only(gate: Gate, worker: str) -> None:
    user = access.worker_user(worker)
    own, _ = access.WORKER_QUEUES[worker]
    for queue in own:
        assert tries(gate.url(user), reads(queue)), queue
    others = {queue for queues, _ in access.WORKER_QUEUES.values() for queue in queues} - set(own)
    for queue in [*others, f"events.{SHOP}", "delay.rung.1000"]:
        assert not tries(gate.url(user), reads(queue)), queue


@pytest.mark.parametrize("worker", WORKERS)
def test_worker_may_send_commands_only_to_the_queues_it_feeds(gate: Gate, worker: str) -> None:
    user = access.worker_user(worker)
    own, others = access.WORKER_QUEUES[worker]
    for queue in WORK_QUEUES:
        allowed = queue in {*own, *others}
        assert tries(gate.url(user), writes("holdfast.deliver", queue)) is allowed, queue
        delayed = ".".join(["0"] * 13 + ["1", queue])
        assert tries(gate.url(user), writes("holdfast.delay.rung.0", delayed)) is allowed, queue
        assert not tries(gate.url(user), writes("", queue))
        assert not tries(gate.url(user), writes("", f"{queue}.XQ"))
        assert tries(gate.url(user), writes("holdfast.dead_letters", f"{queue}.XQ")) is (queue in own), queue
    assert tries(gate.url(user), writes("holdfast.unrouted", "quarantine"))
    assert tries(gate.url(user), writes("holdfast.events", f"{SHOP}.order.held"))
    assert not tries(gate.url(user), writes("holdfast.inbound", "order.paid"))


@pytest.mark.parametrize("queue", WORK_QUEUES)
def test_relay_may_read_a_queues_depth_but_not_touch_its_messages(gate: Gate, queue: str) -> None:
    """RabbitMQ 4.3 requires a permission on the queue even to read its depth; 3.10 to 4.2 require none."""
    url = gate.url(access.worker_user("relay"))
    # What other tests have written may still be on its way through a lane.
    wait_until(lambda: QueueDepth(url)(queue) == depth(gate.owner_url, queue))
    acts: list[Callable[[Any], object]] = [
        reads(queue),
        writes("", queue),
        lambda channel: channel.queue_purge(queue),
        lambda channel: channel.queue_delete(queue),
        lambda channel: channel.queue_bind(queue, "holdfast.events", "#"),
        lambda channel: channel.queue_bind(queue, "holdfast.inbound", "#"),
    ]
    for act in acts:
        assert not tries(url, act)


def test_approvals_user_may_only_add_shop_queues_and_replay_messages(gate: Gate) -> None:
    """
    With access to every exchange, the approvals user could write to any queue and forge the relay's
    high-water marks.
    """
    url = gate.url(access.approvals_user())
    assert declare_shop_queue(url, "newcomer") == "events.newcomer"
    assert tries(url, writes("holdfast.events", "newcomer.order.held"))
    assert tries(url, writes("holdfast.inbound", "order.paid"))
    assert tries(url, writes("holdfast.deliver", "escrow.release"))
    for exchange, key in [
        ("", "relay.marks"),
        ("holdfast.marks", ""),
        ("holdfast.routing", "order.paid"),
        ("holdfast.dead_letters", "payment.intake.XQ"),
        ("holdfast.delay.rung.0", "escrow.release"),
    ]:
        assert not tries(url, writes(exchange, key)), exchange
    assert not tries(url, reads("events.newcomer"))
    assert not tries(url, lambda channel: channel.queue_bind("payment.intake", "holdfast.events", "#"))


def test_webhooks_user_may_only_read_shop_queues(gate: Gate) -> None:
    url = gate.url(access.webhooks_user())
    assert tries(url, reads(f"events.{SHOP}"))
    assert not tries(url, reads("payment.intake"))
    for exchange, key in [("holdfast.events", f"{SHOP}.order.held"), ("holdfast.inbound", "order.paid")]:
        assert not tries(url, writes(exchange, key)), exchange


def consumes_inbound_stream(channel: Any) -> None:
    channel.basic_qos(prefetch_count=1)
    channel.consume(KEPT_FOR_A_DAY.queue.name, arguments={"x-stream-offset": "next"})


@pytest.mark.parametrize("worker", WORKERS)
def test_only_the_relay_may_read_and_replay_the_inbound_stream(gate: Gate, worker: str) -> None:
    url = gate.url(access.worker_user(worker))
    assert tries(url, consumes_inbound_stream) is (worker == "relay")
    assert tries(url, writes("holdfast.routing", "order.paid")) is (worker == "relay")
    assert not tries(url, writes("holdfast.routing", "order.unheard_of"))


@pytest.mark.parametrize("user", [access.shop_user(SHOP, {"orders"}), access.bank_user(BANK)])
def test_external_users_cannot_read_or_bypass_the_inbound_stream(gate: Gate, user: BrokerUser) -> None:
    assert not tries(gate.url(user), consumes_inbound_stream)
    assert not tries(gate.url(user), writes("holdfast.routing", "order.paid"))


@pytest.mark.parametrize("worker", WORKERS)
@pytest.mark.parametrize("act", DECLARES)
def test_worker_user_cannot_declare_bind_or_delete(
    gate: Gate, worker: str, act: Callable[[Any], object]
) -> None:
    assert not tries(gate.url(access.worker_user(worker)), act)


def test_operator_user_may_declare_shop_queues_and_publish(gate: Gate) -> None:
    url = gate.url(access.operator_user())
    assert declare_shop_queue(url, "third") == "events.third"
    assert tries(url, writes("", "quarantine"))
    assert depth(url, "quarantine") >= 1


def test_demo_fails_if_it_may_not_check_for_running_workers(gate: Gate) -> None:
    """
    The demo must not run while workers are running. From RabbitMQ 4.3 on, a user needs a permission
    on a queue to see its consumer count.
    """
    url = gate.url(SHOP_USER)
    if broker_version(gate.owner_url) >= (4, 3):
        with pytest.raises(DemoFailed, match="may not do everything"):
            _has_workers(url)
    else:
        assert not _has_workers(url)


def test_user_without_a_password_cannot_log_in(gate: Gate) -> None:
    """The committed definitions hold no passwords, so importing them must grant no access."""
    nobody = BrokerUser("nobody", write="^$", read="^$")
    gate.load(access.user_definitions([nobody], gate.vhost, {}))
    gate.passwords[nobody.name] = ""
    parts = urlsplit(gate.owner_url)
    for password in ("", "guest", nobody.name):
        parameters = pika.ConnectionParameters(
            parts.hostname,
            parts.port,
            gate.vhost,
            pika.PlainCredentials(gate.name(nobody), password),
        )
        with pytest.raises(pika.exceptions.ProbableAuthenticationError):
            BrokerConnection(parameters)


def test_shop_and_worker_users_cannot_use_the_management_api(gate: Gate, test_servers: Any) -> None:
    management = urlsplit(test_servers.rabbitmq.management_url)
    for user in (SHOP_USER, access.worker_user("payment")):
        login = urlsplit(gate.url(user))
        answer = httpx.get(
            f"http://{management.hostname}:{management.port}/api/overview",
            auth=(gate.name(user), str(login.password)),
            trust_env=False,
        )
        assert answer.status_code == 401


def test_api_user_may_only_publish_shop_events(gate: Gate) -> None:
    url = gate.url(access.api_user())
    for type_ in ("order.paid", "withdrawal.requested", "events.requested"):
        assert tries(url, writes("holdfast.inbound", type_))
    others = [
        writes("holdfast.inbound", "bank.credited"),
        writes("holdfast.events", f"{SHOP}.order.held"),
        writes("holdfast.deliver", "escrow.release"),
        writes("", "escrow.release"),
        reads(f"events.{SHOP}"),
        reads("payment.intake"),
    ]
    assert not any(tries(url, act) for act in (*others, *DECLARES))
