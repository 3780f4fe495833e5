"""Messages received, waiting, published and quarantined."""

from sqlalchemy import (
    BigInteger,
    Boolean,
    CheckConstraint,
    Column,
    Double,
    Identity,
    Index,
    Integer,
    LargeBinary,
    Table,
    Text,
    UniqueConstraint,
    Uuid,
    text,
)
from sqlalchemy.dialects.postgresql import ARRAY, JSON, JSONB

from infra.postgres.states import RecordState
from infra.postgres.tables.columns import is_one_of, metadata, moment, written_by
from schemas.answers import ANSWERS

# `schemas.answers.ANSWERS` in SQL.
IS_ANSWER = f"type IN ({', '.join(repr(type_) for type_ in sorted(ANSWERS))})"
# An event's transaction id; events older than that column come first.
FEED_POSITION = "COALESCE(xact, '0'::xid8)"


# The trace of each inbound event, so that later work can join it. Written only if tracing is on.
trace_contexts = Table(
    "trace_contexts",
    metadata,
    Column("source", Text, primary_key=True),
    Column("event_id", Text, primary_key=True),
    Column("traceparent", Text, nullable=False),
    moment("recorded_at"),
    # Finds the oldest rows for cleanup.
    Index("trace_contexts_recorded_at_idx", "recorded_at", postgresql_using="brin"),
)

# The id, content hash and answer of each inbound event, so that a duplicate gets the first answer.
inbox = Table(
    "inbox",
    metadata,
    Column("source", Text, primary_key=True),
    Column("event_id", Text, primary_key=True),
    Column("type", Text, nullable=False),
    Column("content_hash", LargeBinary, nullable=False),
    # The event that answers it, now or later; re-published for a duplicate.
    Column("answer_id", Uuid, nullable=True),
    moment("received_at", default_now=True),
    # The signed messages that carried it; null for events accepted by an earlier release.
    Column("proof_id", Uuid, nullable=True),
    # The events of a period, for retention.
    Index(None, "received_at", postgresql_using="brin", postgresql_with={"autosummarize": "on"}),
)

# The signed messages that authorised the inbox's events: see infra/messaging/signed_messages.py.
signed_messages = Table(
    "signed_messages",
    metadata,
    Column("proof_id", Uuid, primary_key=True),
    moment("received_at"),
    # The number of inbox events that these messages carried.
    Column("events", Integer, nullable=False),
    Column("is_sealed", Boolean, nullable=False),
    Column("messages", LargeBinary, nullable=False),
    # When their encrypted payloads were verified and deleted.
    moment("proven_at", nullable=True),
    # Messages whose encrypted payloads the relay has yet to verify and delete.
    Index(
        "signed_messages_unproven_idx",
        "proof_id",
        postgresql_where=text("is_sealed AND proven_at IS NULL"),
    ),
)

# Requests repeated by another event before the answer exists; the relay sends the answer later.
asked_again = Table(
    "asked_again",
    metadata,
    Column("answer_id", Uuid, primary_key=True),
    Column("event_id", Text, primary_key=True),
    Column("shop_id", Text, nullable=False),
    moment("asked_at"),
)

# Authentic events that left their queue for a retry lane or a dead-letter queue; see workers/ordering.
pending_events = Table(
    "pending_events",
    metadata,
    Column("source", Text, primary_key=True),
    Column("event_id", Text, primary_key=True),
    Column("type", Text, nullable=False),
    Column("queue", Text, nullable=False),
    # The message's signature header, by which its dead letter is found.
    Column("signature", Text, nullable=False),
    # The orders, disputes and sellers whose work waits for the event.
    Column("subjects", ARRAY(Text), nullable=False),
    # The queue that a deferred event waits for.
    Column("awaits", Text, nullable=True),
    Column("has_failed", Boolean, nullable=False),
    # The event reached the broker between these two. `arrived_after` is null if no lower bound is known.
    moment("first_seen_at", default_now=True),
    moment("arrived_after", nullable=True),
    Index(None, "subjects", postgresql_using="gin"),
)

# The messages that carry pending events, in case a delay queue loses them; deleted with their last event.
pending_messages = Table(
    "pending_messages",
    metadata,
    # SHA-256 of the signature and the body.
    Column("digest", LargeBinary, primary_key=True),
    Column("queue", Text, nullable=False),
    Column("type", Text, nullable=False),
    Column("is_batch", Boolean, nullable=False),
    Column("webhook_id", Text, nullable=False),
    Column("webhook_timestamp", Text, nullable=False),
    Column("signature", Text, nullable=False),
    Column("body", LargeBinary, nullable=False),
    Column("is_sealed", Boolean, nullable=False),
    Column("is_replayed", Boolean, nullable=False),
    Column("attempt", Integer, nullable=False),
    moment("stored_at", default_now=True),
    # The latest time at which its delayed or resent copy should be back in the queue.
    moment("due_at"),
)

