"""Operator commands for a shop's webhook endpoint."""

import hmac
import json
import time
from contextlib import suppress
from typing import Annotated, Final
from urllib.parse import urlsplit
from uuid import uuid4

from pydantic import AfterValidator

from accounting.actions import fields
from accounting.actions.command import Command
from accounting.actions.context import CommandSession, Context
from accounting.actions.fields import Option
from accounting.actions.form import Form
from accounting.actions.policy import Approval, Area, Policy, Resource
from accounting.actions.result import Result
from accounting.actions.review import Review
from accounting.errors import BadUsage, CommandFailed, NotYet, unknown
from holdfast.office.shared_records import read_shop
from holdfast.office.shops.actions import (
    SHOP_WEBHOOK_REMOVED,
    SHOP_WEBHOOK_RETRIED,
    SHOP_WEBHOOK_SET,
    SHOP_WEBHOOK_TESTED,
)
from infra.crypto.encryption import DecryptionFailed
from infra.crypto.signatures import InvalidKey, parse_hmac_secret
from infra.messaging.outbox import StoredEvent, group_events, write_outbox
from infra.postgres.advisory_locks import lock_names
from infra.production import is_loopback
from infra.rabbitmq.amqp import connect
from infra.rabbitmq.queue_depth import Seen, look_at_queues
from infra.rabbitmq.topology import shop_queue
from infra.settings import Environment
from ledger.ids import ShopId
from schemas.outgoing import OUTGOING
from workers.shops.store import is_shop
from workers.webhooks import delivery_store, store
from workers.webhooks.decisions import SECRET_OVERLAP, TEST_EVENT, check_url
from workers.webhooks.store import Endpoint, State

# A consumer that has just stopped takes a moment to disappear from its queue.
_DETACH_SECONDS: Final = 2.0
_DETACH_POLL_SECONDS: Final = 0.2


def _check_type(type_: str) -> str:
    if type_ not in OUTGOING:
        raise ValueError(f"must be one of {', '.join(sorted(OUTGOING))}")
    return type_


def _require_endpoint(context: Context, shop: ShopId, *, with_url: bool) -> State:
    context.require_shop(shop)
    state = store.lock_shop(context.connection, shop)
    if state is None or (with_url and state.endpoint.url is None):
        raise CommandFailed(f"shop {shop} has no webhook endpoint; add one with `holdfast shop webhook set`")
    return state


def _retry_now(context: Context, shop: ShopId) -> None:
    delivery_store.make_due(context.connection, shop)
    store.write_breaker(context.connection, shop, 0, None)


def _reported(endpoint: Endpoint) -> dict[str, object]:
    return {
        "url": endpoint.url,
        "types": list(endpoint.types),
        "facts_only": endpoint.facts_only,
        "discard": endpoint.url is None,
    }


def read_secret(file: fields.InputFile, *, option: str) -> bytes:
    """Return the signing secret in a file; raise `BadUsage`, which names the option, if it has none."""
    try:
        return parse_hmac_secret(file.text)
    except InvalidKey as error:
        raise BadUsage(f"{option}: {error}") from None


