"""Bank statements and their entries."""

from collections.abc import Sequence

from sqlalchemy import (
    BigInteger,
    Boolean,
    CheckConstraint,
    Column,
    Date,
    Index,
    LargeBinary,
    Table,
    Text,
    UniqueConstraint,
    Uuid,
    text,
)
from sqlalchemy.dialects.postgresql import ARRAY

from infra.postgres.days import utc_day_sql
from infra.postgres.references import comparable_sql
from infra.postgres.statement_delays import CLOSED_LATE, RECEIVED_FAR_FROM_BOOKING
from infra.postgres.tables.columns import metadata, minor_units, moment, written_by


def _by_day_index(table: str) -> Index:
    """Return the index that finds the first and the last line to arrive of each day and statement."""
    return Index(
        f"{table}_by_day_idx",
        text(utc_day_sql("booked_at")),
        "bank_id",
        "currency",
        text("coalesce(account, '')"),
        text("coalesce(statement_id, '')"),
        text("(cash_account IS NULL)"),
        "received_at",
        # A plain `part_of IS NULL` would attract other queries, which would then read the whole index.
        postgresql_where=text("num_nulls(part_of) = 1"),
    )


def _booking_columns() -> Sequence[Column[object]]:
    """Return the columns of a statement line that do not come from the bank."""
    return (
        # The registered operating account whose cash the line moved.
        Column("cash_account", Text, nullable=True),
        # How the line was booked out of suspense, if it neither funds an order nor reverses a credit.
        Column("booked_as", Text, nullable=True),
        # When the line was compared with our bank instructions.
        moment("judged_at", nullable=True),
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


# Credit entries of bank statements, and the order that each funds, if any.
#
# An ordinary credit writes two versions of its row: unmatched and matched. Each enters every index whose
# predicate it meets, at the cost of one log record; "Entries" counts them.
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
    moment("booked_at"),
    moment("received_at"),
    Column("payment_id", Uuid, nullable=True),
    moment("matched_at", nullable=True),
    # When the bank reversed the credit; it no longer funds anything.
    moment("taken_back_at", nullable=True),
    # The payment that operators assigned it to, regardless of its reference.
    Column("assigned_payment_id", Uuid, nullable=True),
    # The part of a remaining credit that is gone: reversed by the bank, or a surplus returned to the payer.
    minor_units("taken_minor"),
    # For a credit above its order's amount: the surplus, which stays in suspense under its line.
    minor_units("surplus_minor"),
    # If several credits fund an order together: the first of them, which represents the group.
    Column("combined_with", Uuid, nullable=True),
    # After a wrong match was undone: the id that its postings use from then on, and the wrong payment.
    Column("match_id", Uuid, nullable=True),
    Column("freed_from", ARRAY(Uuid), nullable=False, server_default=text("'{}'")),
    # Optional details that the bank may report with the line or later; null until then.
    *_optional_line_columns(),
    *_booking_columns(),
    Column("collection_account", Text, nullable=True),
    # The normalised references that the payer may have meant besides `bank_reference`, separated by spaces.
    Column("other_references", Text, nullable=True),
    written_by(),
    CheckConstraint("amount_minor BETWEEN 1 AND 1000000000000000", name="amount"),
    CheckConstraint("(payment_id IS NULL) = (matched_at IS NULL)", name="matched"),
    CheckConstraint("taken_back_at IS NULL OR payment_id IS NULL", name="taken_back"),
    UniqueConstraint("bank_id", "statement_line"),  # The business key. Entries: 2, as in the primary key.
    Index(None, "xact"),  # New rows, for the hash chain. Entries: 2.
    # Lookup by normalised reference, from a payment or from a reversing debit. Entries: 2.
    Index("bank_credits_comparable_idx", text(f"({comparable_sql('bank_reference')})")),
    # Credits in suspense, for the overdue scan, the day close and the operators' queries. Entries: 1.
    Index(
        "bank_credits_lying_idx",
        "received_at",
        postgresql_where=text("payment_id IS NULL AND taken_back_at IS NULL AND booked_as IS NULL"),
    ),
    # The credits that fund an order: one, or several if a reversed part was credited again. Entries: 1.
    Index("bank_credits_payment_idx", "payment_id", postgresql_where=text("payment_id IS NOT NULL")),
    _by_day_index("bank_credits"),  # The cut by the bank's day. Entries: 2.
    # The same, for credits that arrived long before or after their booking. Entries: 0.
    Index("bank_credits_delayed_idx", "credit_id", postgresql_where=text(RECEIVED_FAR_FROM_BOOKING)),
    # Lines of one statement, to close it. Entries: 2 if the bank names the statement.
    Index(
        "bank_credits_statement_idx",
        "bank_id",
        "statement_id",
        postgresql_where=text("statement_id IS NOT NULL"),
    ),
    # An ordinary credit enters none of the rest.
    Index("bank_credits_part_of_idx", "part_of", postgresql_where=text("part_of IS NOT NULL")),
    # Surpluses in suspense.
    Index("bank_credits_surplus_idx", "received_at", postgresql_where=text("surplus_minor > 0")),
    # Credits that operators have unmatched from an order.
    Index("bank_credits_freed_idx", "credit_id", postgresql_where=text("freed_from <> '{}'")),
    Index(
        "bank_credits_other_references_idx",
        text("string_to_array(other_references, ' ')"),
        postgresql_using="gin",
        postgresql_where=text("other_references IS NOT NULL AND payment_id IS NULL"),
    ),
    # Transfers between operating accounts, and lines that confirm our bank instructions.
    Index(
        "bank_credits_booked_as_idx",
        "booked_as",
        "booked_at",
        postgresql_where=text("booked_as IS NOT NULL"),
    ),
    # Credits booked as something other than an order's payment, for search.
    Index(
        "bank_credits_booked_idx",
        "received_at",
        postgresql_where=text(
            "payment_id IS NULL AND taken_back_at IS NULL AND coalesce(booked_as, '') <> ''"
        ),
    ),
    Index(
        "bank_credits_confirming_idx",
        "end_to_end_id",
        postgresql_where=text("booked_as IN ('transfer', 'transfer_return')"),
    ),
)

