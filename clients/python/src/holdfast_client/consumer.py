"""The role that receives a shop's events."""

import asyncio
import contextvars
import hashlib
import inspect
import signal
import threading
import time
from collections.abc import Awaitable, Callable, Iterator
from concurrent.futures import Future
from contextlib import contextmanager
from dataclasses import dataclass, field
from types import FrameType
from typing import Self, cast

from holdfast_client.broker import Broker
from holdfast_client.errors import BadKey, BadSignature
from holdfast_client.event_types import AnyEvent
from holdfast_client.events import Event, parse_events
from holdfast_client.keys import HoldfastKeys, StrPath, check_shop_id
from holdfast_client.outages import log
from holdfast_client.shop_file import ShopFile
from holdfast_client.subscription import Message, Subscription
from holdfast_client.watchdog import Watchdog

_PREFETCH = 100
_MAX_PREFETCH = 2000  # the most that a quorum queue delivers at once
_FIRST_RETRY_SECONDS = 1.0
_LONGEST_RETRY_SECONDS = 60.0


class Consumer:
    """
    Receives one shop's events from its queue. Any number may run, and each event goes to one of them.

    Delivery is at least once and unordered. A consumer stores nothing, and needs no signing key.
    """

    def __init__(
        self, broker_url: str, *, shop: str, holdfast_keys: StrPath, prefetch: int = _PREFETCH
    ) -> None:
        """
        Read Holdfast's keys; the broker is connected by `run`.

        Args:
            broker_url: as for a `Publisher`.
            shop: the shop's id.
            holdfast_keys: the file from `holdfast keys public --json`; it may be replaced while running.
            prefetch: how many unacknowledged messages it holds. If that many keep failing, it gets no others.

        Raises:
            BadKey: the keys' file is missing or malformed.
            ValueError: the shop's id, the URL or `prefetch` is unusable.
        """
        if type(prefetch) is not int or not 1 <= prefetch <= _MAX_PREFETCH:
            raise ValueError(f"prefetch must be an integer from 1 to {_MAX_PREFETCH}")
        self._queue_name = f"events.{check_shop_id(shop)}"
        self._broker = Broker(broker_url)
        self._keys = HoldfastKeys(holdfast_keys)
        self._prefetch = prefetch
        self._running: set[Subscription] = set()
        self._is_stopping = False

    @classmethod
    def from_file(cls, path: StrPath, *, prefetch: int = _PREFETCH) -> Self:
        """Return the consumer for the file that `holdfast shop create` writes; see the constructor."""
        file = ShopFile.read(path)
        return cls(file.require_broker_url(), shop=file.shop, holdfast_keys=file.path, prefetch=prefetch)

    def run(self, handle: Callable[[AnyEvent], object]) -> None:
        """
        Call `handle` for each event, one at a time and in this thread, until `stop` or SIGTERM.

        A message is acknowledged once `handle` has returned for each of its events. If it raises, that event
        is logged and tried again after 1 to 60 seconds, while the others go on. Outages are waited out.
        A call that takes long is logged, but never interrupted.

        Raises:
            Refused: the broker rejects the login, or the shop has no queue.
            TypeError: `handle` is a coroutine or generator function, whose call would handle nothing.
        """
        with self._subscription() as subscription:
            _Dispatcher(subscription, self._queue_name, self._keys, handle).run()

    async def run_async(self, handle: Callable[[AnyEvent], Awaitable[object]]) -> None:
        """Like `run`, but await `handle` on this event loop. Cancelling it finishes the current message."""
        loop = asyncio.get_running_loop()

        async def call(event: AnyEvent) -> object:
            result: object = handle(event)
            return await result if inspect.isawaitable(result) else result

        def call_on_loop(event: AnyEvent) -> object:
            return asyncio.run_coroutine_threadsafe(call(event), loop).result()

        with self._subscription() as subscription:
            dispatcher = _Dispatcher(subscription, self._queue_name, self._keys, call_on_loop)
            running = asyncio.wrap_future(_start_daemon(dispatcher.run))
            try:
                await asyncio.shield(running)
            except asyncio.CancelledError:
                subscription.stop()
                await running
                raise

    def stop(self) -> None:
        """
        Make `run` return after the current message, or at once if it has not begun yet.

        A handler, a signal handler or another thread may call this.
        """
        self._is_stopping = True
        for subscription in list(self._running):
            subscription.stop()

    @contextmanager
    def _subscription(self) -> Iterator[Subscription]:
        subscription = Subscription(self._broker, self._queue_name, self._prefetch)
        self._running.add(subscription)
        if self._is_stopping:
            subscription.stop()
        try:
            with _on_sigterm(subscription.stop):
                yield subscription
        finally:
            self._running.remove(subscription)
            if not self._running:
                self._is_stopping = False