class SetWebhook(Command):
    """
    Deliver a shop's events to an HTTP endpoint, instead of leaving them in its queue.

    A new endpoint gets a signing secret, which is printed once. An existing one keeps its secret and its
    undelivered events. After a change of secret, both sign for 24 hours. A change takes effect within a
    second.

    Give --type and --facts-only again with each --url. Both drop answers, so neither suits a shop whose
    outbox waits for them.
    """

    policy = Policy(
        "shop webhook set",
        Approval.TWO_IN_PRODUCTION,
        area=Area.SETTINGS,
        uses=Resource.DATABASE | Resource.BROKER | Resource.VAULT,
    )
    example = "acme --url https://acme.example.com/webhooks"
    button = "set the shop's webhook endpoint"
    review = Review(records=[read_shop])
    form = Form(
        "Change a shop's webhook endpoint",
        "The endpoint keeps its secret and its undelivered events. Without types, it gets all events.",
        labels={"url": "URL", "types": "Event types"},
        omit=("rotate_secret",),
    )

    shop: fields.ShopArgument
    url: Annotated[
        Annotated[str, AfterValidator(check_url)] | None,
        Option(metavar="URL", help="The endpoint. Operators can read it, so it must hold no secret."),
    ] = None
    types: Annotated[
        tuple[Annotated[str, AfterValidator(_check_type)], ...],
        Option("--type", metavar="TYPE", help="Send only this type of event, instead of all; repeatable."),
    ] = ()
    facts_only: Annotated[bool, Option(help="Leave out the events that are `reply_only`.")] = False
    secret_file: Annotated[
        fields.File | None,
        Option(metavar="FILE", help="A file with the signing secret (whsec_...), or - for stdin."),
    ] = None
    rotate_secret: Annotated[bool, Option(help="Generate a new signing secret.")] = False
    discard: Annotated[
        bool, Option(help="Send nothing and keep the queue empty, for a shop that only polls the feed.")
    ] = False

    def check(self) -> None:
        changes_secret = self.secret_file is not None or self.rotate_secret
        if self.discard and (self.url or self.types or self.facts_only or changes_secret):
            raise BadUsage("--discard takes no URL, type or secret")
        if not (self.discard or self.url) and (self.types or self.facts_only or not changes_secret):
            raise BadUsage("give --url or --discard")
        if self.secret_file is not None and self.rotate_secret:
            raise BadUsage("give --secret-file or --rotate-secret, not both")
        self._read_secret()

    def _read_secret(self) -> bytes | None:
        return None if self.secret_file is None else read_secret(self.secret_file, option="--secret-file")

    def prepare(self, session: CommandSession) -> None:
        """Refuse while the shop consumes its queue itself: each consumer would get a part of the events."""
        with session.engine.connect() as connection:
            if not is_shop(connection, self.shop):
                raise unknown("shop", self.shop)
            our_consumers = (
                store.count_processes(connection) if self.shop in store.find_endpoints(connection) else 0
            )
        queue = shop_queue(self.shop)[0].name
        deadline = time.monotonic() + _DETACH_SECONDS
        with connect(str(session.settings.broker_url), name="holdfast-ops") as broker:
            while True:
                [look] = look_at_queues(broker, [queue])
                if not isinstance(look, Seen):
                    raise NotYet(f"the queue {queue} is missing or forbidden: run `holdfast topology apply`")
                if look.consumers <= our_consumers:
                    return
                if time.monotonic() > deadline:
                    raise NotYet(
                        f"{queue} has another consumer, and a shop uses either AMQP or webhooks: have the"
                        " shop stop its consumer, then try again"
                    )
                time.sleep(_DETACH_POLL_SECONDS)

    def execute(self, context: Context) -> Result:
        connection = context.connection
        context.require_shop(self.shop)
        # A new endpoint has no row to lock yet.
        lock_names(connection, "webhook", [self.shop])
        state = store.lock_shop(connection, self.shop)
        before = None if state is None else state.endpoint
        after = self._choose_endpoint(context, before)
        if before is None or (before.url is None) != (after.url is None):
            store.reset_state(connection, self.shop)
        discarded = 0
        if self.discard:
            discarded = delivery_store.count_undelivered(connection, self.shop)
            delivery_store.delete_deliveries(connection, self.shop)
            store.delete_secrets(connection, self.shop)
        has_new_secret = self._write_secret(context)
        if has_new_secret or after != before:
            store.write_endpoint(connection, self.shop, after)
            _retry_now(context, self.shop)
            details = {
                "before": None if before is None else _reported(before),
                "after": _reported(after),
                "has_new_secret": has_new_secret,
            }
            context.record(SHOP_WEBHOOK_SET, self.shop, details)
        wanted = ", ".join(after.types) or "all events"
        wanted += ", except those that are reply_only," if after.facts_only else ""
        warning = f"{discarded} undelivered events are no longer sent" if discarded else None
        if before is None:
            # Such a client is no consumer, so `prepare` cannot see it.
            warning = (
                "a client that polls the shop's queue, as the Python client does, gets no more answers or"
                f" events; `holdfast shop webhook remove {self.shop}` undoes this"
            )
        return Result(
            {"shop": self.shop, **_reported(after)},
            f"shop {self.shop} gets {wanted} at {after.url}"
            if after.url
            else f"the queue of shop {self.shop} is kept empty; its events stay in the feed",
            warning=warning,
        )

    def _choose_endpoint(self, context: Context, before: Endpoint | None) -> Endpoint:
        if self.discard:
            return Endpoint(None)
        has_secret = before is not None and before.url is not None
        if self.url is None and not has_secret:
            raise CommandFailed(f"shop {self.shop} has no webhook endpoint yet: give --url")
        if self.secret_file is None and (self.rotate_secret or not has_secret):
            raise CommandFailed("only the command line generates a secret: run `holdfast shop webhook set`")
        if self.url is None and before is not None:
            return before
        parts = urlsplit(self.url or "")
        is_production = context.settings.environment is Environment.PRODUCTION or context.is_production
        if is_production and parts.scheme != "https" and not is_loopback(parts.hostname or ""):
            raise BadUsage("--url must be https:// in production, unless it is a loopback address")
        return Endpoint(self.url, tuple(sorted(set(self.types))), self.facts_only)

    def _write_secret(self, context: Context) -> bool:
        """Store the given secret unless it is the current one; return whether it was stored."""
        secret = self._read_secret()
        if secret is None:
            return False
        vault = context.session.vault
        for current in store.find_secrets(context.connection, self.shop)[:1]:
            with suppress(DecryptionFailed):
                if hmac.compare_digest(current.decrypt(vault), secret):
                    return False
        store.add_secret(context.connection, vault, self.shop, secret, overlap=SECRET_OVERLAP)
        return True