# Commands that the relay sends once `awaits` are processed until `since` and `subject` has no pending event.
deferred_commands = Table(
    "deferred_commands",
    metadata,
    Column("deferred_id", Uuid, primary_key=True),
    Column("queue", Text, nullable=False),
    Column("command", Text, nullable=False),
    Column("ids", ARRAY(Uuid), nullable=False),
    Column("awaits", ARRAY(Text), nullable=False),
    moment("since"),
    Column("subject", Text, nullable=True),
    moment("deferred_at", default_now=True),
)

# Every message that reached the queue before `processed_until` has been processed, or is pending.
queue_progress = Table(
    "queue_progress",
    metadata,
    Column("queue", Text, primary_key=True),
    moment("processed_until"),
)

# The events in each inbound queue's ready messages, as a relay has last counted them.
queue_backlogs = Table(
    "queue_backlogs",
    metadata,
    Column("queue", Text, primary_key=True),
    Column("events", BigInteger, nullable=False),
    moment("oldest_at", nullable=True),
    # After this the count is ignored, because no relay has confirmed it.
    moment("expires_at"),
    # The next count replaces a lost one, and none must wait for a standby.
    prefixes=["UNLOGGED"],
)

# The last probe before which each consumer has finished everything; see infra/rabbitmq/probes.py.
probe_reports = Table(
    "probe_reports",
    metadata,
    Column("queue", Text, primary_key=True),
    Column("consumer_id", Uuid, primary_key=True),
    moment("subscribed_at"),
    moment("observed_from"),
    moment("observed_until"),
    Column("consumers", Integer, nullable=False),
)

# The leases of queues' consumers. Work that waits for a queue awaits the consumers that hold one.
consumer_leases = Table(
    "consumer_leases",
    metadata,
    Column("queue", Text, primary_key=True),
    Column("consumer_id", Uuid, primary_key=True),
    # Since when this lease and those that it overlapped have been held without a gap.
    moment("acquired_at"),
    moment("expires_at"),
    # The process id and host, for operators; null if an earlier release holds the lease.
    Column("holder", Text, nullable=True),
    # A failover must lose all leases rather than only the newest, and a renewal must not wait for a standby.
    prefixes=["UNLOGGED"],
)

# Outbound events as they are published to shops.
events = Table(
    "events",
    metadata,
    Column("event_id", Uuid, primary_key=True),
    Column("shop_id", Text, nullable=False),
    Column("type", Text, nullable=False),
    moment("occurred_at"),
    # JSON, not JSONB: a re-published event must have the same text.
    Column("data", JSON, nullable=False),
    written_by(),
    # An ordinary order has four events. Each enters the primary key and these three indexes, and no other.
    Index(None, "xact"),  # new rows of all shops, for the hash chain and retention
    Index(None, "shop_id", "occurred_at"),  # replays of events and webhooks, and the feed's start by time
    Index("events_feed_idx", "shop_id", text(FEED_POSITION), "event_id"),  # the HTTP API's feed
    # Answers to queries, which are deleted after a week.
    Index("events_answers_idx", "occurred_at", postgresql_where=text(IS_ANSWER)),
    # Events that reported a withdrawal as pending; every audit checks them.
    Index("events_pending_idx", "shop_id", postgresql_where=text("type = 'withdrawal.pending'")),
    # Rejections of messages about an order or a withdrawal, for `holdfast trace`.
    Index(
        "events_refusals_idx",
        "shop_id",
        text("(coalesce(data ->> 'order_id', data ->> 'withdrawal_id'))"),
        postgresql_where=text("type IN ('order.rejected', 'withdrawal.rejected')"),
    ),
)

# The query rate limit: each shop's remaining quota and its timestamp.
question_allowances = Table(
    "question_allowances",
    metadata,
    Column("shop_id", Text, primary_key=True),
    Column("questions", Double, nullable=False, server_default=text("0")),
    moment("counted_at", nullable=True),
)

