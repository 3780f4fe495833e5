"""Check for shops that do not receive their events, and for closing shops with money left."""

from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from typing import Final

from sqlalchemy.exc import SQLAlchemyError

from accounting.actions.policy import Resource
from holdfast.doctor.broker import access_refused, not_checked
from holdfast.doctor.diagnosis import Diagnosis, broker_connection, engine_of, settings_of
from holdfast.monitoring import health
from holdfast.office.shops.balances import find_closing_shops
from holdfast.office.shops.remaining_store import find_remaining
from holdfast.office.shops.webhooks import find_failing_shops
from infra.rabbitmq.amqp import CONNECTION_ERRORS
from infra.rabbitmq.connection import BrokerConnection
from infra.rabbitmq.management import ManagementApi, ManagementUnavailable
from infra.rabbitmq.queue_depth import Missing, NotAllowed, Seen, look_at_queues
from infra.rabbitmq.topology import shop_queue
from infra.settings import Settings
from ledger.ids import ShopId
from workers.webhooks.store import count_processes, find_endpoints

_NAME: Final = "shops"
# The alert's threshold; a shop that consumes rarely has even a thousand waiting.
MANY_EVENTS: Final = 100_000
_NAMED_AT_MOST: Final = 5
_REMEDY: Final = (
    "ask these shops to consume their queues; other shops are unaffected and nothing is"
    " lost (runbook: A shop does not read its events)"
)


@dataclass(frozen=True, slots=True)
class _Waiting:
    shop_id: ShopId
    refused: int
    messages: int
    consumers: int

    @property
    def queue(self) -> str:
        return shop_queue(self.shop_id)[0].name

    @property
    def reads(self) -> bool:
        return self.messages < MANY_EVENTS and not (self.refused and self.messages)

    def __str__(self) -> str:
        reader = "" if self.consumers else ", which has no consumer"
        more = f", {self.refused} more are refused and wait in the outbox" if self.refused else ""
        return f"{self.messages} wait in {self.queue}{reader}{more}"


def check_closing_shops() -> Iterator[Diagnosis]:
    """Report closing shops that still have money, if there are any."""
    database = settings_of(Resource.DATABASE)
    if database is None:
        return
    try:
        with engine_of(database) as engine, engine.connect() as connection:
            shops = find_closing_shops(connection)
            with_money = [shop for shop in shops if find_remaining(connection, shop)]
    except SQLAlchemyError:
        # The database check reports this.
        return
    if with_money:
        names = name_some(with_money)
        yield Diagnosis("closing shops", True, f"money remains for {names}", "see `holdfast shop remaining`")


def check_shops() -> Iterator[Diagnosis]:
    database = settings_of(Resource.DATABASE)
    broker = settings_of(Resource.BROKER)
    if database is None or broker is None:
        return
    try:
        with engine_of(database) as engine, engine.connect() as connection:
            shops = health.count_refused_by_shop(connection)
    except SQLAlchemyError:
        # The database check reports this.
        return
    try:
        with broker_connection(broker) as amqp:
            waiting, refused, missing = _ask(amqp, shops)
    except CONNECTION_ERRORS as error:
        yield not_checked(_NAME, error, broker)
        return
    if refused:
        yield access_refused(_NAME, refused)
    # With the management API, the topology check reports them.
    missing = missing if broker.broker_management_url is None else []
    if missing:
        more = f" and {len(missing) - _NAMED_AT_MOST} more" if len(missing) > _NAMED_AT_MOST else ""
        detail = f"missing event queues: {', '.join(missing[:_NAMED_AT_MOST])}{more}"
        yield Diagnosis(_NAME, False, detail, "run `holdfast topology apply`")
    behind = [queue for queue in waiting if not queue.reads]
    if not (behind or refused or missing):
        yield Diagnosis(_NAME, True, f"{len(waiting)} registered, {_describe_queues(waiting, broker)}")
    if behind:
        yield Diagnosis(_NAME, False, f"event backlog: {_name_longest(behind)}", _REMEDY)


