"""RabbitMQ policies that can lose or divert messages are reported where they apply."""

from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from typing import Any
from urllib.parse import quote, urlsplit

import httpx
import pytest

from infra.rabbitmq import declaring
from infra.rabbitmq.topology import Drift, Finding
from infra.rabbitmq.verification import verify_broker
from tests.integration.infra.rabbitmq.rabbitmq_support import DAY_SECONDS, amqp, depth, read, send, wait_until

pytestmark = pytest.mark.release

SetPolicy = Callable[..., None]


@pytest.fixture(scope="module")
def management_url(test_servers: Any) -> str:
    assert test_servers.rabbitmq is not None, "run these without HOLDFAST_BROKER_URL"
    return str(test_servers.rabbitmq.management_url)


@pytest.fixture(scope="module")
def broker_with_shop(make_vhost: Callable[[], str]) -> str:
    url = make_vhost()
    declaring.apply(url, DAY_SECONDS)
    declaring.declare_shop_queue(url, "acme")
    return url


@pytest.fixture
def set_policy(broker_with_shop: str, management_url: str) -> Iterator[SetPolicy]:
    """Return a function that sets a policy. All policies are removed after the test."""
    vhost = quote(urlsplit(broker_with_shop).path[1:], safe="")

    @contextmanager
    def policy(kind: str, name: str, body: dict[str, Any]) -> Iterator[None]:
        address = f"{management_url}/api/{kind}/{vhost}/{name}"
        httpx.put(address, json=body, trust_env=False).raise_for_status()
        try:
            yield
        finally:
            httpx.delete(address, trust_env=False).raise_for_status()

    with ExitStack() as leaving:

        def set_it(
            pattern: str,
            definition: dict[str, Any],
            *,
            name: str = "tidy",
            applies_to: str = "queues",
            priority: int = 0,
            kind: str = "policies",
        ) -> None:
            body = {
                "pattern": pattern,
                "definition": definition,
                "apply-to": applies_to,
                "priority": priority,
            }
            leaving.enter_context(policy(kind, name, body))

        yield set_it


@pytest.fixture
def policy_findings(broker_with_shop: str, management_url: str) -> Callable[[], dict[str, str]]:
    def findings() -> dict[str, str]:
        found: tuple[Finding, ...] = verify_broker(broker_with_shop, management_url, DAY_SECONDS).findings
        assert {finding.drift for finding in found} <= {Drift.POLICY}, found
        return {finding.name: finding.detail for finding in found}

    return findings


@pytest.mark.parametrize(
    ("name", "definition"),
    [
        ("events.acme", {"delivery-limit": 20}),
        ("escrow.hold", {"delivery-limit": 20}),
        ("quarantine", {"delivery-limit": 20}),
        ("events.acme", {"message-ttl": 60_000_000}),
        ("payment.match.XQ", {"message-ttl": 60_000_000}),
        ("events.acme", {"expires": 60_000_000}),
        ("escrow.hold", {"max-length": 1_000_000}),
        ("quarantine", {"max-length": 1_000_000, "overflow": "reject-publish"}),
        ("delay.rung.1000", {"max-length-bytes": 1_000_000_000}),
        ("escrow.hold", {"overflow": "drop-head"}),
        ("delay.rung.1000", {"overflow": "drop-head"}),
        ("quarantine", {"dead-letter-exchange": "elsewhere"}),
        ("events.acme", {"dead-letter-exchange": "elsewhere", "dead-letter-routing-key": "k"}),
    ],
    ids=str,
)
def test_policy_that_can_lose_or_divert_messages_is_reported(
    set_policy: SetPolicy,
    policy_findings: Callable[[], dict[str, str]],
    name: str,
    definition: dict[str, Any],
) -> None:
    set_policy(f"^{name}$", definition)
    detail = policy_findings()[name]
    assert set(policy_findings()) == {name}
    assert detail.startswith("policy tidy sets ")
    assert all(key in detail for key in definition)


@pytest.mark.parametrize(
    "definition", [{"delivery-limit": 5}, {"message-ttl": 60_000_000}, {"expires": 60_000_000}], ids=min
)
def test_harmful_operator_policy_is_reported(
    set_policy: SetPolicy, policy_findings: Callable[[], dict[str, str]], definition: dict[str, int]
) -> None:
    set_policy("^events[.]acme$", definition, kind="operator-policies", name="guard")
    assert policy_findings()["events.acme"].startswith(f"operator policy guard sets {min(definition)} ")