# Commands and events to publish, written in the transaction that caused them.
outbox = Table(
    "outbox",
    metadata,
    Column("outbox_id", BigInteger, Identity(always=True), primary_key=True),
    Column("queue", Text, nullable=True),
    Column("command", Text, nullable=True),
    Column("arguments", JSON, nullable=True),
    Column("delay_ms", BigInteger, nullable=False, server_default="0"),
    Column("shop_id", Text, nullable=True),
    Column("type", Text, nullable=True),
    Column("event_ids", ARRAY(Uuid), nullable=True),
    moment("created_at", default_now=True),
    moment("next_attempt_at"),
    Column("attempts", Integer, nullable=False, server_default="0"),
    moment("published_at", nullable=True),
    CheckConstraint(
        "(queue IS NOT NULL AND command IS NOT NULL AND arguments IS NOT NULL AND event_ids IS NULL)"
        " OR (queue IS NULL AND shop_id IS NOT NULL AND type IS NOT NULL AND event_ids IS NOT NULL)",
        name="command_or_events",
    ),
    CheckConstraint("delay_ms >= 0", name="delay"),
    # Unpublished rows for the relay: commands, which have no shop, and each shop's events, oldest first.
    Index("outbox_waiting_idx", "shop_id", "next_attempt_at", postgresql_where=text("published_at IS NULL")),
    # The earliest due row of all shops, for the health check.
    Index("outbox_unpublished_idx", "next_attempt_at", postgresql_where=text("published_at IS NULL")),
    # Published rows, which are deleted after the retention period.
    Index("outbox_published_idx", "published_at", postgresql_using="brin"),
)

# Shops whose queues refused the last publish, and the time of the next attempt.
full_queues = Table(
    "full_queues",
    metadata,
    Column("shop_id", Text, primary_key=True),
    moment("since"),
    moment("probe_at"),
    Column("probes", Integer, nullable=False, server_default="0"),
)

# Ranges of events taken out of the outbox until their shop consumes again; each starts after (since,
# after_id).
set_aside_events = Table(
    "set_aside_events",
    metadata,
    Column("shop_id", Text, primary_key=True),
    moment("since"),
    Column("after_id", Uuid, nullable=False),
    moment("until"),
    Column("events", BigInteger, nullable=False),
)

# Quarantined, dead-lettered and orphaned messages, which operators can replay or discard.
recorded_messages = Table(
    "recorded_messages",
    metadata,
    Column("record_id", Uuid, primary_key=True),
    Column("kind", Text, nullable=False),
    Column("queue", Text, nullable=False),
    Column("exchange", Text, nullable=False),
    Column("routing_key", Text, nullable=False),
    Column("content_type", Text, nullable=True),
    Column("message_type", Text, nullable=True),
    Column("headers", JSONB, nullable=False),
    Column("body", LargeBinary, nullable=False),
    Column("fingerprint", LargeBinary, nullable=False),
    Column("reason", Text, nullable=False),
    Column("detail", Text, nullable=False),
    Column("state", Text, nullable=False, server_default=RecordState.OPEN.value),
    Column("times_seen", BigInteger, nullable=False, server_default="1"),
    moment("first_seen_at", default_now=True),
    moment("last_seen_at", default_now=True),
    moment("closed_at", nullable=True),
    # The sender as authenticated by a signature or by RabbitMQ; used for the quarantine quotas.
    Column("sender", Text, nullable=False, server_default=""),
    CheckConstraint("kind IN ('quarantine', 'dead_letter', 'orphan')", name="kind"),
    CheckConstraint(is_one_of("state", RecordState), name="state"),
    UniqueConstraint("fingerprint"),  # the same message seen again is counted, not stored again
    Index(None, "state", "reason"),  # `holdfast quarantine list`, in bulk by reason
    Index("recorded_messages_failed_idx", "first_seen_at", postgresql_where=text("kind <> 'quarantine'")),
)

# Messages that arrived while quarantine was full: counted, not stored. Senders are authenticated or '', so
# there are few rows.
quarantine_overflow = Table(
    "quarantine_overflow",
    metadata,
    Column("sender", Text, primary_key=True),
    Column("reason", Text, primary_key=True),
    Column("messages", BigInteger, nullable=False),
    Column("bytes", BigInteger, nullable=False),
    moment("first_seen_at"),
    moment("last_seen_at"),
    Column("last_fingerprint", LargeBinary, nullable=False),
)

# The overdue scan's watermarks, so that it never reads all of history.
sweep_marks = Table(
    "sweep_marks",
    metadata,
    Column("what", Text, primary_key=True),
    moment("settled_until"),
)
