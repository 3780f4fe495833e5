"""Orders, their holds and disputes."""

from sqlalchemy import (
    BigInteger,
    Boolean,
    CheckConstraint,
    Column,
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
from sqlalchemy.dialects.postgresql import ARRAY, JSON

from infra.postgres.references import bare_sql, comparable_sql
from infra.postgres.tables.columns import is_one_of, metadata, minor_units, moment
from ledger.states import DisputeState, HoldState, PaymentState

# Orders as shops reported them, and whether each is funded.
#
# An ordinary order writes two versions of its row: received and funded. Each enters every index whose
# predicate it meets, at the cost of one log record; "Entries" counts them.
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
    moment("paid_at"),
    moment("received_at"),
    moment("funded_at", nullable=True),
    # When the bank reversed the credit. Nothing is released, whatever the shop's policy, until the money is
    # credited again.
    moment("charged_back_at", nullable=True),
    # The normalised reference; null in rows of releases that compared references literally.
    Column("reference_key", Text, nullable=True),
    # For a funded order: the amount that the bank has reversed, and how much of it is already deducted from
    # holds and refunds, clawed back or written off. While the two differ, no money of the order leaves.
    minor_units("missing_minor"),
    minor_units("shared_minor"),
    # The shortage: by how much its credits fell short when they funded it. The shop bore it.
    minor_units("short_minor"),
    # When the shop cancelled the unpaid order. It keeps its reference, and can never be funded.
    moment("cancelled_at", nullable=True),
    CheckConstraint("cancelled_at IS NULL OR funded_at IS NULL", name="cancelled"),
    # For a card payment: the provider, its id of the payment, and the credit of the funding settlement.
    Column("provider", Text, nullable=True),
    Column("provider_reference", Text, nullable=True),
    Column("settled_by", Uuid, nullable=True),
    # What the provider's lines leave over: the buyer's surplus, or the shop's cost if negative. Null until
    # the order is first booked by its totals; see `ledger.cards.totals`.
    Column("card_rest_minor", BigInteger, nullable=True),
    # The part of a card order's `missing_minor` that waits until its sellers are named. Null without a loss,
    # and while a loss is divided as releases before 0.14 left it.
    Column("undivided_minor", BigInteger, nullable=True),
    # A provider's reference is unique; also finds the order of a settlement's line.
    Index(
        "payments_provider_reference_key",
        "provider",
        "provider_reference",
        unique=True,
        postgresql_where=text("state = 'received' AND provider IS NOT NULL"),
    ),
    CheckConstraint(is_one_of("state", PaymentState), name="state"),
    CheckConstraint("funded_at IS NULL OR charged_back_at IS NULL", name="charged_back"),
    CheckConstraint("(state = 'rejected') = (reason IS NOT NULL)", name="reason"),
    CheckConstraint("amount_minor BETWEEN 1 AND 1000000000000000", name="amount"),
    CheckConstraint("protection_days BETWEEN 3 AND 7", name="protection_days"),
    UniqueConstraint("shop_id", "order_id"),  # The business key. Entries: 2, as in the primary key.
    # A bank reference is unique per shop; also matches a bank credit to its payment. Entries: 2.
    Index(
        "payments_reference_key",
        "reference_key",
        "shop_id",
        unique=True,
        postgresql_where=text("state = 'received'"),
    ),
    # Recent orders: the overdue scan for those not held, lists and search. Entries: 2.
    Index("payments_arrival_idx", "received_at"),
    # Orders that await their first credit: expiry, a buyer's other unpaid orders, and the gauge of releases
    # without a credit. Entries: 1.
    Index(
        "payments_awaited_by_buyer_idx",
        "shop_id",
        "provider",
        "buyer_id",
        "received_at",
        postgresql_where=text(
            "coalesce(funded_at, charged_back_at, cancelled_at) IS NULL AND state = 'received'"
        ),
    ),
    # A buyer's orders that ended recently, which an overpayment may have been meant for. Entries: 1.
    Index(
        "payments_ended_idx",
        "buyer_id",
        text("coalesce(funded_at, cancelled_at)"),
        postgresql_where=text("coalesce(funded_at, cancelled_at) IS NOT NULL AND provider IS NULL"),
    ),
    # Unpaid orders that a credit's text quotes without their punctuation; no other query's conditions imply
    # the predicate. Entries: 1 for a reference such as `ACME-1001`, and none for `ACME1001`.
    Index(
        "payments_punctuated_idx",
        text(f"({bare_sql('reference_key')})"),
        postgresql_where=text(
            "(num_nonnulls(funded_at, cancelled_at, provider) = 0 AND state = 'received'"
            f" AND reference_key <> {bare_sql('reference_key')}) IS TRUE"
        ),
    ),
    # An ordinary order enters none of the rest.
    # Matches a bank credit to a payment of 0.1.0, which has no key.
    Index(
        "payments_unkeyed_reference_idx",
        text(f"({comparable_sql('bank_reference')})"),
        postgresql_where=text("state = 'received' AND reference_key IS NULL"),
    ),
    # Orders that were funded with a shortage; every audit sums them.
    Index("payments_short_idx", "shop_id", postgresql_where=text("short_minor <> 0")),
    # Chargebacks that are not divided among sellers yet, who cannot withdraw them.
    Index("payments_undivided_idx", "provider", postgresql_where=text("missing_minor > shared_minor")),
    # A buyer's transfer orders that a chargeback has made unpaid again.
    Index(
        "payments_charged_back_idx",
        "shop_id",
        "buyer_id",
        postgresql_where=text(
            "coalesce(funded_at, cancelled_at) IS NULL AND charged_back_at IS NOT NULL"
            " AND provider IS NULL AND state = 'received'"
        ),
    ),
    Index("payments_cancelled_idx", "shop_id", postgresql_where=text("cancelled_at IS NOT NULL")),
    Index("payments_rejected_idx", "shop_id", postgresql_where=text("state = 'rejected'")),  # `order list`
    Index(
        "payments_rejected_by_time_idx",  # the API's lists
        "shop_id",
        "received_at",
        "payment_id",
        postgresql_where=text("state = 'rejected'"),
    ),
)