def test_lower_delivery_limit_of_policy_and_operator_policy_is_reported(
    set_policy: SetPolicy, policy_findings: Callable[[], dict[str, str]]
) -> None:
    set_policy("^events[.]acme$", {"delivery-limit": 50})
    set_policy("^events[.]acme$", {"delivery-limit": 5}, kind="operator-policies", name="guard")
    assert "operator policy guard sets delivery-limit to 5" in policy_findings()["events.acme"]


@pytest.mark.parametrize("name", ["holdfast.events", "holdfast.dead_letters", "holdfast.orphans"])
def test_alternate_exchange_policy_is_reported_where_it_takes_effect(
    set_policy: SetPolicy, policy_findings: Callable[[], dict[str, str]], name: str
) -> None:
    set_policy(f"^{name}$", {"alternate-exchange": "amq.fanout"}, applies_to="exchanges")
    assert "alternate-exchange to amq.fanout" in policy_findings()[name]
    assert "count as published" in policy_findings()[name]


@pytest.mark.parametrize(
    ("pattern", "definition", "applies_to"),
    [
        # A shop's queue refuses what is too much, so a tighter bound delays its own shop only.
        ("^events[.]acme$", {"max-length": 10}, "queues"),
        # Arguments of the object win.
        ("^escrow[.]hold$", {"dead-letter-exchange": "amq.fanout", "overflow": "reject-publish"}, "queues"),
        ("^holdfast[.]inbound$", {"alternate-exchange": "amq.fanout"}, "exchanges"),
        # The lower of two limits wins.
        ("^escrow[.]hold$", {"delivery-limit": 200}, "queues"),
        ("^delay[.]rung[.]1000$", {"message-ttl": 60_000_000}, "queues"),
        # These keep or place messages elsewhere on the same broker.
        (".*", {"max-in-memory-length": 10}, "queues"),
        # Keys that do not apply to this kind of object.
        ("^escrow[.]hold$", {"alternate-exchange": "amq.fanout"}, "exchanges"),
        ("^holdfast[.]events$", {"delivery-limit": 1}, "queues"),
    ],
    ids=str,
)
def test_harmless_policy_is_not_reported(
    set_policy: SetPolicy,
    policy_findings: Callable[[], dict[str, str]],
    pattern: str,
    definition: dict[str, Any],
    applies_to: str,
) -> None:
    set_policy(pattern, definition, applies_to=applies_to)
    assert policy_findings() == {}


def test_policy_overridden_by_a_higher_priority_is_not_reported(
    set_policy: SetPolicy, policy_findings: Callable[[], dict[str, str]]
) -> None:
    set_policy("^events[.]acme$", {"delivery-limit": 5}, name="weak", priority=1)
    set_policy("^events[.]", {"max-in-memory-length": 10}, name="strong", priority=2)
    assert policy_findings() == {}


def test_delivery_limit_policy_drops_a_repeatedly_requeued_message_and_is_reported(
    set_policy: SetPolicy, policy_findings: Callable[[], dict[str, str]], broker_with_shop: str
) -> None:
    """
    The broker applies the lower of the queue's and the policy's delivery limit, so a policy can
    make the queue lose messages.
    """
    set_policy("^events[.]acme$", {"delivery-limit": 2})
    send(broker_with_shop, "holdfast.events", "acme.order.funded", b"precious")
    with amqp(broker_with_shop) as channel:

        def is_gone() -> bool:
            method, _, _ = channel.basic_get("events.acme")
            if method is not None:
                # RabbitMQ 4.3 counts no `basic.nack`.
                channel.basic_reject(method.delivery_tag, requeue=True)
            return method is None and depth(broker_with_shop, "events.acme") == 0

        wait_until(is_gone)
    assert "events.acme" in policy_findings()


def test_policy_overflow_setting_overrides_the_queues_argument(
    set_policy: SetPolicy, policy_findings: Callable[[], dict[str, str]], broker_with_shop: str
) -> None:
    set_policy("^events[.]acme$", {"overflow": "drop-head", "max-length": 1})
    assert "overflow to drop-head" in policy_findings()["events.acme"]
    assert "max-length to 1" in policy_findings()["events.acme"]
    send(broker_with_shop, "holdfast.events", "acme.order.funded", b"dropped", b"also dropped", b"newest")
    assert read(broker_with_shop, "events.acme").body == b"newest"


def test_exchanges_own_alternate_exchange_overrides_a_policy(
    set_policy: SetPolicy, policy_findings: Callable[[], dict[str, str]], broker_with_shop: str
) -> None:
    set_policy("^holdfast[.]inbound$", {"alternate-exchange": "amq.fanout"}, applies_to="exchanges")
    send(broker_with_shop, "holdfast.inbound", "no.such.type", b"stray")
    assert read(broker_with_shop, "quarantine").body == b"stray"
    assert policy_findings() == {}
