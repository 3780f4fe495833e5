"""Webhook endpoints and deliveries."""

from sqlalchemy import Boolean, Column, Computed, Index, Integer, LargeBinary, Table, Text, Uuid, text
from sqlalchemy.dialects.postgresql import ARRAY, JSON

from infra.postgres.tables.columns import metadata, moment

# The shops whose queues the `webhooks` process consumes. Without a URL, it discards their messages.
webhook_endpoints = Table(
    "webhook_endpoints",
    metadata,
    Column("shop_id", Text, primary_key=True),
    Column("url", Text, nullable=True),
    # Empty for all types.
    Column("types", ARRAY(Text), nullable=False),
    # Leaves out the events that are `reply_only`.
    Column("facts_only", Boolean, nullable=False, server_default=text("false")),
)

# The encrypted secrets that sign a shop's webhooks: the current one, and earlier ones during a rotation.
webhook_secrets = Table(
    "webhook_secrets",
    metadata,
    Column("shop_id", Text, primary_key=True),
    Column("secret_id", Uuid, primary_key=True),
    Column("secret_encrypted", LargeBinary, nullable=False),
    # Identifies the encryption key, for operators, who may not read the ciphertext.
    Column("encrypted_under", LargeBinary, Computed("substr(secret_encrypted, 1, 9)", persisted=True)),
    # Null for the current secret.
    moment("not_after", nullable=True),
)

# The health of each shop's endpoint, the process that sends to it, and how far its events are covered.
webhook_states = Table(
    "webhook_states",
    metadata,
    Column("shop_id", Text, primary_key=True),
    # The process that is sending for the shop.
    Column("sender_id", Uuid, nullable=True),
    Column("failure_score", Integer, nullable=False, server_default="0"),
    # Set while the endpoint is down.
    moment("probe_at", nullable=True),
    Column("last_status", Text, nullable=True),
    moment("last_attempt_at", nullable=True),
    moment("last_delivered_at", nullable=True),
    # Every wanted event from the endpoint's creation up to this time has had a delivery.
    moment("checked_until"),
    # When the shop's queue was last seen empty.
    moment("drained_at", nullable=True),
)

# Events that wait for delivery to a shop's endpoint, or were just delivered, with their attempts.
webhook_deliveries = Table(
    "webhook_deliveries",
    metadata,
    Column("shop_id", Text, primary_key=True),
    Column("event_id", Uuid, primary_key=True),
    Column("type", Text, nullable=False),
    moment("occurred_at"),
    Column("data", JSON, nullable=False),
    moment("queued_at", default_now=True),
    Column("attempts", Integer, nullable=False, server_default="0"),
    moment("next_attempt_at"),
    Column("last_status", Text, nullable=True),
    # When it was delivered. A test event also ends if it fails.
    moment("ended_at", nullable=True),
    # When its first attempt failed. Older releases leave it out or stale, and `queued_at` then applies.
    moment("first_failed_at", nullable=True),
    # How often another event's success may still bring its retry forward.
    Column("catch_ups_left", Integer, nullable=False, server_default="5"),
    # A shop's next requests.
    Index(
        "webhook_deliveries_due_idx", "shop_id", "next_attempt_at", postgresql_where=text("ended_at IS NULL")
    ),
    # Retries that a success brings forward.
    Index(
        "webhook_deliveries_catch_up_idx",
        "shop_id",
        "next_attempt_at",
        postgresql_where=text("ended_at IS NULL AND attempts > 0 AND catch_ups_left > 0"),
    ),
    # Rows to delete.
    Index(
        "webhook_deliveries_ended_idx",
        "shop_id",
        "occurred_at",
        postgresql_where=text("ended_at IS NOT NULL"),
    ),
)

# The heartbeats of running `webhooks` processes.
webhook_processes = Table(
    "webhook_processes",
    metadata,
    Column("process_id", Uuid, primary_key=True),
    moment("seen_at"),
)
