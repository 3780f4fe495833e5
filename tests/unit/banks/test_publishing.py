"""Bank events fit the message size limits, however long the payers' texts are."""

from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Any

from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from banks.publishing import BankEvent, EventPublisher
from infra.rabbitmq.messages import Outgoing, PublishOutcome
from schemas.envelope import MAX_BATCH_EVENTS, parse_message


@dataclass
class Broker:
    """Confirms and records every message."""

    messages: list[Outgoing] = field(default_factory=list)

    def publish(self, messages: Sequence[Outgoing], **_: Any) -> list[PublishOutcome]:
        self.messages += messages
        return [PublishOutcome.CONFIRMED] * len(messages)


@dataclass
class EventSource:
    emitted: list[str] = field(default_factory=list)

    def mark_published(self, events: Sequence[BankEvent], _message_id: str) -> None:
        self.emitted += [event.id for event in events]


def test_events_with_long_texts_are_split_into_messages_within_the_limit() -> None:
    """A message above the size limit would be quarantined with all its credits."""
    texts = {name: "\U0001f4b6" * most for name, most in (("text", 500), ("bank_reference", 140))}
    quoted = dict.fromkeys(("end_to_end_id", "entry_reference"), "💶" * 140)
    events = [
        BankEvent(f"credited-{number}", "bank.credited", "2026-12-18T12:00:00Z", {**texts, **quoted})
        for number in range(MAX_BATCH_EVENTS)
    ]
    broker = Broker()
    source = EventSource()
    publisher = EventPublisher(source, broker, Ed25519PrivateKey.generate(), "/banks/haus")  # type: ignore[arg-type]
    assert publisher._publish(events)
    read = [parse_message(message.body, message.content_type) for message in broker.messages]
    assert (
        [envelope.id for batch in read for envelope in batch]
        == source.emitted
        == [event.id for event in events]
    )
