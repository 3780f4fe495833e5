"""Withdrawals, payouts and the transfers that pay them."""

from sqlalchemy import (
    BigInteger,
    Boolean,
    CheckConstraint,
    Column,
    Index,
    Integer,
    LargeBinary,
    Table,
    Text,
    UniqueConstraint,
    Uuid,
    text,
)

from infra.postgres.tables.columns import (
    DUAL_CONTROL,
    bank_response_columns,
    dual_control_columns,
    is_one_of,
    metadata,
    minor_units,
    moment,
)
from ledger.states import EndVerdict, SellerPayoutState, ShopPayoutState, TransferState, WithdrawalState

# Sellers' withdrawals, including scheduled and rejected ones. An accepted one is paid by a transfer.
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
    moment("requested_at"),
    moment("decided_at", nullable=True),
    # When the password was accepted and the money reserved; limits count by this time.
    moment("reserved_at", nullable=True),
    # Why it waits or last waited; the limit it exceeds, or another cause of review; its cooling-off's end.
    Column("pending_reason", Text, nullable=True),
    Column("over_limit", Text, nullable=True),
    moment("pending_until", nullable=True),
    # When an operator imported it, without a password, because the bank had already paid it.
    moment("adopted_at", nullable=True),
    # The verdict whose name is not that of the destination's holder; such a withdrawal needs approval.
    Column("mismatched_verdict", Uuid, nullable=True),
    # For a run of a payout schedule: the seller's schedule, and whether a replay republished the run.
    Column("schedule_id", Text, nullable=True),
    Column("is_replayed", Boolean, nullable=False, server_default=text("false")),
    # A `RecoveryState`, if it was set aside after a data loss.
    Column("recovery_state", Text, nullable=True),
    CheckConstraint(is_one_of("state", WithdrawalState), name="state"),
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
    Index(
        "withdrawals_in_recovery_idx",
        "shop_id",
        "seller_id",
        postgresql_where=text("state = 'checking' AND recovery_state IS NOT NULL"),
    ),
    # Runs that wait for earlier events: for the overdue scan, the scheduler and later withdrawals.
    Index(
        "withdrawals_undecided_runs_idx",
        "shop_id",
        "seller_id",
        postgresql_where=text("state = 'checking' AND schedule_id IS NOT NULL"),
    ),
    Index("withdrawals_requested_at_idx", "requested_at"),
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
    moment("changed_at", default_now=True),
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
    *dual_control_columns(),
    CheckConstraint("verdict IN ('approve', 'reject')", name="verdict"),
    CheckConstraint("(decided_by IS NULL) = (decided_at IS NULL)", name="decided"),
    CheckConstraint(DUAL_CONTROL, name="two_names"),
)

# Reviews of accepted withdrawals that the bank does not have yet. An open one holds the transfer.
transfer_reviews = Table(
    "transfer_reviews",
    metadata,
    Column("payout_id", Uuid, primary_key=True),
    Column("verdict", Text, nullable=False),
    *dual_control_columns(),
    CheckConstraint("verdict IN ('approve', 'reject')", name="verdict"),
    CheckConstraint("(decided_by IS NULL) = (decided_at IS NULL)", name="decided"),
    CheckConstraint(DUAL_CONTROL, name="two_names"),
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
    *dual_control_columns(),
    CheckConstraint("source IN ('fees', 'recovered')", name="source"),
    CheckConstraint(is_one_of("state", ShopPayoutState), name="state"),
    CheckConstraint("amount_minor BETWEEN 1 AND 1000000000000000", name="amount"),
    CheckConstraint(
        "(state = 'proposed') = (decided_at IS NULL) AND (decided_by IS NULL) = (decided_at IS NULL)",
        name="decided",
    ),
    CheckConstraint(f"state <> 'approved' OR {DUAL_CONTROL}", name="two_names"),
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
    moment("not_before"),
    *dual_control_columns(),
    CheckConstraint(is_one_of("state", SellerPayoutState), name="state"),
    CheckConstraint("amount_minor BETWEEN 1 AND 1000000000000000", name="amount"),
    CheckConstraint(f"state <> 'approved' OR ({DUAL_CONTROL} AND decided_at >= not_before)", name="approved"),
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
    moment("paused_at", default_now=True),
    Column("paused_by", Text, nullable=False),
    Column("reason", Text, nullable=False),
)

# The pause of all payouts for money that a closed day found missing; it has at most the row '*'.
#
# It is not in `payout_pauses`, so that ending a pause for a maintenance leaves it in force.
shortfall_pauses = Table(
    "shortfall_pauses",
    metadata,
    Column("shop_id", Text, primary_key=True),
    moment("paused_at", default_now=True),
    Column("paused_by", Text, nullable=False),
    Column("reason", Text, nullable=False),
)

# The bank transfer of each payout, with its end-to-end id and the bank's status.
transfers = Table(
    "transfers",
    metadata,
    Column("payout_id", Uuid, primary_key=True),
    Column("end_to_end_id", Text, nullable=False),
    Column("state", Text, nullable=False),
    Column("reason", Text, nullable=True),
    moment("created_at"),
    moment("sent_at", nullable=True),
    moment("submitted_at", nullable=True),
    moment("settled_at", nullable=True),
    moment("ended_at", nullable=True),
    moment("touched_at"),
    *bank_response_columns(),
    # The returned amount, if less than was sent.
    Column("returned_minor", BigInteger, nullable=True),
    # For a payout returned short: the amount compensated since, and who bears the rest (dual control).
    minor_units("made_good_minor"),
    Column("difference_borne_by", Text, nullable=True),
    # The operating account that it is paid from; set on submission.
    Column("cash_account", Text, nullable=True),
    # Why it must never leave. It fails once it is certain that the bank does not have it.
    Column("cancel_reason", Text, nullable=True),
    # When the account's holder was last compared with the verified name, if after the submission.
    moment("names_compared_at", nullable=True),
    # For a shop's payout: the `platform_losses.bookings` that the last check of its balance has seen.
    Column("losses_checked", BigInteger, nullable=True),
    CheckConstraint(is_one_of("state", TransferState), name="state"),
    UniqueConstraint("end_to_end_id"),  # the bank's id for the transfer
    # Instructions that still await the bank's final status: for the overdue scan.
    Index(
        "transfers_open_idx",
        "touched_at",
        postgresql_where=text("state IN ('ready', 'sending', 'unknown', 'submitted')"),
    ),
    Index("transfers_unpaid_idx", "state", postgresql_where=text("state IN ('failed', 'returned')")),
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
    moment("ended_at"),
    moment("asked_at"),
    CheckConstraint(is_one_of("verdict", EndVerdict), name="verdict"),
    CheckConstraint("(payout_id IS NULL) <> (refund_key IS NULL)", name="one_of_both"),
    Index(None, "asked_at"),  # polling order
)

# How far Holdfast has read a feed of the bank, such as its returns.
bank_cursors = Table(
    "bank_cursors",
    metadata,
    Column("feed", Text, primary_key=True),
    Column("position", BigInteger, nullable=False),
    # Authenticates the cursor: see infra/crypto/witnesses.py. Null in rows of an earlier release.
    Column("witness", LargeBinary, nullable=True),
)
