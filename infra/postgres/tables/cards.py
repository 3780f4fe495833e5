"""Card providers, their settlements, and losses on card orders."""

from sqlalchemy import (
    BigInteger,
    Boolean,
    CheckConstraint,
    Column,
    Index,
    Integer,
    LargeBinary,
    Numeric,
    Table,
    Text,
    Uuid,
    text,
)
from sqlalchemy.dialects.postgresql import ARRAY, JSON, JSONB

from infra.postgres.tables.columns import is_one_of, metadata, moment
from ledger.cards.cases import CaseKind, CaseOutcome
from ledger.states import LineState

# A shop's account at a payment provider.
providers = Table(
    "providers",
    metadata,
    Column("provider", Text, primary_key=True),
    Column("shop_id", Text, nullable=False),
    Column("format", Text, nullable=False),
    # The normalised account that it pays from.
    Column("payer_account", Text, nullable=True),
    # Words that the bank shows with its payouts.
    Column("statement_text", Text, nullable=True),
    moment("added_at", default_now=True),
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
    moment("received_at"),
    # The number and the net sum of the lines that have arrived.
    Column("lines_received", Integer, nullable=False, server_default="0"),
    Column("received_minor", Numeric(38, 0), nullable=False, server_default="0"),
    # Since when it counts, and the credit or debit that pays it. Both are cleared if the credit is reversed.
    # Settlements that offset each other have the key of one of them as their entry.
    moment("counted_at", nullable=True),
    Column("entry_id", Uuid, nullable=True),
    # The bank's time of that entry. It stays after a reversal, so that no other version ever counts.
    moment("booked_at", nullable=True),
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
    Index("settlements_received_at_idx", "received_at"),
    Index("settlements_settlement_id_idx", "settlement_id"),
)

# The lines of a settlement, such as payments, refunds and fees, and how far each is booked.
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
    moment("changed_at", nullable=True),
    # What it was before each time that operators gave it another order or kind, oldest first: objects with
    # `order_reference`, `kind`, and `since` and `until`, between which sellers' totals count it so.
    Column("earlier_versions", JSONB, nullable=True),
    # For a line with earlier versions: when its present one was first applied.
    moment("applied_at", nullable=True),
    CheckConstraint(is_one_of("state", LineState), name="state"),
    CheckConstraint("state = 'review' OR NOT is_suspended", name="suspended"),
    Index(None, "settlement_key"),  # the lines of a settlement
    Index(None, "provider", "order_reference"),  # the lines of an order
    # The overdue scan looks for their orders.
    Index(
        "settlement_lines_cancelled_idx", "provider", "order_reference", postgresql_where=text("cancels_out")
    ),
    # The lines that used to name an order.
    Index(
        "settlement_lines_versions_idx",
        "earlier_versions",
        postgresql_using="gin",
        postgresql_where=text("earlier_versions IS NOT NULL"),
    ),
    # Lines with something left to book.
    Index(
        "settlement_lines_open_idx",
        "settlement_key",
        postgresql_where=text("state <> 'applied' OR is_fee_open"),
    ),
    # Lines that may bring back the sum of a failed payout.
    Index(
        "settlement_lines_returned_idx",
        "provider",
        "gross_minor",
        postgresql_where=text("kind = 'other' AND gross_minor > 0"),
    ),
    # Deductions that are not booked yet, which sellers cannot withdraw.
    Index(
        "settlement_lines_unbooked_idx",
        "provider",
        postgresql_where=text("state <> 'applied' AND gross_minor < 0"),
    ),
    Index("settlement_lines_cancelled_at_idx", "changed_at", postgresql_where=text("cancels_out")),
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
    moment("moved_at"),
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
    moment("booked_at"),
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
    moment("assigned_at", nullable=True),
    # The two event ids are null if operators acted for the shop.
    Column("assignment_event_id", Text, nullable=True),
    moment("withdrawn_at", nullable=True),
    Column("withdrawal_event_id", Text, nullable=True),
    # How the shares count in what is booked; null until they do.
    Column("booked_as", Text, nullable=True),
    # Set while the order has to be booked again, which may wait for the shop's platform balance.
    moment("waits_since", nullable=True),
    # How much of that balance the order waits for; the same in all its rows.
    Column("cover_minor", BigInteger, nullable=True),
    # What the card dispute with this id directs to each seller: as requested, and as booked.
    Column("dispute_shares", JSON, nullable=True),
    Column("booked_dispute_shares", JSON, nullable=True),
    # The `ledger.cards.cases.Case` that follows from the notices with this id: as requested, and as booked.
    # The booked amount leaves out what is assigned under this id.
    Column("card_case", JSONB, nullable=True),
    Column("booked_card_case", JSONB, nullable=True),
    # Only release 0.13 reads it.
    Column("asks_for_sellers", Boolean, nullable=True),
    # The case's freeze was resolved once it was lost or refunded: all sellers share what it leaves unnamed.
    Column("is_shared", Boolean, nullable=True),
    CheckConstraint("booked_as IN ('standing', 'withdrawn')", name="booked_as"),
    # The overdue scan retries these.
    Index("losses_waiting_idx", "waits_since", postgresql_where=text("waits_since IS NOT NULL")),
)

