"""Publishes signed events for all requests of a process, and waits for their answers."""

import asyncio
from collections.abc import Iterable, Sequence
from functools import partial
from typing import Final

from sqlalchemy import Engine

from holdfast.gateway.answers import Answers, EventProgress, Sent
from holdfast.gateway.batching import Batcher
from holdfast.gateway.messages import Submission
from holdfast.gateway.problems import unavailable
from holdfast.gateway.responses import refuse_expired
from infra.failpoints import failpoint
from infra.rabbitmq.messages import PublishOutcome
from infra.rabbitmq.publisher import Publisher
from infra.settings import Settings

# How long a request waits for the database before it is refused.
DATABASE_SECONDS: Final = 10.0
# Shorter than a relay's check waits, so that it gets a status.
_PING_SECONDS: Final = 4.0


class Sender:
    """Sends events of the given types; `lookups` is an engine from `create_lookup_engine`."""

    def __init__(
        self, settings: Settings, lookups: Engine, publisher: Publisher, types: Iterable[str]
    ) -> None:
        self._settings = settings
        self._answers = Answers(lookups)
        publish = partial(publisher.publish, timeout_s=settings.publish_timeout_seconds)
        # One for each type, so that a queue that does not confirm delays only its own events.
        self._publishers = {type_: Batcher(f"publish-{type_}", publish) for type_ in types}
        # Anyone may ask, so all requests share one ping at a time.
        self._pings: Batcher[None, bool] = Batcher(
            "ping", lambda requests: [publisher.ping(timeout_s=_PING_SECONDS)] * len(requests)
        )

    async def require_broker(self) -> None:
        """Raise `Problem` unless the broker answers on the connection that events take."""
        if not await self._pings.submit(None):
            raise unavailable("the broker is unavailable")

    async def submit(self, submission: Submission) -> tuple[Sequence[Sent], Sequence[EventProgress]]:
        """Publish the message, unless the workers have received all its events already."""
        sent = submission.events
        async with asyncio.timeout(DATABASE_SECONDS):
            progress = await self._answers.find(sent)
        refuse_expired(sent, progress)
        if not all(known.is_received for known in progress):
            await self.publish(submission)
        return sent, progress

    async def publish(self, submission: Submission) -> None:
        """Publish the message; raises `Problem` unless the broker confirms it."""
        failpoint("api: before publish")
        try:
            async with asyncio.timeout(self._settings.publish_timeout_seconds):
                outcome = await self._publishers[submission.events[0].type].submit(submission.message)
        except TimeoutError:
            outcome = PublishOutcome.UNKNOWN
        if outcome is not PublishOutcome.CONFIRMED:
            raise unavailable("the broker did not confirm the event, which may or may not take effect")
        failpoint("api: confirmed")

    async def wait(self, sent: Sequence[Sent], known: Sequence[EventProgress]) -> list[EventProgress]:
        """Return the events' progress once all are answered, or after `api_wait_seconds`."""
        return await self._answers.wait(sent, known, self._settings.api_wait_seconds)
