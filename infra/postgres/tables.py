"""
The tables, as SQLAlchemy Core definitions.

The migrations build the schema. This module gives queries their types, and a test compares the two. Comments
state what each index is for; the database has no other indexes.
"""

from collections.abc import Iterable, Sequence
from enum import StrEnum

from sqlalchemy import (
    BigInteger,
    Boolean,
    CheckConstraint,
    Column,
    Computed,
    Date,
    DateTime,
    Double,
    Identity,
    Index,
    Integer,
    LargeBinary,
    MetaData,
    Numeric,
    SmallInteger,
    Table,
    Text,
    UniqueConstraint,
    Uuid,
    func,
    text,
)
from sqlalchemy.dialects.postgresql import ARRAY, JSON, JSONB
from sqlalchemy.types import UserDefinedType

from infra.postgres.names import are_different_people
from infra.postgres.references import comparable_sql
from infra.postgres.states import LossState, ProposalState, RecordState
from ledger.states import (
    AttemptState,
    DisputeState,
    EndVerdict,
    HoldState,
    LineState,
    PaymentState,
    RefundState,
    ReplayState,
    SellerPayoutState,
    ShopPayoutState,
    ShopState,
    TransferState,
    WithdrawalState,
)
from schemas.answers import ANSWERS

metadata = MetaData(
    naming_convention={
        "pk": "%(table_name)s_pkey",
        "uq": "%(table_name)s_%(column_0_N_name)s_key",
        "ix": "%(table_name)s_%(column_0_N_name)s_idx",
        "ck": "%(table_name)s_%(constraint_name)s_check",
    }
)


class Xid8(UserDefinedType[int]):
    """PostgreSQL's 64-bit transaction id; the only value here that shows what is certainly committed."""

    cache_ok = True

    def get_col_spec(self, **_: object) -> str:
        return "xid8"


def _instruction_columns() -> list[Column[str]]:
    """The currency that buyers are asked to pay into an account, and its details for them."""
    return [Column(name, Text, nullable=True) for name in ("receives_currency", "holder", "bic", "bank_code")]


def _moment(name: str, *, nullable: bool = False, default_now: bool = False) -> Column[object]:
    # clock_timestamp(), not now(): a row is booked when it is written, not when its transaction began.
    return Column(
        name,
        DateTime(timezone=True),
        nullable=nullable,
        server_default=func.clock_timestamp() if default_now else None,
    )


def _written_by() -> Column[int]:
    """Return the column for the writing transaction, which the hash chain follows; null in older rows."""
    return Column("xact", Xid8, nullable=True, server_default=text("pg_current_xact_id()"))


def _dual_control_columns() -> Sequence[Column[object]]:
    """Return the dual-control columns: the maker's proposal and the checker's decision, with reasons."""
    return (
        Column("proposed_by", Text, nullable=False),
        Column("proposed_why", Text, nullable=False),
        _moment("proposed_at"),
        Column("decided_by", Text, nullable=True),
        Column("decided_why", Text, nullable=True),
        _moment("decided_at", nullable=True),
    )


def _minor(name: str) -> Column[int]:
    """Return a column of minor units that defaults to 0."""
    return Column(name, BigInteger, nullable=False, server_default="0")


def _booking_columns() -> Sequence[Column[object]]:
    """Return the columns of a statement line that do not come from the bank."""
    return (
        # The registered operating account whose cash the line moved.
        Column("cash_account", Text, nullable=True),
        # How the line was booked out of suspense, if it neither funds an order nor reverses a credit.
        Column("booked_as", Text, nullable=True),
        # When the line was compared with our bank instructions.
        _moment("judged_at", nullable=True),
        # For a part of a split line: the whole line, which is the only one that the bank knows.
        Column("part_of", Text, nullable=True),
    )


def _optional_line_columns() -> Sequence[Column[object]]:
    """Return the optional columns of a statement line; texts are stored as received."""
    return (
        Column("account", Text, nullable=True),
        Column("text", Text, nullable=True),
        Column("end_to_end_id", Text, nullable=True),
        Column("entry_reference", Text, nullable=True),
        Column("value_date", Date, nullable=True),
        Column("statement_id", Text, nullable=True),
        Column("kind", Text, nullable=True),
        Column("counter_account", Text, nullable=True),
    )


def _is_one_of(column: str, states: Iterable[StrEnum]) -> str:
    """Return the check constraint that limits a column to an enum's values, in their order."""
    return f"{column} IN ({', '.join(repr(state.value) for state in states)})"


def _bank_response_columns() -> Sequence[Column[object]]:
    """Return the columns for the bank's responses to an instruction, besides its status."""
    return (
        # Time of the bank's rejection, and of the later status query that confirmed that the id is unknown.
        _moment("refused_at", nullable=True),
        _moment("never_seen_at", nullable=True),
        # When the bank reported another amount or denied an accepted instruction. It is never resubmitted and
        # needs manual review.
        _moment("doubted_at", nullable=True),
        # The bank's text if its response was not a valid status; truncated, without the account number.
        Column("bank_said", Text, nullable=True),
    )


# `schemas.answers.ANSWERS` in SQL.
IS_ANSWER = f"type IN ({', '.join(repr(type_) for type_ in sorted(ANSWERS))})"
# An event's transaction id; events older than that column come first.
FEED_POSITION = "COALESCE(xact, '0'::xid8)"
_DUAL_CONTROL = are_different_people("decided_by", "proposed_by")

# --- participants ---------------------------------------------------------------------------------

deployment = Table(
    "deployment",
    metadata,
    Column("deployment_id", SmallInteger, primary_key=True, autoincrement=False),
    Column("protection_day_seconds", Integer, nullable=False),
    _moment("created_at", default_now=True),
    # The revision that code must know to work on this schema; set by contract migrations.
    Column("oldest_code", Text),
    # Since when every process stores the signed message of each accepted event.
    _moment("signed_since", nullable=True),
    # Since when operators are identified only by their logins; set by `migrate --finalize`.
    _moment("proven_since", nullable=True),
    # Whether terms, keys, accounts and limits need dual control; null if not set yet.
    Column("production", Boolean, nullable=True),
    # Single-operator mode: nothing needs an approver.
    Column("one_operator", Boolean, nullable=False, server_default=text("false")),
    CheckConstraint("deployment_id = 1", name="one_row"),
    CheckConstraint("protection_day_seconds > 0", name="day_length"),
)

shops = Table(
    "shops",
    metadata,
    Column("shop_id", Text, primary_key=True),
    Column("state", Text, nullable=False, server_default=ShopState.ACTIVE.value),
    Column("protection_days", SmallInteger, nullable=False),
    Column("funding", Text, nullable=False),
    Column("fee_bps", Integer, nullable=False),
    _moment("created_at", default_now=True),
    # Since when the shop has its own account or prefix, and until when orders and credits may omit them.
    _moment("identified_since", nullable=True),
    _moment("grace_until", nullable=True),
    # Since when the shop permanently takes no new orders; all other work continues.
    _moment("closing_since", nullable=True),
    # With `delivery`, the period starts at delivery, and at the latest `delivery_days` after the hold.
    Column("period_starts", Text, nullable=False, server_default="payment"),
    Column("delivery_days", SmallInteger, nullable=False, server_default="30"),
    # For how many days after its release a hold can be refunded.
    Column("refund_days", SmallInteger, nullable=False, server_default="0"),
    # The name on the seller page. The page is enabled while the shop has a key of scope `agent`.
    Column("page_name", Text, nullable=True),
    # Since when only verified sellers are paid.
    _moment("verification_since", nullable=True),
    # Whether its sellers may set payout schedules, and whether those run.
    Column("scheduled_payouts", Boolean, nullable=False, server_default=text("false")),
    # Standing rules for incoming transfers; 0 days turns a rule off.
    Column("accept_overpayments", Boolean, nullable=False, server_default=text("false")),
    Column("return_after_days", SmallInteger, nullable=False, server_default="0"),
    Column("unpaid_days", SmallInteger, nullable=False, server_default="0"),
    CheckConstraint("period_starts IN ('payment', 'funding', 'delivery')", name="period_starts"),
    CheckConstraint("period_starts <> 'funding' OR funding = 'confirmed'", name="period_from_funding"),
    CheckConstraint("delivery_days BETWEEN 1 AND 90", name="delivery_days"),
    CheckConstraint("refund_days BETWEEN 0 AND 3650", name="refund_days"),
    CheckConstraint("shop_id ~ '^[a-z0-9-]{1,64}$'", name="shop_id"),
    CheckConstraint(_is_one_of("state", ShopState), name="state"),
    CheckConstraint("protection_days BETWEEN 3 AND 7", name="protection_days"),
    CheckConstraint("funding IN ('confirmed', 'announced')", name="funding"),
    CheckConstraint("fee_bps BETWEEN 0 AND 10000", name="fee_bps"),
)

# Exposure limits: how much a shop may release without a bank credit. No row means no limit.
exposure_bounds = Table(
    "exposure_bounds",
    metadata,
    Column("shop_id", Text, primary_key=True),
    Column("currency", Text, primary_key=True),
    Column("bound_minor", BigInteger, nullable=False),
    _moment("changed_at", default_now=True),
    CheckConstraint("bound_minor >= 0", name="bound"),
)

# How much a credit may fall short of an order's amount and still fund it. The shop bears the shortage.
shop_tolerances = Table(
    "shop_tolerances",
    metadata,
    Column("shop_id", Text, primary_key=True),
    Column("currency", Text, primary_key=True),
    Column("tolerance_minor", BigInteger, nullable=False),
    CheckConstraint("tolerance_minor >= 0", name="tolerance"),
)

# The most that a shop's refund advances may have outstanding, and that its own requests may credit to sellers
# in a day. No row means 0.
shop_cost_limits = Table(
    "shop_cost_limits",
    metadata,
    Column("shop_id", Text, primary_key=True),
    Column("currency", Text, primary_key=True),
    _minor("refund_advance_minor"),
    _minor("credit_limit_minor"),
    # The most that the shop's standing rule may return to payers in a UTC day.
    _minor("return_limit_minor"),
    CheckConstraint("refund_advance_minor >= 0 AND credit_limit_minor >= 0", name="amounts"),
)

banks = Table(
    "banks",
    metadata,
    Column("bank_id", Text, primary_key=True),
    _moment("created_at", default_now=True),
    CheckConstraint("bank_id ~ '^[a-z0-9-]{1,64}$'", name="bank_id"),
)

# The operating accounts. `account_key` is the normalised account number.
bank_accounts = Table(
    "bank_accounts",
    metadata,
    Column("bank_id", Text, primary_key=True),
    Column("account_key", Text, primary_key=True),
    Column("account", Text, nullable=False),
    Column("currency", Text, nullable=False),
    Column("purpose", Text, nullable=False),
    Column("is_iban", Boolean, nullable=False),
    # The balance before the first reconciled day.
    Column("opening_minor", BigInteger, nullable=True),
    Column("opening_day", Date, nullable=True),
    Column("pays_out", Boolean, nullable=False, server_default=text("false")),
    _moment("added_at", default_now=True),
    _moment("ended_at", nullable=True),
    *_instruction_columns(),
    CheckConstraint("purpose IN ('clients', 'own')", name="purpose"),
    CheckConstraint("(opening_minor IS NULL) = (opening_day IS NULL)", name="opening"),
    CheckConstraint("NOT pays_out OR ended_at IS NULL", name="pays_out"),
    # An IBAN identifies one account, whichever bank it is registered with.
    Index("bank_accounts_iban_key", "account_key", unique=True, postgresql_where=text("is_iban")),
    # Payouts of a currency leave from one account.
    Index("bank_accounts_pays_out_key", "currency", unique=True, postgresql_where=text("pays_out")),
)

# Accounts and prefixes attribute a credit to a shop. An ended one still does: it is never reassigned.
collection_accounts = Table(
    "collection_accounts",
    metadata,
    Column("bank_id", Text, primary_key=True),
    Column("account_key", Text, primary_key=True),
    Column("account", Text, nullable=False),
    Column("is_iban", Boolean, nullable=False),
    Column("shop_id", Text, nullable=False),
    _moment("since", default_now=True),
    _moment("ended_at", nullable=True),
    *_instruction_columns(),
    Index("collection_accounts_iban_key", "account_key", unique=True, postgresql_where=text("is_iban")),
    Index(None, "shop_id"),  # a shop's accounts
)

reference_prefixes = Table(
    "reference_prefixes",
    metadata,
    Column("prefix", Text, primary_key=True),
    Column("shop_id", Text, nullable=False),
    _moment("since", default_now=True),
    _moment("ended_at", nullable=True),
    CheckConstraint("length(prefix) BETWEEN 1 AND 12", name="prefix"),
    Index(None, "shop_id"),  # a shop's reference prefixes
)

