"""The inbound stream of a restored database, for tests of handlers and of the replay's verification."""

from msgspec.structs import replace

from infra.rabbitmq.kept_inbound import KeptMessage
from infra.rabbitmq.messages import Delivery
from infra.rabbitmq.topology import QUEUE_OF_EVENT
from schemas.envelope import BATCH_CONTENT_TYPE, SINGLE_CONTENT_TYPE
from tests.integration.workers.payout.identity.passwords.replay_steps import poll
from workers.recovery.replay.store import find_arrivals
from workers.recovery.replay.stream_events import LostPeriod
from workers.recovery.replay.verification import Verifier


def deliver(harness, event):
    {
        "payment.intake": harness.send_orders,
        "payment.bank": harness.send_bank_events,
        "escrow.dispute": harness.send_buyer_requests,
        "payout.seller": harness.send_seller_requests,
        "payout.withdrawal": harness.seller_withdraws,
    }[QUEUE_OF_EVENT[event.envelope.type]](event)


def verify(harness, events, *, since, lost=None, is_automatic=True, forged=()):
    """Verify a replay of a stream with these events, or of its first `lost` ones; `forged` has offsets."""

    def read(offset, end):
        yield [_kept(number, events[number]) for number in range(offset, end)]

    def republish(messages, is_done):
        for message in messages:
            deliver(harness, replace(events[message.offset], is_replayed=True))
        poll(harness)
        assert is_done()

    period = LostPeriod(since, since if is_automatic else harness.value("SELECT max(asked_at) FROM replays"))
    verifier = Verifier(
        engine=harness.engine,
        period=period,
        read=read,
        is_authentic=lambda message: message.offset not in forged,
        republish=republish,
    )
    return verifier.verify(0, len(events) if lost is None else lost, lambda: len(events))


def _kept(offset, event):
    body = event.message.body
    form = BATCH_CONTENT_TYPE if body.startswith(b"[") else SINGLE_CONTENT_TYPE
    return KeptMessage(
        offset,
        Delivery(
            queue_name="kept",
            exchange="inbound",
            routing_key=event.envelope.type,
            body=body,
            content_type=form,
        ),
    )


class Stream:
    """An inbound stream. The restore point is the moment of its creation."""

    def __init__(self, harness):
        self.harness = harness
        self.events = []
        self.since = harness.value("SELECT clock_timestamp()")

    def lose(self, *events):
        self.events += events

    def receive(self, *events):
        for event in events:
            self.events.append(event)
            deliver(self.harness, event)

    def replay(self, **options):
        """Republish what the relay would, and return the findings."""
        for offset, event in enumerate(self.events):
            with self.harness.engine.connect() as connection:
                is_wanted = find_arrivals(connection, [event.key]).get(event.key, True)
            if is_wanted and offset not in options.get("forged", ()):
                deliver(self.harness, replace(event, is_replayed=True))
                poll(self.harness, rounds=2)
        return list(verify(self.harness, self.events, since=self.since, **options).findings)