_AWAITS_DELIVERY = "state = 'held' AND requires_delivery IS TRUE AND delivered_at IS NULL"

# Each seller's share of an order in escrow, with its terms, state and release time.
#
# An ordinary hold has three versions: created, with its period started by funding, and released.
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
    minor_units("taken_back_minor"),
    Column("fee_minor", BigInteger, nullable=False, server_default="0"),
    Column("fee_bps", Integer, nullable=False),
    Column("currency", Text, nullable=False),
    Column("state", Text, nullable=False, server_default="held"),
    Column("protection_days", SmallInteger, nullable=False),
    Column("day_seconds", Integer, nullable=False),
    moment("held_at"),
    moment("release_at"),
    moment("released_at", nullable=True),
    moment("rearmed_at", nullable=True),
    # Due, but the shop has reached its limit on releases without a credit.
    Column("awaits_room", Boolean, nullable=True),
    # Released without a bank credit, or charged back since; the payment shows whether it is funded now.
    Column("is_unbacked", Boolean, nullable=True),
    # The shop's funding policy when the hold was created; null if an earlier release created it.
    Column("funding", Text, nullable=True),
    # The split's own fee on the whole amount; it replaces `fee_bps`.
    Column("split_fee_minor", BigInteger, nullable=True),
    # The period starts at delivery, which is due this many days after `held_at`. Null: it starts at once.
    Column("delivery_days", SmallInteger, nullable=True),
    # When the first delivery was booked. The trigger `holds_delivered` sets it, and moves `release_at`.
    moment("delivered_at", nullable=True),
    # For how many days after the release refunds are accepted; null means none.
    Column("refund_days", SmallInteger, nullable=True),
    # When something other than `release_at`, such as a resolution, last allowed the release.
    moment("allowed_at", nullable=True),
    # It was due but could not be released. The next attempt that finds it releasable sets `allowed_at`.
    Column("was_blocked", Boolean, nullable=True),
    # The period starts again whenever the order becomes funded. Null for other terms, and for card orders.
    Column("starts_at_funding", Boolean, nullable=True),
    # The last funding after `held_at`. The trigger `holds_funded` sets it, and moves `release_at`.
    moment("period_started_at", nullable=True),
    # The sums of the refunds that name a fee, and of those fees, less what was cancelled. Null if none has.
    Column("named_minor", BigInteger, nullable=True),
    Column("named_fee_minor", BigInteger, nullable=True),
    # A postponed delivery's date, which replaces `delivery_days` if it is later. The trigger
    # `holds_postponed` moves `release_at` with it.
    moment("postponed_until", nullable=True),
    # The last 20 events that reported such a date, newest first: `postponement.accepted` or `.ended`.
    Column("postponed_by", ARRAY(Uuid), nullable=True),
    # Whether the release needs a delivery, even after the deadline. Null if the period does not start at
    # delivery, and in holds from before 0.13, whose period a delivery after the deadline does not restart.
    Column("requires_delivery", Boolean, nullable=True),
    # The deadline that `delivery.overdue` has reported. A postponement clears it.
    moment("missed_deadline", nullable=True),
    # When a decision last gave it a full new period. The trigger `holds_renewed` sets it and `release_at`.
    moment("renewed_at", nullable=True),
    CheckConstraint(
        "CASE WHEN starts_at_funding"
        " THEN funding = 'confirmed' AND (delivery_days IS NULL OR requires_delivery IS NOT NULL)"
        " ELSE period_started_at IS NULL END",
        name="period_from_funding",
    ),
    CheckConstraint("split_fee_minor BETWEEN 0 AND amount_minor", name="split_fee"),
    CheckConstraint("delivery_days BETWEEN 1 AND 90 AND delivered_at >= held_at", name="delivery"),
    CheckConstraint(is_one_of("state", HoldState), name="state"),
    CheckConstraint("amount_minor BETWEEN 1 AND 1000000000000000", name="amount"),
    CheckConstraint("refunded_minor BETWEEN 0 AND amount_minor", name="refunded"),
    CheckConstraint("fee_minor BETWEEN 0 AND amount_minor - refunded_minor", name="fee"),
    CheckConstraint("protection_days BETWEEN 3 AND 7", name="protection_days"),
    CheckConstraint(
        "release_at = greatest(period_started_at, renewed_at,"
        " CASE WHEN (postponed_until IS NOT NULL OR requires_delivery IS NOT NULL)"
        " AND delivered_at < coalesce(released_at, 'infinity')"
        " THEN delivered_at ELSE least(delivered_at, greatest(postponed_until,"
        " held_at + make_interval(secs => coalesce(delivery_days, 0) * day_seconds))) END)"
        " + make_interval(secs => protection_days * day_seconds)",
        name="release_at",
    ),
    CheckConstraint("(state = 'released') = (released_at IS NOT NULL)", name="released_at"),
    # The core guarantee, enforced by the database: no hold is released early.
    CheckConstraint("released_at >= release_at", name="never_early"),
    CheckConstraint(
        "requires_delivery IS NOT TRUE OR released_at IS NULL OR (delivered_at < released_at) IS TRUE",
        name="never_undelivered",
    ),
    # One hold per split; also finds an order's holds. Entries: 3, as in the primary key.
    UniqueConstraint("payment_id", "seller_id"),
    # The API's list of orders, and a shop's open holds. Entries: 3.
    Index("holds_by_state_idx", "shop_id", "state", "held_at", "payment_id"),
    # The API's list of a seller's orders, and the export of a seller's data. Entries: 3.
    Index("holds_by_seller_idx", "shop_id", "seller_id", "held_at", "payment_id"),
    # The overdue scan and the oldest due hold; small, since only open holds are in it. Entries: 2.
    Index("holds_due_idx", "release_at", postgresql_where=text("state = 'held'")),
    # A seller's open holds; a balance query reads only the first, which is the next release. Entries: 2.
    Index(
        "holds_of_seller_idx",
        "shop_id",
        "seller_id",
        "currency",
        "release_at",
        postgresql_where=text("state IN ('held', 'frozen')"),
    ),
    # The refund periods that ended last. Entries: 1 if the shop accepts refunds after release.
    Index(
        "holds_refund_period_idx",
        "refund_days",
        "day_seconds",
        "released_at",
        postgresql_where=text("refund_days IS NOT NULL AND released_at IS NOT NULL"),
    ),
    # The search for missed deadlines. Entries: 1 if the release needs a delivery.
    Index(
        "holds_undelivered_idx",
        "release_at",
        postgresql_where=text(f"{_AWAITS_DELIVERY} AND missed_deadline IS NULL"),
    ),
    # An ordinary hold enters none of the rest.
    # The to-do list's overdue deliveries.
    Index(
        "holds_overdue_delivery_idx",
        "missed_deadline",
        postgresql_where=text(f"{_AWAITS_DELIVERY} AND missed_deadline IS NOT NULL"),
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
    # Frozen holds; together with the held ones, the money that is still protected.
    Index("holds_frozen_idx", "shop_id", postgresql_where=text("state = 'frozen'")),
    Index("holds_refunded_idx", "shop_id", postgresql_where=text("state = 'refunded'")),  # `order list`
)