sender_keys = Table(
    "sender_keys",
    metadata,
    Column("key_id", Uuid, primary_key=True),
    Column("sender_kind", Text, nullable=False),
    Column("sender_id", Text, nullable=False),
    Column("scheme", Text, nullable=False),
    Column("public_key", LargeBinary, nullable=True),
    Column("secret_encrypted", LargeBinary, nullable=True),
    Column("scopes", ARRAY(Text), nullable=False),
    _moment("not_before", default_now=True),
    _moment("not_after", nullable=True),
    _moment("revoked_at", nullable=True),
    _moment("created_at", default_now=True),
    # Whether the HTTP API accepts the private half as an API key.
    Column("is_bearer", Boolean, nullable=False, server_default=text("false")),
    CheckConstraint("sender_kind IN ('shop', 'bank')", name="sender_kind"),
    CheckConstraint(
        "(scheme = 'v1a' AND public_key IS NOT NULL AND secret_encrypted IS NULL)"
        " OR (scheme = 'v1' AND secret_encrypted IS NOT NULL AND public_key IS NULL)",
        name="material",
    ),
    Index(None, "sender_kind", "sender_id"),  # key lookup by a message's sender
)

holdfast_keys = Table(
    "holdfast_keys",
    metadata,
    Column("kid", Text, primary_key=True),
    Column("use", Text, nullable=False),
    Column("public_jwk", JSONB, nullable=False),
    Column("private_encrypted", LargeBinary, nullable=False),
    _moment("created_at", default_now=True),
    _moment("not_after", nullable=True),
    CheckConstraint("use IN ('sig', 'enc')", name="use"),
)

# --- messages -------------------------------------------------------------------------------------

# The trace of each inbound event, so that later work can join it. Written only if tracing is on.
trace_contexts = Table(
    "trace_contexts",
    metadata,
    Column("source", Text, primary_key=True),
    Column("event_id", Text, primary_key=True),
    Column("traceparent", Text, nullable=False),
    _moment("recorded_at"),
    # Finds the oldest rows for cleanup.
    Index("trace_contexts_recorded_at_idx", "recorded_at", postgresql_using="brin"),
)

inbox = Table(
    "inbox",
    metadata,
    Column("source", Text, primary_key=True),
    Column("event_id", Text, primary_key=True),
    Column("type", Text, nullable=False),
    Column("content_hash", LargeBinary, nullable=False),
    # The event that answers it, now or later; re-published for a duplicate.
    Column("answer_id", Uuid, nullable=True),
    _moment("received_at", default_now=True),
    # The signed messages that carried it; null for events accepted by an earlier release.
    Column("proof_id", Uuid, nullable=True),
    # Events received since the last audit.
    Index(None, "received_at", postgresql_using="brin", postgresql_with={"autosummarize": "on"}),
)

# The signed messages that authorised the inbox's events: see infra/messaging/signed_messages.py.
signed_messages = Table(
    "signed_messages",
    metadata,
    Column("proof_id", Uuid, primary_key=True),
    _moment("received_at"),
    # The number of inbox events that these messages carried.
    Column("events", Integer, nullable=False),
    Column("is_sealed", Boolean, nullable=False),
    Column("messages", LargeBinary, nullable=False),
    # When their encrypted payloads were verified and deleted.
    _moment("proven_at", nullable=True),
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
    _moment("asked_at"),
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
    _moment("first_seen_at", default_now=True),
    _moment("arrived_after", nullable=True),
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
    _moment("stored_at", default_now=True),
    # The latest time at which its delayed or resent copy should be back in the queue.
    _moment("due_at"),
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
    _moment("since"),
    Column("subject", Text, nullable=True),
    _moment("deferred_at", default_now=True),
)

# Every message that reached the queue before `processed_until` has been processed, or is pending.
queue_progress = Table(
    "queue_progress",
    metadata,
    Column("queue", Text, primary_key=True),
    _moment("processed_until"),
)

# The last probe before which each consumer has finished everything; see infra/rabbitmq/probes.py.
probe_reports = Table(
    "probe_reports",
    metadata,
    Column("queue", Text, primary_key=True),
    Column("consumer_id", Uuid, primary_key=True),
    _moment("subscribed_at"),
    _moment("observed_from"),
    _moment("observed_until"),
    Column("consumers", Integer, nullable=False),
)

consumer_leases = Table(
    "consumer_leases",
    metadata,
    Column("queue", Text, primary_key=True),
    Column("consumer_id", Uuid, primary_key=True),
    # Since when the lease has been held without a gap.
    _moment("acquired_at"),
    _moment("expires_at"),
    # The process id and host, for operators; null if an earlier release holds the lease.
    Column("holder", Text, nullable=True),
    # A failover must lose all leases rather than only the newest, and a renewal must not wait for a standby.
    prefixes=["UNLOGGED"],
)

events = Table(
    "events",
    metadata,
    Column("event_id", Uuid, primary_key=True),
    Column("shop_id", Text, nullable=False),
    Column("type", Text, nullable=False),
    _moment("occurred_at"),
    # JSON, not JSONB: a re-published event must have the same text.
    Column("data", JSON, nullable=False),
    _written_by(),
    Index(None, "xact"),  # finds rows that are not yet chained
    Index(None, "shop_id", "occurred_at"),  # `holdfast events replay --shop --since`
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
    _moment("counted_at", nullable=True),
)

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
    _moment("created_at", default_now=True),
    _moment("next_attempt_at"),
    Column("attempts", Integer, nullable=False, server_default="0"),
    _moment("published_at", nullable=True),
    CheckConstraint(
        "(queue IS NOT NULL AND command IS NOT NULL AND arguments IS NOT NULL AND event_ids IS NULL)"
        " OR (queue IS NULL AND shop_id IS NOT NULL AND type IS NOT NULL AND event_ids IS NOT NULL)",
        name="command_or_events",
    ),
    CheckConstraint("delay_ms >= 0", name="delay"),
    # Unpublished rows for the relay: commands, which have no shop, and each shop's events, oldest first.
    Index("outbox_waiting_idx", "shop_id", "next_attempt_at", postgresql_where=text("published_at IS NULL")),
    # Used by the previous release; dropped by the next contract migration.
    Index("outbox_unpublished_idx", "next_attempt_at", postgresql_where=text("published_at IS NULL")),
    # Published rows, which are deleted after the retention period.
    Index("outbox_published_idx", "published_at", postgresql_using="brin"),
)

# Shops whose queues refused the last publish, and the time of the next attempt.
full_queues = Table(
    "full_queues",
    metadata,
    Column("shop_id", Text, primary_key=True),
    _moment("since"),
    _moment("probe_at"),
    Column("probes", Integer, nullable=False, server_default="0"),
)

# Ranges of events taken out of the outbox until their shop consumes again; each starts after (since,
# after_id).
set_aside_events = Table(
    "set_aside_events",
    metadata,
    Column("shop_id", Text, primary_key=True),
    _moment("since"),
    Column("after_id", Uuid, nullable=False),
    _moment("until"),
    Column("events", BigInteger, nullable=False),
)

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

webhook_secrets = Table(
    "webhook_secrets",
    metadata,
    Column("shop_id", Text, primary_key=True),
    Column("secret_id", Uuid, primary_key=True),
    Column("secret_encrypted", LargeBinary, nullable=False),
    # Identifies the encryption key, for operators, who may not read the ciphertext.
    Column("encrypted_under", LargeBinary, Computed("substr(secret_encrypted, 1, 9)", persisted=True)),
    # Null for the current secret.
    _moment("not_after", nullable=True),
)

webhook_states = Table(
    "webhook_states",
    metadata,
    Column("shop_id", Text, primary_key=True),
    # The process that is sending for the shop.
    Column("sender_id", Uuid, nullable=True),
    Column("failure_score", Integer, nullable=False, server_default="0"),
    # Set while the endpoint is down.
    _moment("probe_at", nullable=True),
    Column("last_status", Text, nullable=True),
    _moment("last_attempt_at", nullable=True),
    _moment("last_delivered_at", nullable=True),
    # Every wanted event from the endpoint's creation up to this time has had a delivery.
    _moment("checked_until"),
    # When the shop's queue was last seen empty.
    _moment("drained_at", nullable=True),
)

webhook_deliveries = Table(
    "webhook_deliveries",
    metadata,
    Column("shop_id", Text, primary_key=True),
    Column("event_id", Uuid, primary_key=True),
    Column("type", Text, nullable=False),
    _moment("occurred_at"),
    Column("data", JSON, nullable=False),
    _moment("queued_at", default_now=True),
    Column("attempts", Integer, nullable=False, server_default="0"),
    _moment("next_attempt_at"),
    Column("last_status", Text, nullable=True),
    # When it was delivered. A test event also ends if it fails.
    _moment("ended_at", nullable=True),
    # A shop's next requests.
    Index(
        "webhook_deliveries_due_idx", "shop_id", "next_attempt_at", postgresql_where=text("ended_at IS NULL")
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
    _moment("seen_at"),
)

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
    _moment("first_seen_at", default_now=True),
    _moment("last_seen_at", default_now=True),
    _moment("closed_at", nullable=True),
    # The sender as authenticated by a signature or by RabbitMQ; used for the quarantine quotas.
    Column("sender", Text, nullable=False, server_default=""),
    CheckConstraint("kind IN ('quarantine', 'dead_letter', 'orphan')", name="kind"),
    CheckConstraint(_is_one_of("state", RecordState), name="state"),
    UniqueConstraint("fingerprint"),  # the same message seen again is counted, not stored again
    Index(None, "state", "reason"),  # `holdfast quarantine list`, in bulk by reason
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
    _moment("first_seen_at"),
    _moment("last_seen_at"),
    Column("last_fingerprint", LargeBinary, nullable=False),
)

operator_actions = Table(
    "operator_actions",
    metadata,
    Column("action_id", BigInteger, Identity(always=True), primary_key=True),
    _moment("acted_at", default_now=True),
    Column("operator", Text, nullable=False),
    Column("action", Text, nullable=False),
    Column("subject", Text, nullable=False),
    Column("reason", Text, nullable=False),
    Column("details", JSONB, nullable=False),
    # The name is self-declared until operators are known by their logins; the login is authenticated.
    Column("database_login", Text, nullable=True),
    # The proposal that was executed; null for immediate actions and for the owner's own commands.
    Column("proposal_id", BigInteger, nullable=True),
    _written_by(),
    Index("operator_actions_subject_idx", "subject"),  # `holdfast trace`
    Index(None, "xact"),  # the action that explains a change in `safeguard_changes`
    # Finds the last full audit.
    Index("operator_actions_in_full_idx", "acted_at", postgresql_where=text("action = 'audited_in_full'")),
)

# Every change to a safeguard table, written by triggers: see accounting/journal/safeguard_log.py.
safeguard_changes = Table(
    "safeguard_changes",
    metadata,
    # Negative for the baseline: the rows that existed when logging began.
    Column("change_id", BigInteger, Identity(always=True), primary_key=True),
    _moment("changed_at", default_now=True),
    Column("table_name", Text, nullable=False),
    Column("row_key", ARRAY(Text), nullable=False),
    # The row without its secrets; null where it did not exist.
    Column("before", JSONB, nullable=True),
    Column("after", JSONB, nullable=True),
    Column("database_login", Text, nullable=False, server_default=text("SESSION_USER")),
    # The last operator action of the same transaction, if there is one.
    Column("action_id", BigInteger, nullable=True),
    _written_by(),
    Index(None, "xact"),  # finds rows that are not yet chained
)

# --- operators ------------------------------------------------------------------------------------

# Each row is a period in which a login belonged to a person, with these roles; removal keeps the row.
operators = Table(
    "operators",
    metadata,
    Column("operator_id", BigInteger, Identity(always=True), primary_key=True),
    Column("name", Text, nullable=False),
    # The name, normalised by `ledger.names.person`.
    Column("person", Text, nullable=False),
    Column("login", Text, nullable=False),
    Column("roles", ARRAY(Text), nullable=False),
    _moment("added_at", default_now=True),
    Column("added_by", Text, nullable=False),
    _moment("removed_at", nullable=True),
    Column("removed_by", Text, nullable=True),
    CheckConstraint("cardinality(roles) > 0 AND roles <@ ARRAY['support', 'finance', 'admin']", name="roles"),
    # Active logins and persons are unique, so two logins are always two operators.
    Index("operators_login_key", "login", unique=True, postgresql_where=text("removed_at IS NULL")),
    Index("operators_person_key", "person", unique=True, postgresql_where=text("removed_at IS NULL")),
)

