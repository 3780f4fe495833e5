"""The client's errors."""

from holdfast_client.events import Event


class HoldfastError(Exception):
    """The base class of this package's errors. They can be pickled, as task queues require."""

    def __reduce__(self) -> tuple[object, ...]:
        # By default the constructor would be called with the message, which not all of them take.
        return _restore, (type(self), self.args), vars(self)


def _restore(kind: type[HoldfastError], args: tuple[object, ...]) -> HoldfastError:
    error = kind.__new__(kind)
    error.args = args
    return error


class BadKey(HoldfastError):
    """A key or key file is missing or malformed."""


class BadSignature(HoldfastError):
    """A message in the shop's queue is not signed by a known key of Holdfast. It stays in the queue."""


class Refused(HoldfastError):
    """The broker or the API refuses the login, key, clock, queue or event type; a retry will not help."""


class InvalidData(HoldfastError, ValueError):
    """An event violates its schema, and was not published."""


class Unavailable(HoldfastError):
    """
    The broker or the API could not be reached, sent no confirm, or was at a limit until the time was up.

    If `event_id` is set, that event may or may not have been published: send it again with the same id.
    """

    event_id: str | None = None


class NoAnswer(HoldfastError):
    """No answer arrived in time. This is not a rejection: Holdfast may still act on the event."""

    def __init__(self, event_id: str, seconds: float, advice: str) -> None:
        super().__init__(f"no answer to event {event_id} within {seconds:g} s. {advice}")
        self.event_id = event_id


class RefundBlocked(HoldfastError):
    """A refund at Stripe must wait, or needs a person's decision. The message says which."""


class Rejected(HoldfastError):
    """Holdfast answered with a rejection, which is in `event`."""

    def __init__(self, event: Event) -> None:
        self.event = event
        self.reason: str = event.data["reason"]
        detail = event.data.get("detail")
        super().__init__(f"{event.type}: {self.reason}" + (f" ({detail})" if detail else ""))