# Shops' disputes of orders, including rejected ones.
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
    moment("opened_at"),
    moment("resolved_at", nullable=True),
    # Empty if the dispute's case has ended it.
    Column("resolution_hash", LargeBinary, nullable=True),
    # Set if Holdfast opened it to freeze a card case's money; `event_id` is then a notice of that case.
    Column("case_id", Text, nullable=True),
    # Since when that case is lost or refunded and lacks its line or sellers, and when that was last checked.
    moment("awaits_line_since", nullable=True),
    moment("checked_at", nullable=True),
    # It has its line, and lacks only its sellers.
    Column("awaits_sellers", Boolean, nullable=True),
    # True if its resolution has asked for a full new period; otherwise null.
    Column("new_period", Boolean, nullable=True),
    CheckConstraint(is_one_of("state", DisputeState), name="state"),
    CheckConstraint("(state = 'rejected') = (reason IS NOT NULL)", name="reason"),
    CheckConstraint("(state = 'resolved') = (resolved_at IS NOT NULL)", name="resolved_at"),
    CheckConstraint("(resolved_at IS NULL) = (resolution_hash IS NULL)", name="resolution"),
    UniqueConstraint("shop_id", "dispute_id"),  # the business key
    # Unresolved disputes, oldest first, for the alert.
    Index("disputes_open_idx", "opened_at", postgresql_where=text("state = 'open'")),
    Index("disputes_of_order_idx", "shop_id", "order_id"),  # `holdfast trace`
    Index("disputes_by_state_idx", "shop_id", "state", "opened_at", "dispute_key"),  # the API's lists
    Index("disputes_opened_at_idx", "opened_at"),
)

# Which holds a dispute froze. A hold is frozen while any open dispute has it.
dispute_holds = Table(
    "dispute_holds",
    metadata,
    Column("dispute_key", Uuid, primary_key=True),
    Column("hold_id", Uuid, primary_key=True),
    Index(None, "hold_id"),  # the other disputes of a hold
)
