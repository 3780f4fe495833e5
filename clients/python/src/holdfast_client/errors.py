"""The client's errors."""

from holdfast_client.events import Event


class HoldfastError(Exception):
    """The base class of this package's errors."""


class BadKey(HoldfastError):
    """A key or key file is missing or malformed."""


class BadSignature(HoldfastError):
    """A message in the shop's queue is not signed by a known key of Holdfast. It stays in the queue."""


class Refused(HoldfastError):
    """The broker refuses the login, the queue or the event type; a retry will not help."""


class Unavailable(HoldfastError):
    """
    The broker could not be reached, sent no confirm, or allowed no further connection in time.

    If `event_id` is set, that event may or may not have been published: send it again with the same id.
    """

    event_id: str | None = None


class NoAnswer(HoldfastError):
    """No answer arrived in time. This is not a rejection: Holdfast may still act on the event."""

    def __init__(self, event_id: str, seconds: float) -> None:
        super().__init__(
            f"no answer to event {event_id} within {seconds:g} s. Wait again, or find the cause:\n"
            "- an unregistered key or a malformed id: `holdfast quarantine list` shows the event\n"
            "- a webhook or --discard takes the shop's events: see `holdfast shop webhook show SHOP`\n"
            "- a worker is stopped or behind: see `holdfast doctor`\n"
            "- otherwise, a client with another store has received the answer"
        )
        self.event_id = event_id


class Rejected(HoldfastError):
    """Holdfast answered with a rejection, which is in `event`."""

    def __init__(self, event: Event) -> None:
        self.event = event
        self.reason: str = event.data["reason"]
        detail = event.data.get("detail")
        super().__init__(f"{event.type}: {self.reason}" + (f" ({detail})" if detail else ""))
