"""The ledger, its rollups and hash chain, audit results, closed days and archives."""

from sqlalchemy import (
    BigInteger,
    Boolean,
    CheckConstraint,
    Column,
    Date,
    Identity,
    Index,
    Integer,
    LargeBinary,
    Numeric,
    SmallInteger,
    Table,
    Text,
    UniqueConstraint,
    Uuid,
    text,
)
from sqlalchemy.dialects.postgresql import ARRAY, JSON

from infra.postgres.tables.columns import Xid8, metadata, moment, written_by

# A cash posting that can be booked before its bank entry arrives. The listed kinds, by far the most, cannot.
MAY_PRECEDE_ENTRY = (
    "'bank_cash' IN (debit, credit) AND kind NOT IN"
    " ('payment_funded', 'credit_suspended', 'credit_claimed', 'credit_taken_back', 'debit_explained')"
)

# The ledger: each row moves an amount from a debit to a credit account, and never changes. The view `entries`
# has a debit and a credit line for each.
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
    moment("booked_at"),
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
    # The cut by the bank's day.
    Index("postings_ahead_of_entry_idx", "account", "booked_at", postgresql_where=text(MAY_PRECEDE_ENTRY)),
    # Postings since a time, so that a past balance need not be summed from the beginning.
    Index(
        "postings_booked_at_idx",
        "booked_at",
        postgresql_using="brin",
        postgresql_with={"autosummarize": "on"},
    ),
    Index(
        "postings_by_seller_idx",
        "shop_id",
        "seller_id",
        "booked_at",
        postgresql_where=text("length(seller_id) > 0"),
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

# The number and the sum of each UTC day's postings below `seal.day_horizon`, for reports.
day_subtotals = Table(
    "day_subtotals",
    metadata,
    Column("day", Date, primary_key=True),
    Column("shop_id", Text, primary_key=True),
    Column("currency", Text, primary_key=True),
    Column("kind", Text, primary_key=True),
    Column("debit", Text, primary_key=True),
    Column("credit", Text, primary_key=True),
    Column("postings", BigInteger, nullable=False),
    Column("total_minor", Numeric(38, 0), nullable=False),
)

# The rollup's horizon, in one row: the subtotals contain all postings of earlier transaction ids.
seal = Table(
    "seal",
    metadata,
    Column("seal_id", SmallInteger, primary_key=True, autoincrement=False),
    Column("horizon", Xid8, nullable=False),
    moment("sealed_at"),
    # The same for `day_subtotals`. It stays behind until these have caught up with an older ledger.
    Column("day_horizon", Xid8, nullable=False, server_default="0"),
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
    moment("sealed_at"),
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
    moment("signed_at"),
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

# The checkpoints and progress that audits stored up to release 0.13. No audit relies on them.
proven_marks = Table(
    "proven_marks",
    metadata,
    Column("mark_id", BigInteger, Identity(always=True), primary_key=True),
    Column("content", Text, nullable=False),
    Column("kid", Text, nullable=False),
    Column("signature", LargeBinary, nullable=False),
    Column("database_login", Text, nullable=False),
    # False for a checkpoint of a release up to 0.12, of which only the time is read.
    Column("is_progress", Boolean, nullable=False, server_default=text("false")),
)

# The checks that failed in the last audit. Only the console's to-do list reads this.
audit_failures = Table(
    "audit_failures",
    metadata,
    Column("check_name", Text, primary_key=True),
    moment("failed_since"),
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
    moment("recorded_at", default_now=True),
    written_by(),
    # For an account: the state carried forward to the next day.
    Column("carried", JSON, nullable=True),
    Index(None, "xact"),  # finds rows that are not yet chained
    CheckConstraint("kind IN ('reconciliation', 'safeguarding')", name="kind"),
    CheckConstraint("verdict IN ('ok', 'unexplained', 'shortfall', 'no_account')", name="verdict"),
    UniqueConstraint("kind", "subject", "currency", "day", "number"),  # finds the latest result of each
    Index("day_records_day_idx", "day"),
)

# One file of rows that retention archived: those of the table `kind`, from `since` to before `until`.
archives = Table(
    "archives",
    metadata,
    Column("archive_id", Uuid, primary_key=True),
    Column("kind", Text, nullable=False),
    moment("since"),
    moment("until"),
    Column("row_count", Integer, nullable=False),
    Column("file_hash", LargeBinary, nullable=False),
    # For events: JSON with a string of bits for each link of the hash chain; 1 marks an archived member.
    Column("places", Text, nullable=True),
    # For signed messages: the hash of the period's orders, credits and permanent inbox rows.
    Column("evidence_hash", LargeBinary, nullable=True),
    # The newest signed head when the audit verified the rows.
    Column("link_id", BigInteger, nullable=False),
    moment("archived_at"),
    Column("kid", Text, nullable=False),
    Column("signature", LargeBinary, nullable=False),
    # When the rows were deleted. This and the file's deletion are outside the hash chain.
    moment("removed_at", nullable=True),
    written_by(),
    # When retention deleted the file, with a signature of its own.
    moment("deleted_at", nullable=True),
    Column("deletion_kid", Text, nullable=True),
    Column("deletion_signature", LargeBinary, nullable=True),
    UniqueConstraint("kind", "since"),  # no period is archived twice
    Index(None, "kind", "until"),  # where a table's history begins
    Index(None, "xact"),  # finds rows that are not yet chained
)

# How many transactions may have made a shop's platform balance negative. Each holds the shop's unsent payouts
# until they are checked again.
platform_losses = Table(
    "platform_losses",
    metadata,
    Column("shop_id", Text, primary_key=True),
    Column("currency", Text, primary_key=True),
    Column("bookings", BigInteger, nullable=False),
)