# Operators' requests. The process `approvals` executes them, after approval where dual control applies.
proposals = Table(
    "proposals",
    metadata,
    Column("proposal_id", BigInteger, Identity(always=True), primary_key=True),
    # The command and its options as given; `sealed` holds the encrypted content of its files.
    Column("command", Text, nullable=False),
    Column("content", JSONB, nullable=False),
    Column("sealed", LargeBinary, nullable=True),
    Column("why", Text, nullable=False),
    Column("as_json", Boolean, nullable=False),
    Column("state", Text, nullable=False, server_default=ProposalState.GIVEN.value),
    Column("proposed_by", Text, nullable=False),
    Column("proposed_login", Text, nullable=False),
    _moment("proposed_at", default_now=True),
    # The proposal is not executed after this time.
    _moment("expires_at"),
    # The approver needs one of these roles.
    Column("takes_role", ARRAY(Text), nullable=True),
    # The proposal's subject, if the maker's run was committed; see `SecondCall`.
    Column("topic", Text, nullable=True),
    # The actions that a dry run produced: amounts, old and new values.
    Column("effect", JSONB, nullable=True),
    # The earlier proposal that this request repeats, or approves by running its command.
    Column("repeats", BigInteger, nullable=True),
    Column("decided_by", Text, nullable=True),
    Column("decided_login", Text, nullable=True),
    Column("decided_why", Text, nullable=True),
    _moment("decided_at", nullable=True),
    _moment("carried_out_at", nullable=True),
    Column("exit_code", SmallInteger, nullable=True),
    Column("printed", Text, nullable=True),
    Column("complained", Text, nullable=True),
    CheckConstraint(_is_one_of("state", ProposalState), name="state"),
    CheckConstraint("length(content::text) <= 65536", name="content"),
    CheckConstraint(
        "decided_login <> proposed_login OR state NOT IN ('approved', 'done')", name="two_logins"
    ),
    # The `approvals` process polls this several times a second.
    Index(
        "proposals_open_idx",
        "proposal_id",
        postgresql_where=text("state IN ('given', 'proposed', 'approved')"),
    ),
)

# Thresholds up to which one operator may act alone, per action and per seller and day; `*` means every other
# currency.
bounds = Table(
    "bounds",
    metadata,
    Column("kind", Text, primary_key=True),
    Column("currency", Text, primary_key=True),
    Column("amount_minor", BigInteger, nullable=False),
    Column("per_day_minor", BigInteger, nullable=False),
    CheckConstraint("kind IN ('claims', 'refunds', 'adoptions', 'assignments')", name="kind"),
    CheckConstraint("amount_minor >= 0 AND per_day_minor >= 0", name="amounts"),
)

# The amounts that operators moved without an approver, per seller and UTC day.
bound_uses = Table(
    "bound_uses",
    metadata,
    Column("kind", Text, primary_key=True),
    Column("shop_id", Text, primary_key=True),
    Column("seller_id", Text, primary_key=True),
    Column("currency", Text, primary_key=True),
    Column("day", Date, primary_key=True),
    Column("amount_minor", BigInteger, nullable=False),
)

# --- payments -------------------------------------------------------------------------------------

payments = Table(
    "payments",
    metadata,
    Column("payment_id", Uuid, primary_key=True),
    Column("shop_id", Text, nullable=False),
    Column("order_id", Text, nullable=False),
    Column("event_id", Text, nullable=False),
    Column("content_hash", LargeBinary, nullable=False),
    Column("state", Text, nullable=False),
    Column("reason", Text, nullable=True),
    Column("buyer_id", Text, nullable=False),
    Column("amount_minor", BigInteger, nullable=False),
    Column("currency", Text, nullable=False),
    Column("bank_reference", Text, nullable=False),
    Column("splits", JSON, nullable=False),
    Column("protection_days", SmallInteger, nullable=False),
    _moment("paid_at"),
    _moment("received_at"),
    _moment("funded_at", nullable=True),
    # When the bank reversed the credit. Nothing is released, whatever the shop's policy, until the money is
    # credited again.
    _moment("charged_back_at", nullable=True),
    # The normalised reference; null in rows of releases that compared references literally.
    Column("reference_key", Text, nullable=True),
    # For a funded order: the amount that the bank has reversed, and how much of it is already deducted from
    # holds and refunds, clawed back or written off. While the two differ, no money of the order leaves.
    _minor("missing_minor"),
    _minor("shared_minor"),
    # The shortage: by how much its credits fell short when they funded it. The shop bore it.
    _minor("short_minor"),
    # When the shop cancelled the unpaid order. It keeps its reference, and can never be funded.
    _moment("cancelled_at", nullable=True),
    CheckConstraint("cancelled_at IS NULL OR funded_at IS NULL", name="cancelled"),
    # For a card payment: the provider, its id of the payment, and the credit of the funding settlement.
    Column("provider", Text, nullable=True),
    Column("provider_reference", Text, nullable=True),
    Column("settled_by", Uuid, nullable=True),
    # What the provider's lines leave over: the buyer's surplus, or the shop's cost if negative. Null until
    # the order is first booked by its totals; see `ledger.card_totals`.
    Column("card_rest_minor", BigInteger, nullable=True),
    # A provider's reference is unique; also finds the order of a settlement's line.
    Index(
        "payments_provider_reference_key",
        "provider",
        "provider_reference",
        unique=True,
        postgresql_where=text("state = 'received' AND provider IS NOT NULL"),
    ),
    CheckConstraint(_is_one_of("state", PaymentState), name="state"),
    CheckConstraint("funded_at IS NULL OR charged_back_at IS NULL", name="charged_back"),
    CheckConstraint("(state = 'rejected') = (reason IS NOT NULL)", name="reason"),
    CheckConstraint("amount_minor BETWEEN 1 AND 1000000000000000", name="amount"),
    CheckConstraint("protection_days BETWEEN 3 AND 7", name="protection_days"),
    UniqueConstraint("shop_id", "order_id"),  # the business key
    # A bank reference is unique per shop; also matches a bank credit to its payment.
    Index(
        "payments_reference_key",
        "reference_key",
        "shop_id",
        unique=True,
        postgresql_where=text("state = 'received'"),
    ),
    # The same for payments of 0.1.0, which have no key.
    Index(
        "payments_unkeyed_reference_idx",
        text(f"({comparable_sql('bank_reference')})"),
        postgresql_where=text("state = 'received' AND reference_key IS NULL"),
    ),
    # Orders that were funded with a shortage; every audit sums them.
    Index("payments_short_idx", "shop_id", postgresql_where=text("short_minor <> 0")),
    # Payments received but not held: the overdue scan reads the recent end of the table.
    Index("payments_arrival_idx", "received_at"),
    # For standing rules. The predicate is spelled so that no other query's conditions imply it.
    Index(
        "payments_unpaid_idx",
        *("shop_id", "buyer_id"),
        postgresql_where=text(
            "coalesce(funded_at, cancelled_at) IS NULL AND provider IS NULL AND state = 'received'"
        ),
    ),
    Index("payments_cancelled_idx", "shop_id", postgresql_where=text("cancelled_at IS NOT NULL")),
    Index("payments_rejected_idx", "shop_id", postgresql_where=text("state = 'rejected'")),  # `order list`
    Index(
        "payments_rejected_by_time_idx",  # the API's lists
        *("shop_id", "received_at", "payment_id"),
        postgresql_where=text("state = 'rejected'"),
    ),
)

bank_credits = Table(
    "bank_credits",
    metadata,
    Column("credit_id", Uuid, primary_key=True),
    Column("bank_id", Text, nullable=False),
    Column("statement_line", Text, nullable=False),
    Column("content_hash", LargeBinary, nullable=False),
    Column("bank_reference", Text, nullable=False),
    Column("amount_minor", BigInteger, nullable=False),
    Column("currency", Text, nullable=False),
    _moment("booked_at"),
    _moment("received_at"),
    Column("payment_id", Uuid, nullable=True),
    _moment("matched_at", nullable=True),
    # When the bank reversed the credit; it no longer funds anything.
    _moment("taken_back_at", nullable=True),
    # The payment that operators assigned it to, regardless of its reference.
    Column("assigned_payment_id", Uuid, nullable=True),
    # The part of a remaining credit that is gone: reversed by the bank, or a surplus returned to the payer.
    _minor("taken_minor"),
    # For a credit above its order's amount: the surplus, which stays in suspense under its line.
    _minor("surplus_minor"),
    # If several credits fund an order together: the first of them, which represents the group.
    Column("combined_with", Uuid, nullable=True),
    # After a wrong match was undone: the id that its postings use from then on, and the wrong payment.
    Column("match_id", Uuid, nullable=True),
    Column("freed_from", ARRAY(Uuid), nullable=False, server_default=text("'{}'")),
    # Optional details that the bank may report with the line or later; null until then.
    *_optional_line_columns(),
    *_booking_columns(),
    Column("collection_account", Text, nullable=True),
    _written_by(),
    Index("bank_credits_part_of_idx", "part_of", postgresql_where=text("part_of IS NOT NULL")),
    # Surpluses in suspense.
    Index("bank_credits_surplus_idx", "received_at", postgresql_where=text("surplus_minor > 0")),
    # Credits that operators have unmatched from an order.
    Index("bank_credits_freed_idx", "credit_id", postgresql_where=text("freed_from <> '{}'")),
    Index(None, "xact"),  # finds rows that are not yet chained
    CheckConstraint("amount_minor BETWEEN 1 AND 1000000000000000", name="amount"),
    CheckConstraint("(payment_id IS NULL) = (matched_at IS NULL)", name="matched"),
    CheckConstraint("taken_back_at IS NULL OR payment_id IS NULL", name="taken_back"),
    UniqueConstraint("bank_id", "statement_line"),  # the business key
    # The credits that fund an order: one, or several if a reversed part was credited again.
    Index("bank_credits_payment_idx", "payment_id", postgresql_where=text("payment_id IS NOT NULL")),
    # Lookup by literal reference, for earlier releases; kept until a contract migration.
    Index(None, "bank_reference"),
    # Lookup by normalised reference, from a payment or from a reversing debit.
    Index("bank_credits_comparable_idx", text(f"({comparable_sql('bank_reference')})")),
    # Credits in suspense, for the overdue scan and the operators' queries.
    Index(
        "bank_credits_lying_idx",
        "received_at",
        postgresql_where=text("payment_id IS NULL AND taken_back_at IS NULL AND booked_as IS NULL"),
    ),
    # Lines of one statement.
    Index(
        "bank_credits_statement_idx",
        "bank_id",
        "statement_id",
        postgresql_where=text("statement_id IS NOT NULL"),
    ),
    # Transfers between operating accounts, and lines that confirm our bank instructions.
    Index(
        "bank_credits_booked_as_idx",
        "booked_as",
        "booked_at",
        postgresql_where=text("booked_as IS NOT NULL"),
    ),
    # Credits that fund no order, including those booked as something else: day close, search and recovery.
    Index(
        "bank_credits_suspense_idx",
        "received_at",
        postgresql_where=text("payment_id IS NULL AND taken_back_at IS NULL"),
    ),
)

# --- holds ----------------------------------------------------------------------------------------

