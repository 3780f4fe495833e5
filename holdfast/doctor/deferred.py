"""Check what deferred work waits for: a backlog, a missing or silent consumer, or a failed event."""

from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from typing import Final

from sqlalchemy.exc import SQLAlchemyError

from accounting.actions.policy import Resource
from holdfast.doctor.broker import worker_of
from holdfast.doctor.diagnosis import Diagnosis, broker_connection, engine_of, settings_of
from holdfast.monitoring import health
from infra.messaging.queue_progress import find_silent_consumers
from infra.rabbitmq.amqp import CONNECTION_ERRORS
from infra.rabbitmq.messages import dead_letter_queue
from infra.rabbitmq.queue_depth import Seen, look_at_queues

_NAME: Final = "deferred work"
# Work normally waits for a second or two.
_WARNING_SECONDS: Final = 30.0
# Longer than a lost broker node holds it up with the default settings.
_ERROR_SECONDS: Final = 300.0


def check_deferred_work() -> Iterator[Diagnosis]:
    settings = settings_of(Resource.DATABASE)
    if settings is None:
        return
    try:
        with engine_of(settings) as engine, engine.connect() as connection:
            ages = health.read_deferred_seconds(connection)
            late = {cause: seconds for cause, seconds in sorted(ages.items()) if seconds > _WARNING_SECONDS}
            silent = {
                queue: find_silent_consumers(connection, queue, for_seconds=_WARNING_SECONDS)
                for queue in late
                if queue != "event"
            }
    except SQLAlchemyError:
        # The database check reports this.
        return
    if not late:
        yield Diagnosis(_NAME, True, "none waits unusually long")
    seen = _look(list(silent)) if silent else {}
    for queue, consumers in silent.items():
        cause, remedy = explain_wait(queue, seen, consumers)
        detail = f"has waited {late[queue]:.0f} s for {queue}, {cause}"
        yield Diagnosis(_NAME, late[queue] <= _ERROR_SECONDS, detail, remedy)
    if "event" in late:
        detail = f"some orders or sellers have waited {late['event']:.0f} s for an unprocessed event"
        yield Diagnosis(
            _NAME, True, detail, "see `holdfast quarantine list`; `holdfast trace` names the event"
        )


def explain_wait(queue: str, seen: Mapping[str, Seen], silent: Sequence[str]) -> tuple[str, str]:
    """Return why a queue's watermark is behind, and the remedy."""
    look = seen.get(queue)
    dead = seen.get(dead_letter_queue(queue))
    worker = worker_of(queue)
    if look is None:
        return "whose depth cannot be read", "see `broker` and `topology`"
    state = f"which has {look.messages} ready messages and {look.consumers} consumers"
    relay = "check that a relay is running, and search its log for `work_waits_for_queue`"
    if not look.consumers:
        return state, f"start the worker {worker}; if it runs, check the queue's leader"
    if dead is not None and dead.messages:
        return f"{state}, with {dead.messages} unrecorded messages in {dead.queue}", relay
    if silent:
        state += f"; no recent probe was reported by {worker} {', '.join(silent)}"
    if look.messages:
        return state, f"add {worker} workers, or restart them if the depth does not change"
    if silent:
        return state, f"restart that {worker} process if it hangs; if all are silent, {relay}"
    return state, f"disconnect any consumer of {queue} that is no current {worker} worker, and {relay}"


def _look(queues: Sequence[str]) -> dict[str, Seen]:
    if (settings := settings_of(Resource.BROKER)) is not None:
        with suppress(*CONNECTION_ERRORS), broker_connection(settings) as connection:
            looks = look_at_queues(connection, [*queues, *map(dead_letter_queue, queues)])
            return {look.queue: look for look in looks if isinstance(look, Seen)}
    return {}