@dataclass(slots=True)
class _Progress:
    """Which events of a message are handled, and how long to wait if one fails again."""

    handled_ids: set[str] = field(default_factory=set)
    retry_seconds: float = 0


class _Dispatcher:
    """Verifies a subscription's messages, and passes their events to a handler."""

    def __init__(
        self,
        subscription: Subscription,
        queue_name: str,
        keys: HoldfastKeys,
        handle: Callable[[AnyEvent], object],
    ) -> None:
        self._subscription = subscription
        self._queue_name = queue_name
        self._keys = keys
        self._handle = handle
        self._watchdog = Watchdog()
        # By the body's hash, so that a message which comes back after a requeue continues where it was.
        self._unfinished: dict[bytes, _Progress] = {}

    def run(self) -> None:
        with self._subscription, self._watchdog:
            while (message := self._subscription.take()) is not None:
                self._process(message)

    def _process(self, message: Message) -> None:
        key = hashlib.sha256(message.body).digest()
        progress = self._unfinished.pop(key, None)
        # `events.requested` can send the same bytes as a new message, which must be handled whole.
        if progress is None or not (message.has_failed or message.is_redelivered):
            progress = _Progress()
        doubled = max(2 * progress.retry_seconds, _FIRST_RETRY_SECONDS)
        progress.retry_seconds = min(doubled, _LONGEST_RETRY_SECONDS)
        if self._handle_events(message, progress) and self._subscription.holds(message):
            self._subscription.acknowledge(message)
            return
        self._unfinished[key] = progress
        if len(self._unfinished) > _MAX_PREFETCH:
            del self._unfinished[next(iter(self._unfinished))]
        is_new_failure = not message.has_failed
        self._subscription.postpone(message, time.monotonic() + progress.retry_seconds)
        if is_new_failure and self._subscription.is_full_of_failures():
            log.error(
                "failing messages fill the prefetch: this consumer gets no others from %s until one"
                " succeeds. Fix the cause, or raise `prefetch`",
                self._queue_name,
            )

    def _handle_events(self, message: Message, progress: _Progress) -> bool:
        """Try each event that is not handled yet; return whether all are handled now."""
        try:
            self._keys = self._keys.verify(message.headers, message.body, self._queue_name)
            events = parse_events(message.body)
        except (BadKey, BadSignature, ValueError) as error:
            log.error("%s; trying again in %g s", error, progress.retry_seconds)
            return False
        for event in events:
            # After a lost connection, another consumer may have the message already.
            if event.id not in progress.handled_ids and self._subscription.holds(message):
                self._handle_event(event, progress)
        return all(event.id in progress.handled_ids for event in events)

    def _handle_event(self, event: Event, progress: _Progress) -> None:
        try:
            with self._watchdog.watching(event):
                result = self._handle(cast("AnyEvent", event))
        except Exception:  # noqa: BLE001 - no failure of one event may stop the others
            log.exception(
                "handling %s %s failed; trying again in %g s", event.type, event.id, progress.retry_seconds
            )
            return
        if inspect.isawaitable(result) or inspect.isgenerator(result) or inspect.isasyncgen(result):
            if inspect.iscoroutine(result):
                result.close()
            raise TypeError(
                "the handler returned a coroutine or generator, so it has handled nothing: give an"
                " `async def` handler to `run_async`, and do not yield"
            )
        progress.handled_ids.add(event.id)


def _start_daemon(run: Callable[[], object]) -> Future[object]:
    """Call a function in a new thread. An executor's would keep a process alive whose loop has stopped."""
    outcome: Future[object] = Future()
    outcome.set_running_or_notify_cancel()

    def call() -> None:
        try:
            outcome.set_result(run())
        except BaseException as error:  # noqa: BLE001 - whoever waits for the outcome gets it
            outcome.set_exception(error)

    context = contextvars.copy_context()
    threading.Thread(target=context.run, args=[call], name="holdfast-handler", daemon=True).start()
    return outcome


@contextmanager
def _on_sigterm(stop: Callable[[], None]) -> Iterator[None]:
    """Call `stop` at SIGTERM, and then the program's own handler. Only the main thread gets signals."""
    previous = signal.getsignal(signal.SIGTERM)
    if threading.current_thread() is not threading.main_thread() or previous is None:
        yield
        return
    is_running = True

    def on_signal(number: int, frame: FrameType | None) -> None:
        stop()
        if callable(previous):
            previous(number, frame)
        elif not is_running:
            # A handler that was installed later, and ended later, has put this one back.
            signal.signal(number, previous)
            signal.raise_signal(number)

    signal.signal(signal.SIGTERM, on_signal)
    try:
        yield
    finally:
        is_running = False
        if signal.getsignal(signal.SIGTERM) is on_signal:
            signal.signal(signal.SIGTERM, previous)