holds = Table(
    "holds",
    metadata,
    Column("hold_id", Uuid, primary_key=True),
    Column("payment_id", Uuid, nullable=False),
    Column("shop_id", Text, nullable=False),
    Column("order_id", Text, nullable=False),
    Column("seller_id", Text, nullable=False),
    Column("amount_minor", BigInteger, nullable=False),
    # The amount deducted: refunds, and partial chargebacks (which are also in `taken_back_minor`).
    Column("refunded_minor", BigInteger, nullable=False, server_default="0"),
    _minor("taken_back_minor"),
    Column("fee_minor", BigInteger, nullable=False, server_default="0"),
    Column("fee_bps", Integer, nullable=False),
    Column("currency", Text, nullable=False),
    Column("state", Text, nullable=False, server_default="held"),
    Column("protection_days", SmallInteger, nullable=False),
    Column("day_seconds", Integer, nullable=False),
    _moment("held_at"),
    _moment("release_at"),
    _moment("released_at", nullable=True),
    _moment("rearmed_at", nullable=True),
    # Due, but the shop has reached its limit on releases without a credit.
    Column("awaits_room", Boolean, nullable=True),
    # Released without a bank credit, or charged back since; the payment shows whether it is funded now.
    Column("is_unbacked", Boolean, nullable=True),
    # The shop's funding policy when the hold was created; null if an earlier release created it.
    Column("funding", Text, nullable=True),
    # The split's own fee on the whole amount; it replaces `fee_bps`.
    Column("split_fee_minor", BigInteger, nullable=True),
    # The period starts at delivery, at the latest this many days after `held_at`. Null: it starts at once.
    Column("delivery_days", SmallInteger, nullable=True),
    # When the first delivery was booked. The trigger `holds_delivered` sets it, and moves `release_at`.
    _moment("delivered_at", nullable=True),
    # For how many days after the release refunds are accepted; null means none.
    Column("refund_days", SmallInteger, nullable=True),
    # When something other than `release_at`, such as a resolution, last allowed the release.
    _moment("allowed_at", nullable=True),
    # It was due but could not be released. The next attempt that finds it releasable sets `allowed_at`.
    Column("was_blocked", Boolean, nullable=True),
    # The period starts whenever the order becomes funded. Null for other terms, and for card orders.
    Column("starts_at_funding", Boolean, nullable=True),
    # The last funding after `held_at`. The trigger `holds_funded` sets it, and moves `release_at`.
    _moment("period_started_at", nullable=True),
    CheckConstraint(
        "CASE WHEN starts_at_funding THEN funding = 'confirmed' AND delivery_days IS NULL"
        " ELSE period_started_at IS NULL END",
        name="period_from_funding",
    ),
    CheckConstraint("split_fee_minor BETWEEN 0 AND amount_minor", name="split_fee"),
    CheckConstraint("delivery_days BETWEEN 1 AND 90 AND delivered_at >= held_at", name="delivery"),
    CheckConstraint(_is_one_of("state", HoldState), name="state"),
    CheckConstraint("amount_minor BETWEEN 1 AND 1000000000000000", name="amount"),
    CheckConstraint("refunded_minor BETWEEN 0 AND amount_minor", name="refunded"),
    CheckConstraint("fee_minor BETWEEN 0 AND amount_minor - refunded_minor", name="fee"),
    CheckConstraint("protection_days BETWEEN 3 AND 7", name="protection_days"),
    CheckConstraint(
        "release_at = greatest(period_started_at, least(delivered_at,"
        " held_at + make_interval(secs => coalesce(delivery_days, 0) * day_seconds)))"
        " + make_interval(secs => protection_days * day_seconds)",
        name="release_at",
    ),
    CheckConstraint("(state = 'released') = (released_at IS NOT NULL)", name="released_at"),
    # The core guarantee, enforced by the database: no hold is released early.
    CheckConstraint("released_at >= release_at", name="never_early"),
    UniqueConstraint("payment_id", "seller_id"),  # one hold per split; an order's holds
    # Overdue holds and the oldest due one; small, since only open holds are in it.
    Index("holds_due_idx", "release_at", postgresql_where=text("state = 'held'")),
    # A seller's open holds, the next release first.
    Index(
        "holds_of_seller_idx",
        *("shop_id", "seller_id", "currency", "release_at"),
        postgresql_where=text("state IN ('held', 'frozen')"),
    ),
    # Holds that wait for headroom under the exposure limit.
    Index(
        "holds_awaiting_room_idx",
        "shop_id",
        "currency",
        postgresql_where=text("awaits_room AND state = 'held'"),
    ),
    # Holds released without a credit: a shop's exposure.
    Index("holds_unbacked_idx", "shop_id", "currency", postgresql_where=text("is_unbacked")),
    # The refund periods that ended last.
    Index(
        "holds_refund_period_idx",
        "refund_days",
        "day_seconds",
        "released_at",
        postgresql_where=text("refund_days IS NOT NULL AND released_at IS NOT NULL"),
    ),
    # Frozen holds; together with the held ones, the money that is still protected.
    Index("holds_frozen_idx", "shop_id", postgresql_where=text("state = 'frozen'")),
    Index("holds_refunded_idx", "shop_id", postgresql_where=text("state = 'refunded'")),  # `order list`
    # The API's lists.
    Index("holds_by_state_idx", "shop_id", "state", "held_at", "payment_id"),
    Index("holds_by_seller_idx", "shop_id", "seller_id", "held_at", "payment_id"),
)

# --- disputes, refunds and chargebacks ------------------------------------------------------------

disputes = Table(
    "disputes",
    metadata,
    Column("dispute_key", Uuid, primary_key=True),
    Column("shop_id", Text, nullable=False),
    Column("dispute_id", Text, nullable=False),
    Column("order_id", Text, nullable=False),
    Column("event_id", Text, nullable=False),
    Column("content_hash", LargeBinary, nullable=False),
    Column("complaint", Text, nullable=False),
    Column("state", Text, nullable=False),
    Column("reason", Text, nullable=True),
    _moment("opened_at"),
    _moment("resolved_at", nullable=True),
    Column("resolution_hash", LargeBinary, nullable=True),
    CheckConstraint(_is_one_of("state", DisputeState), name="state"),
    CheckConstraint("(state = 'rejected') = (reason IS NOT NULL)", name="reason"),
    CheckConstraint("(state = 'resolved') = (resolved_at IS NOT NULL)", name="resolved_at"),
    CheckConstraint("(resolved_at IS NULL) = (resolution_hash IS NULL)", name="resolution"),
    UniqueConstraint("shop_id", "dispute_id"),  # the business key
    # Unresolved disputes, oldest first, for the alert.
    Index("disputes_open_idx", "opened_at", postgresql_where=text("state = 'open'")),
    Index("disputes_of_order_idx", "shop_id", "order_id"),  # `holdfast trace`
    Index("disputes_by_state_idx", "shop_id", "state", "opened_at", "dispute_key"),  # the API's lists
)

# Which holds a dispute froze. A hold is frozen while any open dispute has it.
dispute_holds = Table(
    "dispute_holds",
    metadata,
    Column("dispute_key", Uuid, primary_key=True),
    Column("hold_id", Uuid, primary_key=True),
    Index(None, "hold_id"),  # the other disputes of a hold
)

refunds = Table(
    "refunds",
    metadata,
    Column("refund_key", Uuid, primary_key=True),
    Column("shop_id", Text, nullable=False),
    # A standalone refund, or the refund from a dispute's resolution, under the dispute's id.
    Column("origin", Text, nullable=False),
    Column("refund_id", Text, nullable=False),
    Column("order_id", Text, nullable=False),
    Column("payment_id", Uuid, nullable=True),
    Column("event_id", Text, nullable=False),
    Column("content_hash", LargeBinary, nullable=False),
    Column("state", Text, nullable=False),
    Column("reason", Text, nullable=True),
    Column("amount_minor", BigInteger, nullable=False),
    Column("currency", Text, nullable=True),
    Column("end_to_end_id", Text, nullable=True),
    _moment("requested_at"),
    _moment("ended_at", nullable=True),
    _moment("touched_at"),
    # How often operators have retried it after a rejection or a return.
    Column("attempt", Integer, nullable=False, server_default=text("0")),
    # The original credit's details as submitted to the bank under the current id; null until then.
    Column("destination", JSON, nullable=True),
    *_bank_response_columns(),
    _moment("sent_at", nullable=True),
    # The returned amount to send again, if less than the refund; null means all of it.
    Column("open_minor", BigInteger, nullable=True),
    # The operating account that it is paid from; set on submission.
    Column("cash_account", Text, nullable=True),
    # Refunded with one instruction per credit, see `credit_returns`; any part never credited is the shop's.
    Column("by_credits", Boolean, nullable=False, server_default=text("false")),
    _minor("borne_minor"),
    CheckConstraint("origin IN ('refund', 'dispute')", name="origin"),
    CheckConstraint(_is_one_of("state", RefundState), name="state"),
    CheckConstraint("state <> 'rejected' OR reason IS NOT NULL", name="reason"),
    CheckConstraint(
        "state = 'rejected'"
        " OR (payment_id IS NOT NULL AND currency IS NOT NULL AND end_to_end_id IS NOT NULL)",
        name="accepted",
    ),
    CheckConstraint("amount_minor >= 1", name="amount"),
    UniqueConstraint("shop_id", "origin", "refund_id"),  # the business key
    UniqueConstraint("end_to_end_id"),  # the bank's id for the refund
    # Refunds that wait for their payment's credit, and those that the overdue scan picks up.
    Index(
        "refunds_open_idx",
        "touched_at",
        postgresql_where=text("state IN ('waiting', 'ready', 'sending', 'unknown', 'submitted')"),
    ),
    Index("refunds_payment_idx", "payment_id", postgresql_where=text("state = 'waiting'")),
    Index("refunds_of_order_idx", "shop_id", "order_id"),  # what an order waits for
    Index("refunds_requested_at_idx", "requested_at"),  # `holdfast refund list`
    Index("refunds_by_state_idx", "shop_id", "state", "requested_at", "refund_key"),  # the API's lists
    # Refunds that are still to be paid, and those that have failed.
    Index("refunds_unsettled_idx", "shop_id", postgresql_where=text("state NOT IN ('settled', 'rejected')")),
)

refund_parts = Table(
    "refund_parts",
    metadata,
    Column("refund_key", Uuid, primary_key=True),
    Column("hold_id", Uuid, primary_key=True),
    Column("seller_id", Text, nullable=False),
    Column("amount_minor", BigInteger, nullable=False),
    Column("open_minor", BigInteger, nullable=True),
    # For a card refund: what the shop paid another way (null in rows of older releases, where it is the open
    # amount of a later attempt), and what operators returned to the seller.
    Column("reimbursed_minor", BigInteger, nullable=True),
    _minor("cancelled_minor"),
    CheckConstraint("amount_minor BETWEEN 1 AND 1000000000000000", name="amount"),
)

# Credits returned to their payers, from an order or from suspense; one bank instruction each.
credit_returns = Table(
    "credit_returns",
    metadata,
    Column("return_id", Uuid, primary_key=True),
    Column("credit_id", Uuid, nullable=False),
    # The refund that it is part of, and its attempt; null for a credit returned from suspense.
    Column("refund_key", Uuid, nullable=True),
    Column("refund_attempt", Integer, nullable=True),
    Column("amount_minor", BigInteger, nullable=False),
    Column("currency", Text, nullable=False),
    Column("end_to_end_id", Text, nullable=False),
    Column("state", Text, nullable=False),
    Column("reason", Text, nullable=True),
    # The amount that came back, if less than was sent.
    Column("returned_minor", BigInteger, nullable=True),
    # The credit's details as submitted to the bank, and the paying operating account; null until then.
    Column("destination", JSON, nullable=True),
    Column("cash_account", Text, nullable=True),
    *_bank_response_columns(),
    _moment("created_at"),
    _moment("sent_at", nullable=True),
    _moment("ended_at", nullable=True),
    _moment("touched_at"),
    CheckConstraint(_is_one_of("state", TransferState), name="state"),
    CheckConstraint("amount_minor BETWEEN 1 AND 1000000000000000", name="amount"),
    UniqueConstraint("end_to_end_id"),  # the bank's id for the return
    Index(None, "credit_id"),
    Index(None, "refund_key"),
    # The shop whose standing rule made the return; null for operators' returns and for refunds.
    Column("rule_shop_id", Text, nullable=True),
    Index(
        "credit_returns_rule_idx",
        *("rule_shop_id", "created_at"),
        postgresql_where=text("rule_shop_id IS NOT NULL"),
    ),
    Index(
        "credit_returns_open_idx",
        "touched_at",
        postgresql_where=text("state IN ('ready', 'sending', 'unknown', 'submitted')"),
    ),
)

bank_debits = Table(
    "bank_debits",
    metadata,
    Column("debit_id", Uuid, primary_key=True),
    Column("bank_id", Text, nullable=False),
    Column("statement_line", Text, nullable=False),
    Column("content_hash", LargeBinary, nullable=False),
    Column("bank_reference", Text, nullable=False),
    Column("amount_minor", BigInteger, nullable=False),
    Column("currency", Text, nullable=False),
    Column("reason", Text, nullable=False),
    _moment("booked_at"),
    _moment("received_at"),
    # The credit that it reversed, and the payment that this had funded; a debit may precede its credit.
    Column("credit_id", Uuid, nullable=True),
    Column("payment_id", Uuid, nullable=True),
    # The order's remaining credited amount, as published; null if an older release booked it.
    Column("remaining_minor", BigInteger, nullable=True),
    *_optional_line_columns(),
    *_booking_columns(),
    # The statement line of the reversed credit, if the bank names it.
    Column("takes_back", Text, nullable=True),
    # Operators confirmed under dual control that it reverses no credit, so it blocks no order.
    Column("takes_nothing", Boolean, nullable=False, server_default=text("false")),
    # When its credit was found, or operators decided what it reverses.
    _moment("decided_at", nullable=True),
    _written_by(),
    Index(None, "xact"),  # finds rows that are not yet chained
    CheckConstraint("amount_minor BETWEEN 1 AND 1000000000000000", name="amount"),
    UniqueConstraint("bank_id", "statement_line"),  # the business key
    # Debits whose credit has not arrived, for earlier releases; kept until a contract migration.
    Index("bank_debits_open_idx", "bank_reference", postgresql_where=text("credit_id IS NULL")),
    # Debits whose credit has not arrived, by the credit's reference or line.
    Index(
        "bank_debits_comparable_idx",
        text(f"({comparable_sql('bank_reference')})"),
        postgresql_where=text("credit_id IS NULL"),
    ),
    Index(
        "bank_debits_takes_back_idx",
        "takes_back",
        postgresql_where=text("credit_id IS NULL AND takes_back IS NOT NULL"),
    ),
    # The same for all debits: the planner uses these regardless of the statistics for open debits.
    Index("bank_debits_by_reference_idx", text(f"({comparable_sql('bank_reference')})")),
    Index("bank_debits_by_line_idx", "takes_back", postgresql_where=text("takes_back IS NOT NULL")),
    # Debits in suspense.
    Index(
        "bank_debits_lying_idx",
        "received_at",
        postgresql_where=text("credit_id IS NULL AND booked_as IS NULL"),
    ),
    # Lines of one statement.
    Index(
        "bank_debits_statement_idx",
        "bank_id",
        "statement_id",
        postgresql_where=text("statement_id IS NOT NULL"),
    ),
    # Transfers between operating accounts, and lines that confirm our bank instructions.
    Index(
        "bank_debits_booked_as_idx",
        "booked_as",
        "booked_at",
        postgresql_where=text("booked_as IS NOT NULL"),
    ),
    # Unmatched reversals. There are few, and every release of a hold checks them.
    Index(
        "bank_debits_reversals_idx",
        "received_at",
        postgresql_where=text(
            "credit_id IS NULL AND coalesce(kind, 'reversal') = 'reversal' AND NOT takes_nothing"
        ),
    ),
    # Finds the debit that reversed a credit, and so the payment that the credit had funded.
    Index("bank_debits_part_of_idx", "part_of", postgresql_where=text("part_of IS NOT NULL")),
    Index("bank_debits_credit_id_idx", "credit_id", postgresql_where=text("credit_id IS NOT NULL")),
    # A payment's chargebacks, which cause its clawbacks. Also finds recent chargebacks, whose clawbacks a
    # withdrawal waits for.
    Index("bank_debits_recent_idx", "received_at", postgresql_where=text("payment_id IS NOT NULL")),
    Index("bank_debits_payment_id_idx", "payment_id", postgresql_where=text("payment_id IS NOT NULL")),
)

