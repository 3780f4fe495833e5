"""Refunds, returned credits, clawbacks, and the debts and credits of sellers."""

from sqlalchemy import (
    BigInteger,
    Boolean,
    CheckConstraint,
    Column,
    Date,
    Index,
    Integer,
    LargeBinary,
    Numeric,
    Table,
    Text,
    UniqueConstraint,
    Uuid,
    text,
)
from sqlalchemy.dialects.postgresql import JSON

from infra.postgres.tables.columns import bank_response_columns, is_one_of, metadata, minor_units, moment
from ledger.states import RefundState, TransferState

# Refunds to buyers, from a request or a dispute's resolution, and the state of their bank transfers.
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
    moment("requested_at"),
    moment("ended_at", nullable=True),
    moment("touched_at"),
    # How often operators have retried it after a rejection or a return.
    Column("attempt", Integer, nullable=False, server_default=text("0")),
    # The original credit's details as submitted to the bank under the current id; null until then.
    Column("destination", JSON, nullable=True),
    *bank_response_columns(),
    moment("sent_at", nullable=True),
    # The returned amount to send again, if less than the refund; null means all of it.
    Column("open_minor", BigInteger, nullable=True),
    # The operating account that it is paid from; set on submission.
    Column("cash_account", Text, nullable=True),
    # Refunded with one instruction per credit, see `credit_returns`; any part never credited is the shop's.
    Column("by_credits", Boolean, nullable=False, server_default=text("false")),
    minor_units("borne_minor"),
    # While operators' correction waits for the transfer to fail: the gate's stage of it at their approval.
    Column("correction_stage", Text, nullable=True),
    CheckConstraint("origin IN ('refund', 'dispute')", name="origin"),
    CheckConstraint(is_one_of("state", RefundState), name="state"),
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
    Index("refunds_failed_idx", "touched_at", postgresql_where=text("state = 'failed'")),
    Index("refunds_of_payment_idx", "payment_id"),
    Index(
        "refunds_owing_idx",
        "shop_id",
        postgresql_where=text("state NOT IN ('settled', 'rejected') AND coalesce(open_minor, 1) > 0"),
    ),
)

# The amount that a refund takes from each seller's hold.
refund_parts = Table(
    "refund_parts",
    metadata,
    Column("refund_key", Uuid, primary_key=True),
    Column("hold_id", Uuid, primary_key=True),
    Column("seller_id", Text, nullable=False),
    Column("amount_minor", BigInteger, nullable=False),
    Column("open_minor", BigInteger, nullable=True),
    # For a card refund: what the shop paid another way (null in rows of older releases, where it is the open
    # amount of a later attempt).
    Column("reimbursed_minor", BigInteger, nullable=True),
    # What operators have returned to the seller, and what their correction leaves for the buyer.
    minor_units("cancelled_minor"),
    Column("corrected_minor", BigInteger, nullable=True),
    # The commission that the shop returns with `amount_minor`; null if it falls in proportion.
    Column("named_fee_minor", BigInteger, nullable=True),
    # Its index in the request, if any part of that names a fee. The audit hashes the parts in this order.
    Column("place", Integer, nullable=True),
    CheckConstraint("amount_minor BETWEEN 1 AND 1000000000000000", name="amount"),
    Index("refund_parts_hold_id_idx", "hold_id"),
    Index("refund_parts_seller_id_idx", "seller_id"),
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
    *bank_response_columns(),
    moment("created_at"),
    moment("sent_at", nullable=True),
    moment("ended_at", nullable=True),
    moment("touched_at"),
    CheckConstraint(is_one_of("state", TransferState), name="state"),
    CheckConstraint("amount_minor BETWEEN 1 AND 1000000000000000", name="amount"),
    UniqueConstraint("end_to_end_id"),  # the bank's id for the return
    Index(None, "credit_id"),
    Index(None, "refund_key"),
    # The shop whose standing rule made the return; null for operators' returns and for refunds.
    Column("rule_shop_id", Text, nullable=True),
    Index(
        "credit_returns_rule_idx",
        "rule_shop_id",
        "created_at",
        postgresql_where=text("rule_shop_id IS NOT NULL"),
    ),
    Index(
        "credit_returns_open_idx",
        "touched_at",
        postgresql_where=text("state IN ('ready', 'sending', 'unknown', 'submitted')"),
    ),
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
    moment("taken_at"),
    # When the money was credited again, undoing the deduction. If the hold was released meanwhile: the
    # seller's share (the rest was the fee), and the seller's debt at that time, as published.
    moment("returned_at", nullable=True),
    Column("released_minor", BigInteger, nullable=True),
    Column("owed_minor", Numeric(38, 0), nullable=True),
    # It counts as a refund: see `ledger.cards.refunds`. Written once, so that past periods stay.
    Column("is_provider_refund", Boolean, nullable=False, server_default=text("false")),
    CheckConstraint("amount_minor BETWEEN 1 AND 1000000000000000", name="amount"),
    CheckConstraint(
        "released_minor IS NULL OR (returned_at IS NOT NULL AND refund_key IS NULL"
        " AND released_minor BETWEEN 0 AND amount_minor)",
        name="released",
    ),
    Index(None, "payment_id"),  # the parts to restore to an order
    Index(None, "hold_id"),  # the parts of a hold, which are numbered
    Index("taken_parts_taken_at_idx", "taken_at"),
    Index("taken_parts_released_idx", "returned_at", postgresql_where=text("released_minor IS NOT NULL")),
)

# Clawbacks: released money that is recovered from a seller, for a chargeback, a refund or by operators.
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
    moment("made_at"),
    # When it was reversed in full, because the credit arrived again or operators undid it.
    moment("returned_at", nullable=True),
    # The seller's total debt after each step, as published; null if an older release booked it.
    Column("owed_minor", Numeric(38, 0), nullable=True),
    Column("returned_owed_minor", Numeric(38, 0), nullable=True),
    # For a refund: the earliest time at which its request can have reached the broker.
    moment("arrived_after", nullable=True),
    # For the cause `chargeback`: as in `taken_parts`.
    Column("is_provider_refund", Boolean, nullable=False, server_default=text("false")),
    # The shop's part of the reversal if it is not `fee_minor`, because a refund has named a fee. The seller
    # got the rest.
    Column("restored_fee_minor", BigInteger, nullable=True),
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
    Index("claims_made_at_idx", "shop_id", "made_at"),
    Index(
        "claims_returned_at_idx", "shop_id", "returned_at", postgresql_where=text("returned_at IS NOT NULL")
    ),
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
    minor_units("advanced_minor"),
    CheckConstraint("owed_minor >= 0", name="not_negative"),
)

# Money that a shop gave to a seller, or that operators carried over. Rejected requests have no row.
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
    moment("credited_at"),
    # For a balance that was carried over: the bank credit that brought the money.
    Column("entry_id", Uuid, nullable=True),
    CheckConstraint("amount_minor BETWEEN 1 AND 1000000000000000", name="amount"),
    CheckConstraint("(event_id IS NULL) = (counted_on IS NULL)", name="origin"),
    Index(None, "shop_id", "counted_on"),  # what a shop has credited in a day
)
