"""
The decorator that makes a handler an actor.

A worker starts consuming for an actor with `WorkerProcess.declare`. This module imports neither Dramatiq nor
pika, because operator commands import handlers too.
"""

import sys
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Concatenate, Protocol

from infra.messaging.commands import InternalCommand


@dataclass(slots=True)
class BatchActor[Context, Message, **Options, Result]:
    """A handler with its queue and message type. Calling the actor calls the handler, as in Dramatiq."""

    fn: Callable[Concatenate[Context, Sequence[Message], Options], Result]
    name: str
    queue: str
    message: type[Message]
    max_events: int | None
    low_priority: bool

    def __call__(
        self, context: Context, messages: Sequence[Message], /, *args: Options.args, **kwargs: Options.kwargs
    ) -> Result:
        return self.fn(context, messages, *args, **kwargs)


class _Decorator[Message](Protocol):
    def __call__[Context, **Options, Result](
        self, fn: Callable[Concatenate[Context, Sequence[Message], Options], Result], /
    ) -> BatchActor[Context, Message, Options, Result]: ...


def batch_actor[Message](
    *,
    queue: str,
    message: type[Message],
    name: str | None = None,
    max_events: int | None = None,
    low_priority: bool = False,
) -> _Decorator[Message]:
    """
    Make `handler(transactions, messages, **options)` the actor for batches of one message type.

    The messages are acknowledged when the handler returns. A handler of events may return `Deferral`s, whose
    messages are redelivered later.

    Args:
        queue: a queue of the topology.
        message: an `InternalCommand`, selected by the AMQP type; or `InboundEvent`, for all authenticated
            events of an inbound queue.
        name: the `actor` label in metrics. The default is the command's name, or else the handler's.
        max_events: the most events per call, and so per transaction. The default is `HOLDFAST_BATCH_BOUND`.
        low_priority: see `HoldfastBroker.declare_batch_actor`.
    """

    def decorate[Context, **Options, Result](
        fn: Callable[Concatenate[Context, Sequence[Message], Options], Result], /
    ) -> BatchActor[Context, Message, Options, Result]:
        default = message.NAME if issubclass(message, InternalCommand) else fn.__name__
        return BatchActor(
            fn=fn,
            name=name or default,
            queue=queue,
            message=message,
            max_events=max_events,
            low_priority=low_priority,
        )

    return decorate


def _exit_under_dramatiq_cli() -> None:
    """Exit if `dramatiq workers.…` is running: it would report "ready" and consume nothing."""
    modules = [argument.partition(":")[0] for argument in sys.argv[1:] if argument.startswith("workers.")]
    if "dramatiq.cli" in sys.modules and modules:
        module = modules[0] if modules[0].endswith((".worker", ".bank_events")) else "workers.NAME.worker"
        sys.stderr.write(
            "The `dramatiq` command cannot start a Holdfast worker, which has its own broker, start-up checks"
            f" and shutdown. Run `python -m {module}`; the Procfile lists all workers.\n"
        )
        sys.exit(2)


# Every worker and every handler imports this module.
_exit_under_dramatiq_cli()