# Statements as closed and reported by banks; `account_key` is the normalised account number.
bank_statements = Table(
    "bank_statements",
    metadata,
    Column("bank_id", Text, primary_key=True),
    Column("account_key", Text, primary_key=True),
    Column("statement_id", Text, primary_key=True),
    Column("content_hash", LargeBinary, nullable=False),
    Column("account", Text, nullable=False),
    Column("sequence", BigInteger, nullable=True),
    Column("first_day", Date, nullable=False),
    Column("last_day", Date, nullable=False),
    Column("currency", Text, nullable=False),
    Column("opening_minor", BigInteger, nullable=False),
    Column("closing_minor", BigInteger, nullable=False),
    Column("credits_minor", BigInteger, nullable=False),
    Column("debits_minor", BigInteger, nullable=False),
    Column("entries", BigInteger, nullable=False),
    _moment("received_at"),
    # When all its lines had arrived.
    _moment("closed_at", nullable=True),
    # Statements that still wait for lines.
    Index("bank_statements_open_idx", "received_at", postgresql_where=text("closed_at IS NULL")),
)

# Partial chargebacks, each deducted from an open hold or from a refund not yet submitted to the bank. Money
# that was already released is clawed back instead.
taken_parts = Table(
    "taken_parts",
    metadata,
    Column("part_id", Uuid, primary_key=True),
    Column("payment_id", Uuid, nullable=False),
    Column("hold_id", Uuid, nullable=False),
    Column("refund_key", Uuid, nullable=True),
    Column("amount_minor", BigInteger, nullable=False),
    _moment("taken_at"),
    # When the money was credited again, undoing the deduction. If the hold was released meanwhile: the
    # seller's share (the rest was the fee), and the seller's debt at that time, as published.
    _moment("returned_at", nullable=True),
    Column("released_minor", BigInteger, nullable=True),
    Column("owed_minor", Numeric(38, 0), nullable=True),
    CheckConstraint("amount_minor BETWEEN 1 AND 1000000000000000", name="amount"),
    CheckConstraint(
        "released_minor IS NULL OR (returned_at IS NOT NULL AND refund_key IS NULL"
        " AND released_minor BETWEEN 0 AND amount_minor)",
        name="released",
    ),
    Index(None, "payment_id"),  # the parts to restore to an order
    Index(None, "hold_id"),  # the parts of a hold, which are numbered
)

claims = Table(
    "claims",
    metadata,
    Column("claim_id", Uuid, primary_key=True),
    Column("shop_id", Text, nullable=False),
    Column("seller_id", Text, nullable=False),
    Column("currency", Text, nullable=False),
    Column("amount_minor", BigInteger, nullable=False),
    Column("taken_minor", BigInteger, nullable=False),
    # The shop's fee on this amount, which is reversed with it.
    Column("fee_minor", BigInteger, nullable=False, server_default="0"),
    Column("cause", Text, nullable=False),
    Column("reason", Text, nullable=False),
    # Set for a chargeback and a refund, or if an operator names the order.
    Column("hold_id", Uuid, nullable=True),
    Column("order_id", Text, nullable=True),
    # The operator's name for it, unique within a shop; the clawback's id is derived from it.
    Column("name", Text, nullable=True),
    Column("operator", Text, nullable=True),
    Column("second_operator", Text, nullable=True),
    _moment("made_at"),
    # When it was reversed in full, because the credit arrived again or operators undid it.
    _moment("returned_at", nullable=True),
    # The seller's total debt after each step, as published; null if an older release booked it.
    Column("owed_minor", Numeric(38, 0), nullable=True),
    Column("returned_owed_minor", Numeric(38, 0), nullable=True),
    # For a refund: the earliest time at which its request can have reached the broker.
    _moment("arrived_after", nullable=True),
    # For a small amount, only the fee may be left.
    CheckConstraint("amount_minor BETWEEN 0 AND 1000000000000000", name="amount"),
    CheckConstraint("fee_minor >= 0 AND amount_minor + fee_minor >= 1", name="fee"),
    CheckConstraint("taken_minor BETWEEN 0 AND amount_minor", name="taken"),
    CheckConstraint("cause IN ('operator', 'chargeback', 'refund')", name="cause"),
    CheckConstraint("(cause = 'operator') = (operator IS NOT NULL)", name="operator"),
    CheckConstraint("second_operator IS NULL OR second_operator <> operator", name="two_names"),
    CheckConstraint("cause <> 'chargeback' OR hold_id IS NOT NULL", name="hold"),
    Index("claims_of_seller_idx", "shop_id", "seller_id"),
    Index("claims_of_hold_idx", "hold_id", postgresql_where=text("hold_id IS NOT NULL")),
    Index("claims_of_order_idx", "shop_id", "order_id", postgresql_where=text("order_id IS NOT NULL")),
)

# Sellers' debts after clawbacks; later releases pay them off first, so the balance is stored and locked.
receivables = Table(
    "receivables",
    metadata,
    Column("shop_id", Text, primary_key=True),
    Column("seller_id", Text, primary_key=True),
    Column("currency", Text, primary_key=True),
    Column("owed_minor", Numeric(38, 0), nullable=False),
    # The part of the debt that the shop advanced for refunds. It is repaid last.
    _minor("advanced_minor"),
    CheckConstraint("owed_minor >= 0", name="not_negative"),
)

# Money that a shop gave to a seller. Rejected requests have no row.
seller_credits = Table(
    "seller_credits",
    metadata,
    # Derived from the shop and `credit_id`.
    Column("credit_key", Uuid, primary_key=True),
    Column("shop_id", Text, nullable=False),
    Column("credit_id", Text, nullable=False),
    Column("seller_id", Text, nullable=False),
    Column("amount_minor", BigInteger, nullable=False),
    Column("currency", Text, nullable=False),
    Column("reason", Text, nullable=False),
    # The shop's request, and the UTC day whose limit it uses. Null for an operators' credit.
    Column("event_id", Text, nullable=True),
    Column("counted_on", Date, nullable=True),
    _moment("credited_at"),
    CheckConstraint("amount_minor BETWEEN 1 AND 1000000000000000", name="amount"),
    CheckConstraint("(event_id IS NULL) = (counted_on IS NULL)", name="origin"),
    Index(None, "shop_id", "counted_on"),  # what a shop has credited in a day
)

# --- sellers and payouts --------------------------------------------------------------------------

sellers = Table(
    "sellers",
    metadata,
    Column("shop_id", Text, primary_key=True),
    Column("seller_id", Text, primary_key=True),
    Column("password_hash", Text, nullable=False),
    # Authenticates the hash: see infra/crypto/witnesses.py. Null in rows of an earlier release.
    Column("password_witness", LargeBinary, nullable=True),
    Column("failed_attempts", Integer, nullable=False, server_default="0"),
    _moment("locked_until", nullable=True),
    Column("locked_by_failures", Boolean, nullable=False, server_default=text("false")),
    _moment("enrolled_at"),
    _moment("password_changed_at"),
    # Until this time an enrolment sets a new password, and the old password is invalid.
    _moment("password_reset_until", nullable=True),
    # Money was held before the seller enrolled, so a cooling-off applies as after a password change.
    Column("money_waited", Boolean, nullable=False, server_default=text("false")),
    # The seller is erased and the hash is empty. The row stays, so that nobody can enrol under this id.
    _moment("erased_at", nullable=True),
    CheckConstraint("failed_attempts >= 0", name="failed_attempts"),
)

# Sellers' payout schedules. A row without `set_at` is an id that was cancelled before any schedule had it.
payout_schedules = Table(
    "payout_schedules",
    metadata,
    Column("shop_id", Text, primary_key=True),
    Column("seller_id", Text, primary_key=True),
    Column("schedule_id", Text, primary_key=True),
    Column("destination_id", Text, nullable=True),
    Column("currency", Text, nullable=True),
    # The event's `interval`, which is a keyword in SQL.
    Column("frequency", Text, nullable=True),
    Column("day", SmallInteger, nullable=True),
    # The accepted password attempt that allows every run.
    Column("attempt_id", Uuid, nullable=True),
    _moment("set_at", nullable=True),
    # The first due date after the latest run, and that run.
    Column("next_due", Date, nullable=True),
    Column("last_payout_id", Uuid, nullable=True),
    _moment("ended_at", nullable=True),
    Column("end_reason", Text, nullable=True),
    CheckConstraint(
        "num_nulls(destination_id, currency, frequency, attempt_id, set_at, next_due) = 0"
        " OR (set_at IS NULL AND ended_at IS NOT NULL)",
        name="terms",
    ),
    CheckConstraint(
        "(frequency = 'daily') = (day IS NULL) AND frequency IN ('daily', 'weekly', 'monthly')"
        " AND day BETWEEN 1 AND CASE frequency WHEN 'weekly' THEN 7 ELSE 31 END",
        name="day",
    ),
    CheckConstraint("(ended_at IS NULL) = (end_reason IS NULL)", name="ended"),
    # A seller has one active schedule per currency.
    Index(
        "payout_schedules_active_key",
        "shop_id",
        "seller_id",
        "currency",
        unique=True,
        postgresql_where=text("ended_at IS NULL"),
    ),
    # For the scheduler.
    Index("payout_schedules_due_idx", "next_due", postgresql_where=text("ended_at IS NULL")),
)

# Current and past freezes of sellers' payouts; an active freeze has no end time.
seller_freezes = Table(
    "seller_freezes",
    metadata,
    Column("freeze_id", Uuid, primary_key=True),
    Column("shop_id", Text, nullable=False),
    Column("seller_id", Text, nullable=False),
    Column("reason", Text, nullable=False),
    # The shop is not notified, and withdrawals are reported to it as if over a limit.
    Column("is_silent", Boolean, nullable=False),
    _moment("frozen_at"),
    _moment("ended_at", nullable=True),
    CheckConstraint("reason IN ('review', 'legal', 'request')", name="reason"),
    # Whether a seller is frozen now; checked for every payout.
    Index(
        "seller_freezes_standing_key",
        "shop_id",
        "seller_id",
        unique=True,
        postgresql_where=text("ended_at IS NULL"),
    ),
)

# Every verdict on a seller's identity. The view `seller_verifications` has the one that counts.
seller_verdicts = Table(
    "seller_verdicts",
    metadata,
    Column("shop_id", Text, primary_key=True),
    Column("seller_id", Text, primary_key=True),
    Column("verdict_id", Uuid, primary_key=True),
    Column("status", Text, nullable=False),
    _moment("decided_at"),
    _moment("valid_until", nullable=True),
    Column("reference", Text, nullable=True),
    # Null for a verdict by operators.
    Column("event_id", Text, nullable=True),
    _moment("recorded_at"),
    # An operator's `unverified` outranks all other verdicts until two operators verify the seller.
    _moment("lifted_at", nullable=True),
    CheckConstraint("status IN ('verified', 'unverified')", name="status"),
)

# The names of `verified` verdicts. They are apart from those, which are logged, so that they can be erased.
verified_names = Table(
    "verified_names",
    metadata,
    Column("shop_id", Text, primary_key=True),
    Column("seller_id", Text, primary_key=True),
    Column("verdict_id", Uuid, primary_key=True),
    Column("name_encrypted", LargeBinary, nullable=False),
    _moment("recorded_at"),
)

