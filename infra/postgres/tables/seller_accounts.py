"""Sellers: passwords, bank accounts, verification, freezes and payout schedules."""

from sqlalchemy import (
    Boolean,
    CheckConstraint,
    Column,
    Date,
    Index,
    Integer,
    LargeBinary,
    SmallInteger,
    Table,
    Text,
    UniqueConstraint,
    Uuid,
    text,
)

from infra.postgres.tables.columns import DUAL_CONTROL, dual_control_columns, is_one_of, metadata, moment
from ledger.states import AttemptState

# Enrolled sellers, with their password hashes, passkeys and lockouts.
sellers = Table(
    "sellers",
    metadata,
    Column("shop_id", Text, primary_key=True),
    Column("seller_id", Text, primary_key=True),
    Column("password_hash", Text, nullable=False),
    # Authenticates the hash: see infra/crypto/witnesses.py. Null in rows of an earlier release.
    Column("password_witness", LargeBinary, nullable=True),
    Column("failed_attempts", Integer, nullable=False, server_default="0"),
    moment("locked_until", nullable=True),
    Column("locked_by_failures", Boolean, nullable=False, server_default=text("false")),
    moment("enrolled_at"),
    moment("password_changed_at"),
    # Until this time an enrolment sets a new password, and the old password is invalid.
    moment("password_reset_until", nullable=True),
    # Money was held before the seller enrolled, so a cooling-off applies as after a password change.
    Column("money_waited", Boolean, nullable=False, server_default=text("false")),
    # The seller is erased and the hash is empty. The row stays, so that nobody can enrol under this id.
    moment("erased_at", nullable=True),
    # The passkey's time, credential id, host name and public key: see infra/crypto/passkeys.py.
    moment("passkey_set_at", nullable=True),
    Column("passkey_id", Text, nullable=True),
    Column("passkey_host", Text, nullable=True),
    Column("passkey_encrypted", LargeBinary, nullable=True),
    CheckConstraint("failed_attempts >= 0", name="failed_attempts"),
    CheckConstraint(
        "num_nulls(passkey_set_at, passkey_id, passkey_host, passkey_encrypted) IN (0, 4)", name="passkey"
    ),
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
    moment("set_at", nullable=True),
    # The first due date after the latest run, and that run.
    Column("next_due", Date, nullable=True),
    Column("last_payout_id", Uuid, nullable=True),
    moment("ended_at", nullable=True),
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
    moment("frozen_at"),
    moment("ended_at", nullable=True),
    CheckConstraint("reason IN ('review', 'legal', 'request')", name="reason"),
    # Whether a seller is frozen now; checked for every payout.
    Index(
        "seller_freezes_standing_key",
        "shop_id",
        "seller_id",
        unique=True,
        postgresql_where=text("ended_at IS NULL"),
    ),
    Index("seller_freezes_of_seller_idx", "shop_id", "seller_id"),
)

# Every verdict on a seller's identity. The view `seller_verifications` has the one that counts.
seller_verdicts = Table(
    "seller_verdicts",
    metadata,
    Column("shop_id", Text, primary_key=True),
    Column("seller_id", Text, primary_key=True),
    Column("verdict_id", Uuid, primary_key=True),
    Column("status", Text, nullable=False),
    moment("decided_at"),
    moment("valid_until", nullable=True),
    Column("reference", Text, nullable=True),
    # Null for a verdict by operators.
    Column("event_id", Text, nullable=True),
    moment("recorded_at"),
    # An operator's `unverified` outranks all other verdicts until two operators verify the seller.
    moment("lifted_at", nullable=True),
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
    moment("recorded_at"),
)

# Password resets: the platform's event that requested each, and the operators who approved it.
password_resets = Table(
    "password_resets",
    metadata,
    Column("reset_id", Uuid, primary_key=True),
    Column("shop_id", Text, nullable=False),
    Column("seller_id", Text, nullable=False),
    Column("event_id", Text, nullable=False),
    *dual_control_columns(),
    moment("valid_until", nullable=True),
    moment("cancelled_at", nullable=True),
    # How the shop confirmed the seller's identity.
    Column("identity_check", Text, nullable=True),
    CheckConstraint(
        "(decided_by IS NULL) = (decided_at IS NULL) AND (valid_until IS NULL) = (decided_at IS NULL)",
        name="decided",
    ),
    CheckConstraint(DUAL_CONTROL, name="two_names"),
    UniqueConstraint("shop_id", "event_id"),  # one reset per event of the platform
    Index("password_resets_of_seller_idx", "shop_id", "seller_id"),
)

