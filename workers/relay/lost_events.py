"""The overdue scan for deferred and retried events: resend those that no delay queue has brought back."""

from collections.abc import Callable, Collection

import structlog
from sqlalchemy import Engine

from infra.observability.metrics import SWEPT, begin_at_zero
from infra.postgres.polling import poll
from infra.rabbitmq.messages import Outgoing, PublishOutcome
from workers.ordering import message_store
from workers.ordering.decisions import AWAITED_QUEUES
from workers.ordering.messages import resent_message

log = structlog.get_logger(__name__)

_WHAT = "pending_events"
# A message can have a megabyte.
_AT_ONCE = 50
_ROUNDS = 100

begin_at_zero(SWEPT, [_WHAT])


def resend_lost_events(
    engine: Engine,
    *,
    grace_seconds: float,
    find_empty: Callable[[Collection[str]], Collection[str]],
    publish: Callable[[list[Outgoing]], list[PublishOutcome]],
) -> int:
    """
    Resend overdue messages to their queues, and return how many. The inbox makes a late original harmless.

    `find_empty` returns the queues without a backlog; in the others, the message may be waiting its turn.
    """
    overdue = poll(
        engine, lambda connection: message_store.find_overdue_queues(connection, grace_seconds=grace_seconds)
    )
    if not overdue:
        return 0
    with engine.begin() as connection:
        message_store.delete_finished_messages(connection)
    queues = find_empty([queue for queue in AWAITED_QUEUES if queue in overdue])
    resent = 0
    for _ in range(_ROUNDS):
        with engine.begin() as connection:
            messages = message_store.take_overdue_messages(
                connection, queues, grace_seconds=grace_seconds, limit=_AT_ONCE
            )
        outcomes = publish(list(map(resent_message, messages))) if messages else []
        confirmed = outcomes.count(PublishOutcome.CONFIRMED)
        resent += confirmed
        if confirmed < _AT_ONCE:
            break
    if resent:
        SWEPT.labels(what=_WHAT).inc(resent)
        log.warning("swept", what=_WHAT, count=resent)
    return resent