class SendTestWebhook(Command):
    """Send a shop's endpoint one `webhook.test` event, which is not retried."""

    policy = Policy("shop webhook test", Approval.ONE, area=Area.SENDERS)
    example = "acme"
    review = Review(records=[read_shop])
    form = Form("Send a test webhook")

    shop: fields.ShopArgument

    def execute(self, context: Context) -> Result:
        state = _require_endpoint(context, self.shop, with_url=True)
        event = StoredEvent(
            event_id=uuid4(),
            shop_id=self.shop,
            type=TEST_EVENT,
            occurred_at=state.now,
            data=json.dumps({"shop_id": self.shop}),
        )
        delivery_store.insert_test(context.connection, event)
        if state.probe_at is not None:
            store.write_breaker(context.connection, self.shop, state.failure_score, state.now)
        context.record(SHOP_WEBHOOK_TESTED, self.shop, {"event_id": event.event_id})
        return Result(
            {"shop": self.shop, "event_id": event.event_id},
            f"a test event for shop {self.shop} is queued; its result becomes the endpoint's last status",
        )


class RetryWebhook(Command):
    """Send a shop's undelivered events now, without waiting for their next attempts."""

    policy = Policy("shop webhook retry", Approval.ONE, area=Area.SENDERS)
    example = "acme"
    review = Review(records=[read_shop])
    form = Form("Retry a shop's webhooks")

    shop: fields.ShopArgument

    def execute(self, context: Context) -> Result:
        _require_endpoint(context, self.shop, with_url=True)
        count = delivery_store.count_undelivered(context.connection, self.shop)
        _retry_now(context, self.shop)
        if count:
            context.record(SHOP_WEBHOOK_RETRIED, self.shop, {"events": count})
        return Result({"shop": self.shop, "events": count}, f"{count} events of shop {self.shop} are due now")


class RemoveWebhook(Command):
    """Remove a shop's endpoint and secret. Its undelivered events go back to its queue, as do new ones."""

    policy = Policy("shop webhook remove", Approval.ONE, area=Area.SETTINGS)
    example = "acme"
    review = Review(records=[read_shop])
    may_change = frozenset({"events"})
    form = Form("Remove a shop's webhook endpoint")

    shop: fields.ShopArgument

    def execute(self, context: Context) -> Result:
        connection = context.connection
        state = _require_endpoint(context, self.shop, with_url=False)
        if state.endpoint.url is not None:
            # Events that were missed earlier would never be looked for again.
            delivery_store.insert_missed(connection, state, state.now)
        count = 0
        for page in delivery_store.read_undelivered(connection, self.shop):
            write_outbox(connection, list(group_events(page)), now=context.now, grace_seconds=0)
            count += len(page)
        delivery_store.delete_deliveries(connection, self.shop)
        store.delete_secrets(connection, self.shop)
        store.delete_endpoint(connection, self.shop)
        context.record(
            SHOP_WEBHOOK_REMOVED, self.shop, {"before": _reported(state.endpoint), "events": count}
        )
        queue = shop_queue(self.shop)[0].name
        return Result(
            {"shop": self.shop, "queue": queue, "events": count},
            f"shop {self.shop} has no webhook endpoint; {count} undelivered events go back to {queue}",
        )