# Password resets: the platform's event that requested each, and the operators who approved it.
password_resets = Table(
    "password_resets",
    metadata,
    Column("reset_id", Uuid, primary_key=True),
    Column("shop_id", Text, nullable=False),
    Column("seller_id", Text, nullable=False),
    Column("event_id", Text, nullable=False),
    *_dual_control_columns(),
    _moment("valid_until", nullable=True),
    _moment("cancelled_at", nullable=True),
    # How the shop confirmed the seller's identity. With it, accounts that were not paid before need review.
    Column("identity_check", Text, nullable=True),
    CheckConstraint(
        "(decided_by IS NULL) = (decided_at IS NULL) AND (valid_until IS NULL) = (decided_at IS NULL)",
        name="decided",
    ),
    CheckConstraint(_DUAL_CONTROL, name="two_names"),
    UniqueConstraint("shop_id", "event_id"),  # one reset per event of the platform
)

# Sellers' requests for a password reset. One that has not ended waits for operators until it is too old.
reset_requests = Table(
    "reset_requests",
    metadata,
    Column("shop_id", Text, primary_key=True),
    Column("event_id", Text, primary_key=True),
    Column("seller_id", Text, nullable=False),
    _moment("requested_at"),
    _moment("ended_at", nullable=True),
    Column("is_declined", Boolean, nullable=False, server_default=text("false")),
    Index("reset_requests_of_seller_idx", "shop_id", "seller_id", "requested_at"),
    Index("reset_requests_recent_idx", "requested_at"),
)

destinations = Table(
    "destinations",
    metadata,
    Column("shop_id", Text, primary_key=True),
    Column("seller_id", Text, primary_key=True),
    Column("destination_id", Text, primary_key=True),
    Column("details_encrypted", LargeBinary, nullable=False),
    Column("masked", Text, nullable=False),
    _moment("added_at"),
    # Nothing is sent to a removed destination. The row stays for past payouts, and its id is not reused.
    _moment("removed_at", nullable=True),
    # When its seller was erased. `details_encrypted` is emptied then, or by retention if it was ever paid.
    _moment("erased_at", nullable=True),
    # The rejected payout because of which payouts to this account number need review, until one is approved.
    Column("refused_payout_id", Uuid, nullable=True),
    # When a bank first reported the account as closed.
    _moment("closed_at", nullable=True),
    # Operators registered it for a seller of a closing shop, so no password has confirmed it.
    Column("is_by_operators", Boolean, nullable=False, server_default=text("false")),
)

# A link opens the seller page for one seller. `link_id` is the SHA-256 of its token, which is not stored.
seller_links = Table(
    "seller_links",
    metadata,
    Column("link_id", Text, primary_key=True),
    Column("shop_id", Text, nullable=False),
    Column("seller_id", Text, nullable=False),
    Column("event_id", Text, nullable=False),
    # The shop's key that signed the request. Revoking it ends the link.
    Column("key_id", Uuid, nullable=True),
    Column("return_url", Text, nullable=False),
    Column("locale", Text, nullable=True),
    _moment("created_at"),
    _moment("expires_at"),
    _moment("ended_at", nullable=True),
    # When every request that arrived before the expiry was known to be processed or pending.
    _moment("drained_at", nullable=True),
    Index("seller_links_of_seller_idx", "shop_id", "seller_id", "expires_at"),
    Index("seller_links_expires_at_idx", "expires_at"),
    Index("seller_links_undrained_idx", "expires_at", postgresql_where=text("drained_at IS NULL")),
)

password_attempts = Table(
    "password_attempts",
    metadata,
    Column("attempt_id", Uuid, primary_key=True),
    Column("shop_id", Text, nullable=False),
    Column("seller_id", Text, nullable=False),
    Column("purpose", Text, nullable=False),
    Column("event_id", Text, nullable=False),
    Column("answer_id", Uuid, nullable=False),
    Column("payout_id", Uuid, nullable=True),
    Column("destination_id", Text, nullable=True),
    # The JWE as received; cleared once decided. Only Holdfast's private key decrypts it.
    Column("sealed", Text, nullable=True),
    Column("state", Text, nullable=False),
    _moment("requested_at"),
    _moment("counted_at", nullable=True),
    _moment("decided_at", nullable=True),
    # The request was republished by a replay after data loss.
    Column("is_replayed", Boolean, nullable=False, server_default=text("false")),
    # For a schedule: the UTC day of the request's signature, from which the schedule is due.
    Column("signed_on", Date, nullable=True),
    # For an enrolment or password change: a hash of its ciphertext. Once it is accepted, an argon2id hash of
    # its content, and the number of repeats that differed from it.
    Column("sealed_id", Uuid, nullable=True),
    Column("fingerprint", Text, nullable=True),
    Column("mismatches", SmallInteger, nullable=False, server_default="0"),
    CheckConstraint(
        "purpose IN ('enrolment', 'password_change', 'withdrawal', 'destination_removal', 'schedule',"
        " 'repeat')",
        name="purpose",
    ),
    CheckConstraint("(purpose = 'withdrawal') = (payout_id IS NOT NULL)", name="payout"),
    CheckConstraint(_is_one_of("state", AttemptState), name="state"),
    CheckConstraint("(state IN ('waiting', 'counted')) = (sealed IS NOT NULL)", name="sealed"),
    # Undecided attempts: for the overdue scan, and to process each seller's attempts in order.
    Index(
        "password_attempts_open_idx",
        "shop_id",
        "seller_id",
        "requested_at",
        postgresql_where=text("state IN ('waiting', 'counted')"),
    ),
)

withdrawals = Table(
    "withdrawals",
    metadata,
    Column("payout_id", Uuid, primary_key=True),
    Column("shop_id", Text, nullable=False),
    Column("withdrawal_id", Text, nullable=False),
    Column("event_id", Text, nullable=False),
    Column("content_hash", LargeBinary, nullable=False),
    Column("seller_id", Text, nullable=False),
    Column("amount_minor", BigInteger, nullable=False),
    Column("currency", Text, nullable=False),
    Column("destination_id", Text, nullable=False),
    Column("state", Text, nullable=False),
    Column("reason", Text, nullable=True),
    _moment("requested_at"),
    _moment("decided_at", nullable=True),
    # When the password was accepted and the money reserved; limits count by this time.
    _moment("reserved_at", nullable=True),
    # Why it waits or last waited; the limit it exceeds, or another cause of review; its cooling-off's end.
    Column("pending_reason", Text, nullable=True),
    Column("over_limit", Text, nullable=True),
    _moment("pending_until", nullable=True),
    # When an operator imported it, without a password, because the bank had already paid it.
    _moment("adopted_at", nullable=True),
    # The verdict whose name is not that of the destination's holder; such a withdrawal needs approval.
    Column("mismatched_verdict", Uuid, nullable=True),
    # For a run of a payout schedule: the seller's schedule, and whether a replay republished the run.
    Column("schedule_id", Text, nullable=True),
    Column("is_replayed", Boolean, nullable=False, server_default=text("false")),
    CheckConstraint(_is_one_of("state", WithdrawalState), name="state"),
    CheckConstraint("(state = 'rejected') = (reason IS NOT NULL)", name="reason"),
    CheckConstraint("amount_minor BETWEEN 1 AND 1000000000000000", name="amount"),
    CheckConstraint(
        "state <> 'pending' OR (pending_reason IS NOT NULL AND reserved_at IS NOT NULL)", name="pending"
    ),
    UniqueConstraint("shop_id", "withdrawal_id"),  # the business key
    # Recent withdrawals of a seller or a shop, for the limits.
    Index(
        "withdrawals_of_seller_idx",
        "shop_id",
        "seller_id",
        "reserved_at",
        postgresql_where=text("reserved_at IS NOT NULL"),
    ),
    Index(
        "withdrawals_of_shop_idx",
        "shop_id",
        "reserved_at",
        postgresql_where=text("reserved_at IS NOT NULL"),
    ),
    # Pending withdrawals: for the overdue scan and the operators' list.
    Index("withdrawals_pending_idx", "pending_until", postgresql_where=text("state = 'pending'")),
    # The API's lists.
    Index("withdrawals_by_state_idx", "shop_id", "state", "requested_at", "payout_id"),
    Index("withdrawals_by_seller_idx", "shop_id", "seller_id", "requested_at", "payout_id"),
    # Runs that wait for earlier events: for the overdue scan, the scheduler and later withdrawals.
    Index(
        "withdrawals_undecided_runs_idx",
        "shop_id",
        "seller_id",
        postgresql_where=text("state = 'checking' AND schedule_id IS NOT NULL"),
    ),
)

# Limits on withdrawals without review: for a shop as a whole, for each of its sellers, or for one seller.
withdrawal_limits = Table(
    "withdrawal_limits",
    metadata,
    Column("shop_id", Text, primary_key=True),
    Column("scope", Text, primary_key=True),
    Column("seller_id", Text, primary_key=True),
    Column("currency", Text, primary_key=True),
    Column("per_withdrawal_minor", BigInteger, nullable=True),
    Column("per_day_minor", BigInteger, nullable=True),
    Column("per_hour_count", Integer, nullable=True),
    _moment("changed_at", default_now=True),
    CheckConstraint("scope IN ('shop', 'sellers', 'seller')", name="scope"),
    CheckConstraint("(scope = 'seller') = (seller_id <> '')", name="seller"),
    CheckConstraint(
        "per_withdrawal_minor >= 0 AND per_day_minor >= 0 AND per_hour_count >= 0", name="limits"
    ),
)

# The minimum withdrawal and the holdback of one seller or, with an empty `seller_id`, of all of a shop's.
# Where a seller's row has a null, the shop's value applies.
withdrawal_terms = Table(
    "withdrawal_terms",
    metadata,
    Column("shop_id", Text, primary_key=True),
    Column("seller_id", Text, primary_key=True),
    Column("currency", Text, primary_key=True),
    Column("minimum_minor", BigInteger, nullable=True),
    Column("holdback_minor", BigInteger, nullable=True),
    Column("holdback_bps", Integer, nullable=True),
    Column("holdback_days", Integer, nullable=True),
    CheckConstraint("minimum_minor >= 0 AND holdback_minor >= 0", name="amounts"),
    CheckConstraint(
        "(holdback_bps IS NULL) = (holdback_days IS NULL)"
        " AND holdback_bps BETWEEN 0 AND 10000 AND holdback_days >= 0",
        name="share",
    ),
)

# Dual-control reviews of pending withdrawals: the maker proposes, the checker decides.
withdrawal_reviews = Table(
    "withdrawal_reviews",
    metadata,
    Column("payout_id", Uuid, primary_key=True),
    Column("verdict", Text, nullable=False),
    *_dual_control_columns(),
    CheckConstraint("verdict IN ('approve', 'reject')", name="verdict"),
    CheckConstraint("(decided_by IS NULL) = (decided_at IS NULL)", name="decided"),
    CheckConstraint(_DUAL_CONTROL, name="two_names"),
)

# Reviews of accepted withdrawals that the bank does not have yet. An open one holds the transfer.
transfer_reviews = Table(
    "transfer_reviews",
    metadata,
    Column("payout_id", Uuid, primary_key=True),
    Column("verdict", Text, nullable=False),
    *_dual_control_columns(),
    CheckConstraint("verdict IN ('approve', 'reject')", name="verdict"),
    CheckConstraint("(decided_by IS NULL) = (decided_at IS NULL)", name="decided"),
    CheckConstraint(_DUAL_CONTROL, name="two_names"),
)

# Payouts of a shop's platform balance, made by operators. With `withdrawals` they form the view `payouts`,
# which transfers pay. The destination is a row of `destinations` with no seller.
shop_payouts = Table(
    "shop_payouts",
    metadata,
    Column("payout_id", Uuid, primary_key=True),
    Column("shop_id", Text, nullable=False),
    Column("reference", Text, nullable=False),
    Column("source", Text, nullable=False),
    Column("amount_minor", BigInteger, nullable=False),
    Column("currency", Text, nullable=False),
    Column("destination_id", Text, nullable=False),
    Column("state", Text, nullable=False),
    *_dual_control_columns(),
    CheckConstraint("source IN ('fees', 'recovered')", name="source"),
    CheckConstraint(_is_one_of("state", ShopPayoutState), name="state"),
    CheckConstraint("amount_minor BETWEEN 1 AND 1000000000000000", name="amount"),
    CheckConstraint(
        "(state = 'proposed') = (decided_at IS NULL) AND (decided_by IS NULL) = (decided_at IS NULL)",
        name="decided",
    ),
    CheckConstraint(f"state <> 'approved' OR {_DUAL_CONTROL}", name="two_names"),
    UniqueConstraint("shop_id", "reference"),  # the business key
)

# Operators' payouts to sellers of a closed shop: proposed by one, approved by another after an objection
# period. An approved payout becomes a withdrawal with the same id.
seller_payouts = Table(
    "seller_payouts",
    metadata,
    Column("payout_id", Uuid, primary_key=True),
    Column("shop_id", Text, nullable=False),
    Column("seller_id", Text, nullable=False),
    Column("currency", Text, nullable=False),
    Column("amount_minor", BigInteger, nullable=False),
    Column("destination_id", Text, nullable=False),
    Column("state", Text, nullable=False),
    _moment("not_before"),
    *_dual_control_columns(),
    CheckConstraint(_is_one_of("state", SellerPayoutState), name="state"),
    CheckConstraint("amount_minor BETWEEN 1 AND 1000000000000000", name="amount"),
    CheckConstraint(
        f"state <> 'approved' OR ({_DUAL_CONTROL} AND decided_at >= not_before)", name="approved"
    ),
    # One open proposal per seller and currency; it covers the whole balance.
    Index(
        "seller_payouts_proposed_key",
        "shop_id",
        "seller_id",
        "currency",
        unique=True,
        postgresql_where=text("state = 'proposed'"),
    ),
)