def _describe_queues(queues: Sequence[_Waiting], settings: Settings) -> str:
    """Give the waiting counts. Only the management API sees the messages that a stuck consumer holds."""
    totals: dict[str, int] = {}
    if (url := settings.broker_management_url) is not None:
        # The topology check reports an API that fails.
        with suppress(ManagementUnavailable), ManagementApi(str(url), str(settings.broker_url)) as api:
            totals = api.message_counts()
    counted = [
        replace(backlog, messages=max(backlog.messages, totals.get(backlog.queue, 0))) for backlog in queues
    ]
    detail = _name_longest([backlog for backlog in counted if backlog.messages]) or "no messages wait"
    if any(backlog.consumers and backlog.queue not in totals for backlog in queues):
        detail += " (unacknowledged messages are not counted: that needs HOLDFAST_BROKER_MANAGEMENT_URL)"
    return detail


def _name_longest(queues: Sequence[_Waiting]) -> str:
    longest = sorted(queues, key=lambda queue: -queue.messages)[:_NAMED_AT_MOST]
    more = f"; and {len(queues) - _NAMED_AT_MOST} more shops" if len(queues) > _NAMED_AT_MOST else ""
    return "; ".join(map(str, longest)) + more


def check_webhooks() -> Iterator[Diagnosis]:
    """Report on shops' webhook endpoints, if there are any."""
    database = settings_of(Resource.DATABASE)
    broker = settings_of(Resource.BROKER)
    if database is None:
        return
    try:
        with engine_of(database) as engine, engine.connect() as connection:
            shops = find_endpoints(connection)
            processes = count_processes(connection)
            failing = find_failing_shops(connection)
    except SQLAlchemyError:
        # The database check reports this.
        return
    shared: list[str] = []
    if shops and broker is not None:
        # The check of shops reports a broker that fails.
        with suppress(*CONNECTION_ERRORS), broker_connection(broker) as amqp:
            waiting, _, _ = _ask(amqp, [(shop_id, 0) for shop_id in shops])
            shared = [backlog.queue for backlog in waiting if backlog.consumers > processes]
    if shops and not processes:
        yield Diagnosis(
            "webhooks", False, "no `webhooks` process is running", "run `holdfast worker webhooks`"
        )
    if shared:
        detail = f"another consumer takes events from {name_some(shared)}"
        yield Diagnosis(
            "webhooks", True, detail, "have the shop stop it, or run `holdfast shop webhook remove`"
        )
    if failing:
        detail = f"deliveries fail for {name_some(failing)}"
        yield Diagnosis("webhooks", True, detail, "see `holdfast shop webhook show`")
    if shops and processes and not (shared or failing):
        yield Diagnosis("webhooks", True, f"{len(shops)} configured, none fails")


def name_some(names: Sequence[str]) -> str:
    """Join the first few names."""
    return ", ".join(names[:_NAMED_AT_MOST]) + (" and others" if len(names) > _NAMED_AT_MOST else "")


def _ask(
    connection: BrokerConnection, shops: list[tuple[ShopId, int]]
) -> tuple[list[_Waiting], list[NotAllowed], list[str]]:
    """Query shops' event queues; return their backlogs, those that deny access, and the missing ones."""
    by_queue = {shop_queue(shop_id)[0].name: (shop_id, refused) for shop_id, refused in shops}
    waiting: list[_Waiting] = []
    refused: list[NotAllowed] = []
    missing: list[str] = []
    for look in look_at_queues(connection, by_queue):
        match look:
            case Seen():
                shop_id, refused_count = by_queue[look.queue]
                waiting.append(
                    _Waiting(
                        shop_id=shop_id,
                        refused=refused_count,
                        messages=look.messages,
                        consumers=look.consumers,
                    )
                )
            case NotAllowed():
                refused.append(look)
            case Missing():
                missing.append(look.queue)
    return waiting, refused, missing