# Debit entries of bank statements, and the bank credit that each reverses, if any.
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
    moment("booked_at"),
    moment("received_at"),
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
    moment("decided_at", nullable=True),
    written_by(),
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
    _by_day_index("bank_debits"),  # the cut by the bank's day
    Index("bank_debits_delayed_idx", "debit_id", postgresql_where=text(RECEIVED_FAR_FROM_BOOKING)),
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
            "credit_id IS NULL AND booked_as IS NULL AND coalesce(kind, 'reversal') = 'reversal'"
            " AND NOT takes_nothing"
        ),
    ),
    # Finds the debit that reversed a credit, and so the payment that the credit had funded.
    Index("bank_debits_part_of_idx", "part_of", postgresql_where=text("part_of IS NOT NULL")),
    Index("bank_debits_credit_id_idx", "credit_id", postgresql_where=text("credit_id IS NOT NULL")),
    # A payment's chargebacks, which cause its clawbacks. Also finds recent chargebacks, whose clawbacks a
    # withdrawal waits for.
    Index("bank_debits_recent_idx", "received_at", postgresql_where=text("payment_id IS NOT NULL")),
    Index("bank_debits_payment_id_idx", "payment_id", postgresql_where=text("payment_id IS NOT NULL")),
    Index(
        "bank_debits_confirming_idx",
        "end_to_end_id",
        postgresql_where=text("booked_as IN ('transfer', 'transfer_return')"),
    ),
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
    moment("received_at"),
    # When all its lines had arrived.
    moment("closed_at", nullable=True),
    # Statements that still wait for lines.
    Index("bank_statements_open_idx", "received_at", postgresql_where=text("closed_at IS NULL")),
    Index("bank_statements_late_idx", "bank_id", postgresql_where=text(CLOSED_LATE)),
    Index("bank_statements_by_day_idx", "last_day"),
    Index("bank_statements_of_account_idx", "bank_id", "account_key", "last_day"),
    Index("bank_statements_received_at_idx", "received_at"),
    Index("bank_statements_statement_id_idx", "statement_id"),
)