# Pauses on submitting payouts to the bank; '*' pauses all payouts.
payout_pauses = Table(
    "payout_pauses",
    metadata,
    Column("shop_id", Text, primary_key=True),
    _moment("paused_at", default_now=True),
    Column("paused_by", Text, nullable=False),
    Column("reason", Text, nullable=False),
)

transfers = Table(
    "transfers",
    metadata,
    Column("payout_id", Uuid, primary_key=True),
    Column("end_to_end_id", Text, nullable=False),
    Column("state", Text, nullable=False),
    Column("reason", Text, nullable=True),
    _moment("created_at"),
    _moment("sent_at", nullable=True),
    _moment("submitted_at", nullable=True),
    _moment("settled_at", nullable=True),
    _moment("ended_at", nullable=True),
    _moment("touched_at"),
    *_bank_response_columns(),
    # The returned amount, if less than was sent.
    Column("returned_minor", BigInteger, nullable=True),
    # For a payout returned short: the amount compensated since, and who bears the rest (dual control).
    _minor("made_good_minor"),
    Column("difference_borne_by", Text, nullable=True),
    # The operating account that it is paid from; set on submission.
    Column("cash_account", Text, nullable=True),
    # Why it must never leave. It fails once it is certain that the bank does not have it.
    Column("cancel_reason", Text, nullable=True),
    # When the account's holder was last compared with the verified name, if after the submission.
    _moment("names_compared_at", nullable=True),
    CheckConstraint(_is_one_of("state", TransferState), name="state"),
    UniqueConstraint("end_to_end_id"),  # the bank's id for the transfer
    # Instructions that still await the bank's final status: for the overdue scan.
    Index(
        "transfers_open_idx",
        "touched_at",
        postgresql_where=text("state IN ('ready', 'sending', 'unknown', 'submitted')"),
    ),
)

# Payouts, refunds and credit returns that were resolved under dual control because the bank reported no
# outcome. The bank is still polled, and a late outcome is booked too.
ended_instructions = Table(
    "ended_instructions",
    metadata,
    Column("end_to_end_id", Text, primary_key=True),
    Column("payout_id", Uuid, nullable=True),
    # For a credit that was returned on its own, this is the id of its return.
    Column("refund_key", Uuid, nullable=True),
    Column("verdict", Text, nullable=False),
    Column("evidence", Text, nullable=False),
    _moment("ended_at"),
    _moment("asked_at"),
    CheckConstraint(_is_one_of("verdict", EndVerdict), name="verdict"),
    CheckConstraint("(payout_id IS NULL) <> (refund_key IS NULL)", name="one_of_both"),
    Index(None, "asked_at"),  # polling order
)

# The overdue scan's watermarks, so that it never reads all of history.
sweep_marks = Table(
    "sweep_marks",
    metadata,
    Column("what", Text, primary_key=True),
    _moment("settled_until"),
)

bank_cursors = Table(
    "bank_cursors",
    metadata,
    Column("feed", Text, primary_key=True),
    Column("position", BigInteger, nullable=False),
    # Authenticates the cursor: see infra/crypto/witnesses.py. Null in rows of an earlier release.
    Column("witness", LargeBinary, nullable=True),
)

# --- ledger ---------------------------------------------------------------------------------------

postings = Table(
    "postings",
    metadata,
    Column("posting_id", Uuid, primary_key=True),
    Column("kind", Text, nullable=False),
    Column("cause_id", Uuid, nullable=False),
    Column("shop_id", Text, nullable=False),
    Column("seller_id", Text, nullable=False),
    Column("currency", Text, nullable=False),
    Column("debit", Text, nullable=False),
    Column("credit", Text, nullable=False),
    Column("amount_minor", BigInteger, nullable=False),
    _moment("booked_at"),
    Column("xact", Xid8, nullable=False, server_default=text("pg_current_xact_id()")),
    # For cash: the operating account, as `bank/number`; null if none is registered.
    Column("account", Text, nullable=True),
    CheckConstraint("amount_minor BETWEEN 1 AND 1000000000000000", name="amount"),
    CheckConstraint("debit <> credit", name="two_accounts"),
    CheckConstraint("currency ~ '^[A-Z]{3}$'", name="currency"),
    CheckConstraint(
        "(seller_id <> '') = (debit IN ('held', 'available', 'in_payout', 'refundable', 'receivable')"
        " OR credit IN ('held', 'available', 'in_payout', 'refundable', 'receivable'))",
        name="seller",
    ),
    # The postings not yet rolled up into subtotals; by transaction, since a sequence is not commit order.
    Index("postings_xact_idx", "xact"),
    # A seller's statement: postings that change the withdrawable balance or the debt.
    Index(
        "postings_of_seller_idx",
        "shop_id",
        "seller_id",
        "booked_at",
        postgresql_where=text(
            "debit IN ('available', 'receivable') OR credit IN ('available', 'receivable')"
        ),
    ),
    # Rare posting kinds that every audit or end-of-day check sums.
    Index(
        "postings_rare_idx",
        "kind",
        postgresql_where=text(
            "kind IN ('credit_came_again', 'credit_sent_back', 'difference_returned', 'own_money_in',"
            " 'own_money_out', 'return_cost_borne', 'shortage_borne', 'shortage_returned')"
        ),
    ),
    # Postings since a time, so that a past balance need not be summed from the beginning.
    Index(
        "postings_booked_at_idx",
        "booked_at",
        postgresql_using="brin",
        postgresql_with={"autosummarize": "on"},
    ),
)

# Sums of all postings below the rollup horizon in `seal`, by kind; a kind determines both accounts. Together
# with the later postings they form the view `balance_lines`, from which every balance is read.
subtotals = Table(
    "subtotals",
    metadata,
    Column("shop_id", Text, primary_key=True),
    Column("seller_id", Text, primary_key=True),
    Column("currency", Text, primary_key=True),
    Column("kind", Text, primary_key=True),
    # A kind has one pair of accounts; should that ever change, old and new sums stay apart.
    Column("debit", Text, primary_key=True),
    Column("credit", Text, primary_key=True),
    Column("total_minor", Numeric(38, 0), nullable=False),
)

# The same sums for cash, by operating account. One shop's share of an account may be negative.
cash_subtotals = Table(
    "cash_subtotals",
    metadata,
    Column("shop_id", Text, primary_key=True),
    Column("account", Text, primary_key=True),
    Column("currency", Text, primary_key=True),
    Column("total_minor", Numeric(38, 0), nullable=False),
)

seal = Table(
    "seal",
    metadata,
    Column("seal_id", SmallInteger, primary_key=True, autoincrement=False),
    Column("horizon", Xid8, nullable=False),
    _moment("sealed_at"),
    CheckConstraint("seal_id = 1", name="one_row"),
)

# Withdrawable balances. They are checked before money moves, so they are stored and locked.
available_balances = Table(
    "available_balances",
    metadata,
    Column("shop_id", Text, primary_key=True),
    Column("seller_id", Text, primary_key=True),
    Column("currency", Text, primary_key=True),
    Column("available_minor", Numeric(38, 0), nullable=False),
    CheckConstraint("available_minor >= 0", name="not_negative"),
)

# The hash chain over postings and records: each link covers rows of one kind and the previous link. Each row
# is in exactly one link. The chain stays valid when transaction ids change, as in a restore elsewhere.
chain_links = Table(
    "chain_links",
    metadata,
    Column("link_id", BigInteger, primary_key=True, autoincrement=False),
    Column("previous_hash", LargeBinary, nullable=False),
    Column("digest", LargeBinary, nullable=False),
    Column("total_postings", BigInteger, nullable=False),
    _moment("sealed_at"),
    Column("hash", LargeBinary, nullable=False),
    # The ids of the link's rows; these are postings if `subject` is null.
    Column("posting_ids", ARRAY(Uuid), nullable=False),
    Column("row_hashes", ARRAY(LargeBinary), nullable=False),
    Column("subject", Text, nullable=True),
    CheckConstraint("link_id > 0", name="link_id"),
    CheckConstraint("cardinality(posting_ids) = cardinality(row_hashes)", name="members"),
    Index(None, "sealed_at", "link_id"),  # the chain's position at a given time
    # The links of the safeguard log, which every audit reads.
    Index("chain_links_safeguards_idx", "link_id", postgresql_where=text("subject = 'safeguards'")),
)

# Links whose hash Holdfast has signed.
chain_heads = Table(
    "chain_heads",
    metadata,
    Column("link_id", BigInteger, primary_key=True, autoincrement=False),
    Column("hash", LargeBinary, nullable=False),
    Column("total_postings", BigInteger, nullable=False),
    _moment("signed_at"),
    Column("kid", Text, nullable=False),
    Column("signature", LargeBinary, nullable=False),
)

# The transaction ids below which all postings, and all other records, are chained.
chain_progress = Table(
    "chain_progress",
    metadata,
    Column("chain_id", SmallInteger, primary_key=True, autoincrement=False),
    Column("chained_below", Xid8, nullable=False),
    # A value above every real transaction id makes the relay search by id for unchained rows.
    Column("records_below", Xid8, nullable=False, server_default="18446744073709551615"),
    Column("safeguards_below", Xid8, nullable=False, server_default="18446744073709551615"),
    CheckConstraint("chain_id = 1", name="one_row"),
)

# Signed audit checkpoints: the next audit need not re-read the data that they cover.
proven_marks = Table(
    "proven_marks",
    metadata,
    Column("mark_id", BigInteger, Identity(always=True), primary_key=True),
    Column("content", Text, nullable=False),
    Column("kid", Text, nullable=False),
    Column("signature", LargeBinary, nullable=False),
    Column("database_login", Text, nullable=False),
    # The progress of a full audit, so that an interrupted one can resume.
    Column("is_progress", Boolean, nullable=False, server_default=text("false")),
)

# The checks that failed in the last audit. Only the console's to-do list reads this.
audit_failures = Table(
    "audit_failures",
    metadata,
    Column("check_name", Text, primary_key=True),
    _moment("failed_since"),
)

# End-of-day results for an operating account, or for client money in a currency. Rows are immutable: a later
# result for the same day gets the next number.
day_records = Table(
    "day_records",
    metadata,
    Column("record_id", Uuid, primary_key=True),
    Column("kind", Text, nullable=False),
    # The account, as `bank/number`; empty for client money.
    Column("subject", Text, nullable=False),
    Column("currency", Text, nullable=False),
    Column("day", Date, nullable=False),
    Column("number", Integer, nullable=False),
    # The number of that day's statements that were complete.
    Column("statements", Integer, nullable=False),
    Column("verdict", Text, nullable=False),
    Column("difference_minor", Numeric(38, 0), nullable=False),
    # This result paused payouts. Only the first of a day does, so that operators can resume them.
    Column("paused_payouts", Boolean, nullable=False),
    # As the command prints it.
    Column("content", JSON, nullable=False),
    _moment("recorded_at", default_now=True),
    _written_by(),
    # For an account: the state carried forward to the next day.
    Column("carried", JSON, nullable=True),
    Index(None, "xact"),  # finds rows that are not yet chained
    CheckConstraint("kind IN ('reconciliation', 'safeguarding')", name="kind"),
    CheckConstraint("verdict IN ('ok', 'unexplained', 'shortfall', 'no_account')", name="verdict"),
    UniqueConstraint("kind", "subject", "currency", "day", "number"),  # finds the latest result of each
)

# --- replay after data loss -----------------------------------------------------------------------

# Replays of inbound messages from `since` on. Until all are replayed, holds are released only up to
# `reached_at`.
replays = Table(
    "replays",
    metadata,
    Column("replay_id", BigInteger, Identity(always=True), primary_key=True),
    _moment("since"),
    Column("asked_by", Text, nullable=False),
    Column("why", Text, nullable=False),
    _moment("asked_at", default_now=True),
    Column("state", Text, nullable=False, server_default="asked"),
    # The lease of the relay that runs the replay.
    _moment("leased_until", nullable=True),
    # Stream offsets: start, end and current position; null until a relay has read the stream.
    Column("first_offset", BigInteger, nullable=True),
    Column("last_offset", BigInteger, nullable=True),
    Column("next_offset", BigInteger, nullable=True),
    _moment("reached_at"),
    # False if the stream begins later than `since`.
    Column("is_complete", Boolean, nullable=False, server_default=text("true")),
    Column("published", BigInteger, nullable=False, server_default="0"),
    Column("not_taken", BigInteger, nullable=False, server_default="0"),
    Column("withheld", BigInteger, nullable=False, server_default="0"),
    _moment("finished_at", nullable=True),
    CheckConstraint(_is_one_of("state", ReplayState), name="state"),
    CheckConstraint("(state = 'finished') = (finished_at IS NOT NULL)", name="finished"),
    # Only one replay is open at a time; every release of a hold checks for it.
    Index("replays_open_key", text("(true)"), unique=True, postgresql_where=text("state <> 'finished'")),
)

