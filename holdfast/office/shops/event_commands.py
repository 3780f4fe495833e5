"""Republish the events that a shop was sent."""

from contextlib import closing
from typing import Annotated, Final

from accounting.actions import fields
from accounting.actions.command import PagedCommand
from accounting.actions.context import CommandSession
from accounting.actions.fields import Option
from accounting.actions.policy import Approval, Area, Policy, Resource
from accounting.actions.result import Result
from accounting.errors import CommandFailed
from accounting.retention.horizon_store import Kind, find_archived_before
from holdfast.office.shops.actions import EVENTS_REPLAYED
from holdfast.office.shops.event_store import Span, count_events, read_pages
from infra.keys.senders import KeyStore
from infra.messaging.outbox import group_events
from infra.messaging.outbox_publisher import compose_events
from infra.postgres.clock import DatabaseClock
from infra.rabbitmq.exchange_names import EVENTS_EXCHANGE
from infra.rabbitmq.messages import PublishOutcome
from infra.rabbitmq.publisher import Publisher
from ledger.ids import ShopId
from schemas.fields import format_rfc3339

_PAGE: Final = 1000


class ReplayEvents(PagedCommand):
    """
    Send a shop its past events again, for example after it lost them.

    The events keep their ids, so the shop can deduplicate them, and are signed again. No money moves.
    """

    policy = Policy(
        "events replay",
        Approval.ONE,
        area=Area.SENDERS,
        uses=Resource.DATABASE | Resource.BROKER | Resource.VAULT,
    )
    example = "--shop acme --since 2026-12-01T00:00:00Z"

    shop: fields.ShopOption
    since: Annotated[fields.Instant, Option(help="From this time on (RFC 3339 or a date).", metavar="TIME")]
    dry_run: Annotated[bool, Option(help="Only count the events.")] = False

    def execute(self, session: CommandSession) -> Result:
        with session.transaction() as context:
            context.require_shop(self.shop)
            # Later events are published anyway.
            span = Span(self.shop, self.since, context.now)
            found = count_events(context.connection, span)
            archived = find_archived_before(context.connection, Kind.EVENTS)
            details = {"since": span.since, "until": span.until, "events": found}
            if not self.dry_run:
                context.record(EVENTS_REPLAYED, self.shop, details)
        published = _publish(session, span) if found and not self.dry_run else 0
        return Result(
            {"shop": self.shop, **details, "published": published},
            f"{found} events of shop {self.shop} would be republished"
            if self.dry_run
            else f"{published} events of shop {self.shop} were republished",
            warning=f"order.funded and hold.released before {format_rfc3339(archived)} are archived"
            if archived is not None and self.since < archived
            else None,
        )


def _publish(session: CommandSession, span: Span) -> int:
    engine = session.engine
    settings = session.settings
    published = 0
    # Shops check a signature's age, and this machine's clock may be wrong.
    clock = DatabaseClock(engine, max_offset_seconds=settings.clock_max_offset_seconds)
    keys = KeyStore(engine, session.vault, cache_seconds=settings.key_cache_seconds)
    with closing(Publisher(str(settings.broker_url), name="holdfast-ops")) as publisher:
        for page in read_pages(engine, span, size=_PAGE):
            now = clock.now()
            messages = [compose_events(row, keys.signer(), now) for row in group_events(page)]
            outcomes = publisher.publish(messages, timeout_s=settings.publish_timeout_seconds)
            refused = next((outcome for outcome in outcomes if outcome is not PublishOutcome.CONFIRMED), None)
            if refused is not None:
                raise CommandFailed(
                    f"the broker at {settings.broker_place} did not accept all events"
                    f" ({_why_not(refused, span.shop_id)}); {published} were published, continue with --since"
                    f" {format_rfc3339(page[0].occurred_at)}"
                )
            published += len(page)
    return published


def _why_not(outcome: PublishOutcome, shop: ShopId) -> str:
    match outcome:
        case PublishOutcome.REFUSED:
            return f"events.{shop} is full: wait until the shop has consumed it"
        case PublishOutcome.UNROUTABLE:
            return f"events.{shop} is missing: `holdfast shop update {shop}` declares it"
        case PublishOutcome.MISSING:
            return f"the exchange {EVENTS_EXCHANGE} is missing: run `holdfast topology apply`"
        case PublishOutcome.FORBIDDEN:
            return f"the user of HOLDFAST_BROKER_URL may not publish to {EVENTS_EXCHANGE}"
        case _:
            return "no publisher confirm arrived in time"