# Sellers' requests for a password reset. One that has not ended waits for operators until it is too old.
reset_requests = Table(
    "reset_requests",
    metadata,
    Column("shop_id", Text, primary_key=True),
    Column("event_id", Text, primary_key=True),
    Column("seller_id", Text, nullable=False),
    moment("requested_at"),
    moment("ended_at", nullable=True),
    Column("is_declined", Boolean, nullable=False, server_default=text("false")),
    Index("reset_requests_of_seller_idx", "shop_id", "seller_id", "requested_at"),
    Index("reset_requests_recent_idx", "requested_at"),
)

# The bank accounts of sellers and shops, encrypted, each with a masked number for display.
destinations = Table(
    "destinations",
    metadata,
    Column("shop_id", Text, primary_key=True),
    Column("seller_id", Text, primary_key=True),
    Column("destination_id", Text, primary_key=True),
    Column("details_encrypted", LargeBinary, nullable=False),
    Column("masked", Text, nullable=False),
    moment("added_at"),
    # Nothing is sent to a removed destination. The row stays for past payouts, and its id is not reused.
    moment("removed_at", nullable=True),
    # When its seller was erased. `details_encrypted` is emptied then, or by retention if it was ever paid.
    moment("erased_at", nullable=True),
    # The rejected payout because of which payouts to this account number need review, until one is approved.
    Column("refused_payout_id", Uuid, nullable=True),
    # When a bank first reported the account as closed.
    moment("closed_at", nullable=True),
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
    moment("created_at"),
    moment("expires_at"),
    moment("ended_at", nullable=True),
    # When every request that arrived before the expiry was known to be processed or pending.
    moment("drained_at", nullable=True),
    Index("seller_links_of_seller_idx", "shop_id", "seller_id", "expires_at"),
    Index("seller_links_expires_at_idx", "expires_at"),
    Index("seller_links_undrained_idx", "expires_at", postgresql_where=text("drained_at IS NULL")),
)

# Requests that carry a seller's password. Each is committed before its check, so every guess counts.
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
    moment("requested_at"),
    moment("counted_at", nullable=True),
    moment("decided_at", nullable=True),
    # The request was republished by a replay after data loss.
    Column("is_replayed", Boolean, nullable=False, server_default=text("false")),
    # For a schedule: the UTC day of the request's signature, from which the schedule is due.
    Column("signed_on", Date, nullable=True),
    # For an enrolment, password change or passkey: a hash of its ciphertext. Once it is accepted, an argon2id
    # hash of its content, and the number of repeats that differed from it.
    Column("sealed_id", Uuid, nullable=True),
    Column("fingerprint", Text, nullable=True),
    Column("mismatches", SmallInteger, nullable=False, server_default="0"),
    # Except for a withdrawal: the earliest time at which the request can have reached the broker.
    moment("arrived_after", nullable=True),
    # Set once a replay has reached the request's id. For a replayed request it is the time of its signature,
    # by which lockouts begin and end as they first did.
    moment("first_signed_at", nullable=True),
    # A passkey's signature of `sealed`, as received; cleared with it.
    Column("passkey_signature", Text, nullable=True),
    CheckConstraint(
        "purpose IN ('enrolment', 'password_change', 'withdrawal', 'destination_removal', 'schedule',"
        " 'repeat', 'passkey')",
        name="purpose",
    ),
    CheckConstraint("(purpose = 'withdrawal') = (payout_id IS NOT NULL)", name="payout"),
    CheckConstraint(is_one_of("state", AttemptState), name="state"),
    CheckConstraint("(state IN ('waiting', 'counted')) = (sealed IS NOT NULL)", name="sealed"),
    # Undecided attempts: for the overdue scan, and to process each seller's attempts in order.
    Index(
        "password_attempts_open_idx",
        "shop_id",
        "seller_id",
        "requested_at",
        postgresql_where=text("state IN ('waiting', 'counted')"),
    ),
    # For a replay, which knows an event's answer from the inbox.
    Index(
        "password_attempts_open_answers_idx",
        "answer_id",
        postgresql_where=text("state IN ('waiting', 'counted')"),
    ),
    Index(
        "password_attempts_changes_idx",
        "shop_id",
        "seller_id",
        "decided_at",
        postgresql_where=text("state = 'accepted' AND purpose <> 'withdrawal'"),
    ),
    # A seller's latest requests, for the console. Withdrawals, the frequent kind, have their own list.
    Index(
        "password_attempts_of_seller_idx",
        "shop_id",
        "seller_id",
        "requested_at",
        postgresql_where=text("purpose <> 'withdrawal'"),
    ),
)