# --- data loss detection --------------------------------------------------------------------------

# High-water marks that a relay published to the broker. The broker keeps the newest; a database that lacks
# one of those has lost data. `forgotten_id` is set on the marks that it lacked.
high_water_marks = Table(
    "high_water_marks",
    metadata,
    Column("mark_id", Uuid, primary_key=True),
    _moment("at"),
    _moment("server_started_at"),
    Column("database_oid", BigInteger, nullable=False),
    # Text, because the identifier is unsigned; null if this login may not query it.
    Column("system_identifier", Text, nullable=True),
    Column("timeline", BigInteger, nullable=True),
    Column("lsn", Text, nullable=True),
    Column("outbox_id", BigInteger, nullable=False),
    Column("event_id", Uuid, nullable=True),
    Column("link_id", BigInteger, nullable=False),
    Column("link_hash", LargeBinary, nullable=True),
    Column("forgotten_id", Uuid, nullable=True),
    # Finds expired marks, and the last mark before a loss.
    Index("high_water_marks_at_idx", "at"),
)

# Periods for which the database has lost committed data.
forgotten = Table(
    "forgotten",
    metadata,
    Column("forgotten_id", Uuid, primary_key=True),
    _moment("found_at", default_now=True),
    # The last moment that the database still has; null where it has none.
    _moment("forgotten_from", nullable=True),
    # The newest mark that it lacks.
    _moment("forgotten_until"),
    # The content of that mark; null if the broker has lost the marks as well.
    Column("mark", JSONB, nullable=True),
    Column("server", JSONB, nullable=False),
    # How far the mark is ahead of the last moment that the database still has.
    Column("messages", BigInteger, nullable=True),
    Column("links", BigInteger, nullable=True),
    Column("wal_bytes", BigInteger, nullable=True),
    # The operator actions of that period that the marks list; null if unknown.
    Column("actions", JSONB, nullable=True),
    Column("state", Text, nullable=False, server_default=LossState.OPEN.value),
    _moment("replayed_at", nullable=True),
    Column("replayed_by", Text, nullable=True),
    _moment("ended_at", nullable=True),
    Column("ended_by", Text, nullable=True),
    Column("ended_by_second", Text, nullable=True),
    Column("ended_why", Text, nullable=True),
    CheckConstraint(_is_one_of("state", LossState), name="state"),
    CheckConstraint(
        "(state = 'ended') = (ended_at IS NOT NULL) AND (ended_at IS NULL) = (ended_by IS NULL)", name="ended"
    ),
    CheckConstraint(are_different_people("ended_by_second", "ended_by"), name="two_names"),
    # At most one loss is open; later findings are merged into it.
    Index("forgotten_open_idx", "state", unique=True, postgresql_where=text("state = 'open'")),
    Index("forgotten_unended_idx", "forgotten_until", postgresql_where=text("state <> 'ended'")),
)

# Periods in which shops could not object, as a relay noticed them. Holds that come due from `started_at` on
# are not released before `waits_until`. `shop_id` is '*', except for a pause that a restore changed.
outages = Table(
    "outages",
    metadata,
    Column("shop_id", Text, primary_key=True),
    Column("started_at", DateTime(timezone=True), primary_key=True),
    _moment("ended_at"),
    _moment("waits_until"),
    CheckConstraint("started_at <= ended_at AND ended_at <= waits_until", name="times"),
    Index(None, "waits_until"),
)

# Operators' pauses of releases, open and past; '*' pauses all shops. The view `interruptions` adds `outages`.
release_pauses = Table(
    "release_pauses",
    metadata,
    Column("shop_id", Text, primary_key=True),
    Column("paused_at", DateTime(timezone=True), primary_key=True, server_default=func.clock_timestamp()),
    Column("paused_by", Text, nullable=False),
    Column("reason", Text, nullable=False),
    _moment("resumed_at", nullable=True),
    _moment("waits_until", nullable=True),
    CheckConstraint(
        "(resumed_at IS NULL) = (waits_until IS NULL)"
        " AND paused_at <= resumed_at AND resumed_at <= waits_until",
        name="times",
    ),
    Index("release_pauses_open_key", "shop_id", unique=True, postgresql_where=text("resumed_at IS NULL")),
    Index("release_pauses_waits_until_idx", text("coalesce(waits_until, 'infinity')")),
)

# A shop's account at a payment provider.
providers = Table(
    "providers",
    metadata,
    Column("provider", Text, primary_key=True),
    Column("shop_id", Text, nullable=False),
    Column("format", Text, nullable=False),
    # The normalised account that it pays from.
    Column("payer_account", Text, nullable=True),
    _moment("added_at", default_now=True),
)

# One version of a provider's settlement, as the connector of a bank has published it.
settlements = Table(
    "settlements",
    metadata,
    Column("settlement_key", Uuid, primary_key=True),
    Column("bank_id", Text, nullable=False),
    # The part that arrived first.
    Column("event_id", Text, nullable=False),
    Column("provider", Text, nullable=False),
    Column("format", Text, nullable=False),
    Column("settlement_id", Text, nullable=False),
    Column("currency", Text, nullable=False),
    Column("net_minor", BigInteger, nullable=False),
    Column("line_count", Integer, nullable=False),
    Column("digest", Text, nullable=False),
    _moment("received_at"),
    # The number and the net sum of the lines that have arrived.
    Column("lines_received", Integer, nullable=False, server_default="0"),
    Column("received_minor", Numeric(38, 0), nullable=False, server_default="0"),
    # Since when it counts, and the credit or debit that pays it. Both are cleared if the credit is reversed.
    # Settlements that offset each other have the key of one of them as their entry.
    _moment("counted_at", nullable=True),
    Column("entry_id", Uuid, nullable=True),
    # The bank's time of that entry. It stays after a reversal, so that no other version ever counts.
    _moment("booked_at", nullable=True),
    CheckConstraint(
        "counted_at IS NULL OR (lines_received = line_count AND received_minor = net_minor"
        " AND booked_at IS NOT NULL AND (entry_id IS NOT NULL OR net_minor = 0))",
        name="counted",
    ),
    Index(None, "provider", "settlement_id"),  # the versions of a settlement
    # Only one version counts.
    Index(
        "settlements_counted_once_idx",
        "provider",
        "settlement_id",
        unique=True,
        postgresql_where=text("booked_at IS NOT NULL"),
    ),
    # Those that wait for lines or for a bank entry.
    Index("settlements_waiting_idx", "received_at", postgresql_where=text("counted_at IS NULL")),
    Index(None, "entry_id"),  # the settlements of a reversed credit
)

settlement_lines = Table(
    "settlement_lines",
    metadata,
    Column("line_key", Uuid, primary_key=True),
    Column("settlement_key", Uuid, nullable=False),
    Column("provider", Text, nullable=False),
    Column("line_id", Text, nullable=False),
    Column("kind", Text, nullable=False),
    # The `provider_reference` of its order: as reported, or as operators corrected it.
    Column("order_reference", Text, nullable=True),
    # Signed as the shop sees it: the net amount is gross less fee.
    Column("gross_minor", BigInteger, nullable=False),
    Column("fee_minor", BigInteger, nullable=False),
    Column("state", Text, nullable=False),
    Column("is_fee_open", Boolean, nullable=False),
    Column("is_suspended", Boolean, nullable=False, server_default=text("false")),
    # Operators decided that its amount is the shop's own gain or cost.
    Column("is_for_shop", Boolean, nullable=False, server_default=text("false")),
    Column("settles_refund", Boolean, nullable=False, server_default=text("false")),
    # It is applied to no order, because the lines of its reference add up to 0.
    Column("cancels_out", Boolean, nullable=False, server_default=text("false")),
    # How often it was booked; the ids of its postings derive from this number.
    Column("bookings", Integer, nullable=False, server_default="0"),
    _moment("changed_at", nullable=True),
    CheckConstraint(_is_one_of("state", LineState), name="state"),
    CheckConstraint("state = 'review' OR NOT is_suspended", name="suspended"),
    Index(None, "settlement_key"),  # the lines of a settlement
    Index(None, "provider", "order_reference"),  # the lines of an order
    # The overdue scan looks for their orders.
    Index(
        "settlement_lines_cancelled_idx", "provider", "order_reference", postgresql_where=text("cancels_out")
    ),
    # Lines with something left to book.
    Index(
        "settlement_lines_open_idx",
        "settlement_key",
        postgresql_where=text("state <> 'applied' OR is_fee_open"),
    ),
)

# The deposit that a shop lacked at the last overdue scan. It is notified when the amount rises.
needed_deposits = Table(
    "needed_deposits",
    metadata,
    Column("shop_id", Text, primary_key=True),
    Column("currency", Text, primary_key=True),
    Column("amount_minor", Numeric(38, 0), nullable=False),
)

# Each change to the credited amount of a card payment, as `bank_credits` and `bank_debits` hold for others.
card_movements = Table(
    "card_movements",
    metadata,
    Column("movement_id", Uuid, primary_key=True),
    Column("payment_id", Uuid, nullable=False),
    # Negative for a reversal.
    Column("amount_minor", BigInteger, nullable=False),
    # The kind of the line, or the bank's reason for reversing the settlement's credit.
    Column("reason", Text, nullable=False),
    _moment("moved_at"),
    CheckConstraint("amount_minor <> 0", name="amount"),
    Index(None, "payment_id"),  # the movements of an order
    # Reversals, which cause clawbacks.
    Index("card_movements_reversals_idx", "moved_at", postgresql_where=text("amount_minor < 0")),
)

# The cause of each posting that changes a card order's refunds, surplus or excess; `kind` is the posting's.
card_adjustments = Table(
    "card_adjustments",
    metadata,
    Column("adjustment_id", Uuid, primary_key=True),
    Column("payment_id", Uuid, nullable=False),
    Column("refund_key", Uuid, nullable=True),
    Column("kind", Text, nullable=False),
    Column("amount_minor", BigInteger, nullable=False),
    _moment("booked_at"),
    CheckConstraint("amount_minor > 0", name="amount"),
    Index(None, "payment_id"),  # the adjustments of an order
)

# Which sellers bear a card order's refund or chargeback. The withdrawal may arrive before the assignment.
losses = Table(
    "losses",
    metadata,
    Column("shop_id", Text, primary_key=True),
    Column("order_id", Text, primary_key=True),
    Column("loss_id", Text, primary_key=True),
    Column("shares", JSON, nullable=True),
    _moment("assigned_at", nullable=True),
    # The two event ids are null if operators acted for the shop.
    Column("assignment_event_id", Text, nullable=True),
    _moment("withdrawn_at", nullable=True),
    Column("withdrawal_event_id", Text, nullable=True),
    # How the shares count in what is booked; null until they do.
    Column("booked_as", Text, nullable=True),
    # Set while the order has to be booked again, which may wait for the shop's platform balance.
    _moment("waits_since", nullable=True),
    # How much of that balance the order waits for; the same in all its rows.
    Column("cover_minor", BigInteger, nullable=True),
    CheckConstraint("booked_as IN ('standing', 'withdrawn')", name="booked_as"),
    # The overdue scan retries these.
    Index("losses_waiting_idx", "waits_since", postgresql_where=text("waits_since IS NOT NULL")),
)

# One file of rows that retention archived: those of the table `kind`, from `since` to before `until`.
archives = Table(
    "archives",
    metadata,
    Column("archive_id", Uuid, primary_key=True),
    Column("kind", Text, nullable=False),
    _moment("since"),
    _moment("until"),
    Column("row_count", Integer, nullable=False),
    Column("file_hash", LargeBinary, nullable=False),
    # For events: JSON with a string of bits for each link of the hash chain; 1 marks an archived member.
    Column("places", Text, nullable=True),
    # For signed messages: the hash of the period's orders, credits and permanent inbox rows.
    Column("evidence_hash", LargeBinary, nullable=True),
    # The newest signed head when the audit verified the rows.
    Column("link_id", BigInteger, nullable=False),
    _moment("archived_at"),
    Column("kid", Text, nullable=False),
    Column("signature", LargeBinary, nullable=False),
    # When the rows were deleted. This and the file's deletion are outside the hash chain.
    _moment("removed_at", nullable=True),
    _written_by(),
    # When retention deleted the file, with a signature of its own.
    _moment("deleted_at", nullable=True),
    Column("deletion_kid", Text, nullable=True),
    Column("deletion_signature", LargeBinary, nullable=True),
    UniqueConstraint("kind", "since"),  # no period is archived twice
    Index(None, "kind", "until"),  # where a table's history begins
    Index(None, "xact"),  # finds rows that are not yet chained
)