# The part of a cart's card loss that names no seller. It waits, as far as it is not dismissed.
unnamed_losses = Table(
    "unnamed_losses",
    metadata,
    Column("payment_id", Uuid, primary_key=True),
    Column("amount_minor", BigInteger, nullable=False),
    # How much of it all sellers share: by operators' decision, or as a release before 0.14 divided it.
    Column("dismissed_minor", BigInteger, nullable=False, server_default="0"),
    # A case that is part of it.
    Column("case_id", Text, nullable=True),
    moment("listed_at"),
    # The amount of each `loss.unassigned`, oldest first.
    Column("reported_minor", ARRAY(BigInteger), nullable=True),
    # When a part of it first waited, and since when none does. Safeguarding reads them for past days.
    moment("waited_since", nullable=True),
    moment("waited_until", nullable=True),
    Index("unnamed_losses_open_idx", "listed_at", postgresql_where=text("amount_minor > dismissed_minor")),
)

# What a card provider has said about a refund, inquiry or dispute: a row for each distinct `notice.reported`.
card_notices = Table(
    "card_notices",
    metadata,
    Column("notice_key", Uuid, primary_key=True),
    Column("shop_id", Text, nullable=False),
    Column("event_id", Text, nullable=False),
    Column("content_hash", LargeBinary, nullable=False),
    Column("provider", Text, nullable=False),
    Column("provider_reference", Text, nullable=False),
    Column("case_id", Text, nullable=False),
    Column("kind", Text, nullable=False),
    Column("outcome", Text, nullable=False),
    Column("amount_minor", BigInteger, nullable=False),
    Column("currency", Text, nullable=False),
    moment("occurred_at"),
    Column("shares", JSON, nullable=True),
    # The key that signed it, or its last repeat while it waited.
    Column("key_id", Uuid, nullable=True),
    # When the shop signed it, but no later than its arrival.
    moment("sent_at"),
    moment("received_at"),
    # Null until its order is held, and for ever if the notice has expired by then.
    Column("order_id", Text, nullable=True),
    # Null while it waits for its order, for its suspended shop, or for an upgrade to be finalized.
    moment("applied_at", nullable=True),
    CheckConstraint(is_one_of("kind", CaseKind), name="kind"),
    CheckConstraint(is_one_of("outcome", CaseOutcome), name="outcome"),
    CheckConstraint("applied_at IS NULL OR order_id IS NOT NULL", name="applied"),
    Index("card_notices_of_payment_idx", "provider", "provider_reference"),  # a new order's notices
    Index("card_notices_of_order_idx", "shop_id", "order_id"),  # an order's cases
    Index("card_notices_recent_idx", "provider", "received_at"),  # the cases that sellers cannot withdraw
    # The overdue scan looks for their orders, and for their shops' resumption.
    Index("card_notices_early_idx", "received_at", postgresql_where=text("order_id IS NULL")),
    Index(
        "card_notices_waiting_idx",
        "shop_id",
        postgresql_where=text("order_id IS NOT NULL AND applied_at IS NULL"),
    ),
)
