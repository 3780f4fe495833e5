"""Data loss, replays, outages and release pauses."""

from sqlalchemy import (
    BigInteger,
    Boolean,
    CheckConstraint,
    Column,
    DateTime,
    Identity,
    Index,
    LargeBinary,
    Table,
    Text,
    Uuid,
    func,
    text,
)
from sqlalchemy.dialects.postgresql import ARRAY, JSONB

from infra.postgres.names import are_different_people
from infra.postgres.states import LossState
from infra.postgres.tables.columns import is_one_of, metadata, moment
from ledger.states import ReplayState

# Replays of inbound messages from `since` on. Until all are replayed, holds are released only up to
# `reached_at`.
replays = Table(
    "replays",
    metadata,
    Column("replay_id", BigInteger, Identity(always=True), primary_key=True),
    moment("since"),
    Column("asked_by", Text, nullable=False),
    Column("why", Text, nullable=False),
    moment("asked_at", default_now=True),
    Column("state", Text, nullable=False, server_default="asked"),
    # The lease of the relay that runs the replay.
    moment("leased_until", nullable=True),
    # Stream offsets: start, end and current position; null until a relay has read the stream.
    Column("first_offset", BigInteger, nullable=True),
    Column("last_offset", BigInteger, nullable=True),
    Column("next_offset", BigInteger, nullable=True),
    moment("reached_at"),
    # False if the stream begins later than `since`.
    Column("is_complete", Boolean, nullable=False, server_default=text("true")),
    Column("published", BigInteger, nullable=False, server_default="0"),
    Column("not_taken", BigInteger, nullable=False, server_default="0"),
    Column("withheld", BigInteger, nullable=False, server_default="0"),
    moment("finished_at", nullable=True),
    # The lost events that it has not reproduced; null unless it ran to its end.
    Column("verification", JSONB, nullable=True),
    # The end-to-end ids of those events' transfers that newer requests have taken.
    Column("taken_transfer_ids", ARRAY(Text), nullable=True),
    CheckConstraint(is_one_of("state", ReplayState), name="state"),
    CheckConstraint("(state = 'finished') = (finished_at IS NOT NULL)", name="finished"),
    # Only one replay is open at a time; every release of a hold checks for it.
    Index("replays_open_key", text("(true)"), unique=True, postgresql_where=text("state <> 'finished'")),
)


# High-water marks that a relay published to the broker. The broker keeps the newest; a database that lacks
# one of those has lost data. `forgotten_id` is set on the marks that it lacked.
high_water_marks = Table(
    "high_water_marks",
    metadata,
    Column("mark_id", Uuid, primary_key=True),
    moment("at"),
    moment("server_started_at"),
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
    # Every inbound event that had reached the broker by this time was processed.
    moment("processed_until", nullable=True),
    # Finds expired marks, and the last mark before a loss.
    Index("high_water_marks_at_idx", "at"),
)

# Periods for which the database has lost committed data.
forgotten = Table(
    "forgotten",
    metadata,
    Column("forgotten_id", Uuid, primary_key=True),
    moment("found_at", default_now=True),
    # The last moment that the database still has; null where it has none.
    moment("forgotten_from", nullable=True),
    # The newest mark that it lacks.
    moment("forgotten_until"),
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
    moment("replayed_at", nullable=True),
    Column("replayed_by", Text, nullable=True),
    moment("ended_at", nullable=True),
    Column("ended_by", Text, nullable=True),
    Column("ended_by_second", Text, nullable=True),
    Column("ended_why", Text, nullable=True),
    # That of the last mark before the loss. A replay reads no older messages.
    moment("processed_until", nullable=True),
    CheckConstraint(is_one_of("state", LossState), name="state"),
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
    moment("ended_at"),
    moment("waits_until"),
    CheckConstraint("started_at <= ended_at AND ended_at <= waits_until", name="times"),
    Index(None, "waits_until"),
)

# What the relays' checks of the HTTP API have shown, in one row. A hold is released only if it came due
# before `decided_until`, which is null while no relay checks. `outage_started_at` is set during an outage.
# `passed_urls` has each address that has ever passed, and `new_url_problem` says why another one has not.
# `is_switched_off` is set by a relay whose setting is empty. The last successful check ended at `passed_at`.
api_check = Table(
    "api_check",
    metadata,
    Column("only_one", Boolean, primary_key=True, server_default=text("true")),
    moment("checked_at"),
    moment("decided_until", nullable=True),
    moment("outage_started_at", nullable=True),
    Column("problem", Text, nullable=True),
    Column("passed_urls", ARRAY(Text), nullable=False, server_default=text("'{}'")),
    Column("new_url_problem", Text, nullable=True),
    Column("is_switched_off", Boolean, nullable=False, server_default=text("false")),
    moment("passed_at", nullable=True),
    CheckConstraint("only_one", name="only_one"),
)

# Pauses of releases, open and past; '*' pauses all shops. The view `interruptions` adds `outages`.
release_pauses = Table(
    "release_pauses",
    metadata,
    Column("shop_id", Text, primary_key=True),
    Column("paused_at", DateTime(timezone=True), primary_key=True, server_default=func.clock_timestamp()),
    Column("paused_by", Text, nullable=False),
    Column("reason", Text, nullable=False),
    moment("resumed_at", nullable=True),
    moment("waits_until", nullable=True),
    # When it was last found during this pause that no replay can repeat a data loss.
    moment("data_loss_at", nullable=True),
    CheckConstraint(
        "(resumed_at IS NULL) = (waits_until IS NULL)"
        " AND paused_at <= resumed_at AND resumed_at <= waits_until",
        name="times",
    ),
    Index("release_pauses_open_key", "shop_id", unique=True, postgresql_where=text("resumed_at IS NULL")),
    Index("release_pauses_waits_until_idx", text("coalesce(waits_until, 'infinity')")),
)
