"""The installation, its shops and banks, and their accounts, limits and keys."""

from sqlalchemy import (
    BigInteger,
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
    Uuid,
    text,
)
from sqlalchemy.dialects.postgresql import ARRAY, JSONB

from infra.postgres.tables.columns import is_one_of, metadata, minor_units, moment
from ledger.states import ShopState


def _instruction_columns() -> list[Column[str]]:
    """The currency that buyers are asked to pay into an account, and its details for them."""
    return [Column(name, Text, nullable=True) for name in ("receives_currency", "holder", "bic", "bank_code")]


# The installation, in one row: the length of its day, its production rules, and the oldest code that may run.
deployment = Table(
    "deployment",
    metadata,
    Column("deployment_id", SmallInteger, primary_key=True, autoincrement=False),
    Column("protection_day_seconds", Integer, nullable=False),
    moment("created_at", default_now=True),
    # The revision that code must know to work on this schema; set by contract migrations.
    Column("oldest_code", Text),
    # Since when every process stores the signed message of each accepted event.
    moment("signed_since", nullable=True),
    # Since when operators are identified by their logins. Older actions have names that were only typed.
    moment("proven_since", nullable=True),
    # Whether terms, keys, accounts and limits need dual control; null if not set yet.
    Column("production", Boolean, nullable=True),
    # Single-operator mode: nothing needs an approver.
    Column("one_operator", Boolean, nullable=False, server_default=text("false")),
    # When `migrate --finalize` made card disputes direct losses. A replay keeps earlier ones as they were.
    moment("disputes_direct_since", nullable=True),
    CheckConstraint("deployment_id = 1", name="one_row"),
    CheckConstraint("protection_day_seconds > 0", name="day_length"),
)

# The marketplaces, with their state and terms.
shops = Table(
    "shops",
    metadata,
    Column("shop_id", Text, primary_key=True),
    Column("state", Text, nullable=False, server_default=ShopState.ACTIVE.value),
    Column("protection_days", SmallInteger, nullable=False),
    Column("funding", Text, nullable=False),
    Column("fee_bps", Integer, nullable=False),
    moment("created_at", default_now=True),
    # Since when the shop has its own account or prefix, and until when orders and credits may omit them.
    moment("identified_since", nullable=True),
    moment("grace_until", nullable=True),
    # Since when the shop permanently takes no new orders; all other work continues.
    moment("closing_since", nullable=True),
    # With `delivery`, the period starts at delivery, and at the latest `delivery_days` after the hold.
    Column("period_starts", Text, nullable=False, server_default="payment"),
    Column("delivery_days", SmallInteger, nullable=False, server_default="30"),
    # For how many days after its release a hold can be refunded.
    Column("refund_days", SmallInteger, nullable=False, server_default="0"),
    # The name on the seller page. The page is enabled while the shop has a key of scope `agent`.
    Column("page_name", Text, nullable=True),
    # Since when only verified sellers are paid.
    moment("verification_since", nullable=True),
    # Whether its sellers may set payout schedules, and whether those run.
    Column("scheduled_payouts", Boolean, nullable=False, server_default=text("false")),
    # Standing rules for incoming transfers; 0 days turns a rule off.
    Column("accept_overpayments", Boolean, nullable=False, server_default=text("false")),
    Column("return_after_days", SmallInteger, nullable=False, server_default="0"),
    Column("unpaid_days", SmallInteger, nullable=False, server_default="0"),
    # Whether its sellers need a passkey to add an account.
    Column("require_passkey", Boolean, nullable=False, server_default=text("false")),
    # How far beyond `delivery_days` the shop may postpone a delivery. It applies to existing holds too.
    Column("postpone_days", SmallInteger, nullable=False, server_default="0"),
    # Whether a period that starts at delivery starts at the deadline if none is reported.
    Column("release_undelivered", Boolean, nullable=False, server_default=text("false")),
    CheckConstraint("period_starts IN ('payment', 'funding', 'delivery')", name="period_starts"),
    CheckConstraint("period_starts <> 'funding' OR funding = 'confirmed'", name="period_from_funding"),
    CheckConstraint("delivery_days BETWEEN 1 AND 90", name="delivery_days"),
    CheckConstraint("postpone_days BETWEEN 0 AND 730", name="postpone_days"),
    CheckConstraint("refund_days BETWEEN 0 AND 3650", name="refund_days"),
    CheckConstraint("shop_id ~ '^[a-z0-9-]{1,64}$'", name="shop_id"),
    CheckConstraint(is_one_of("state", ShopState), name="state"),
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
    moment("changed_at", default_now=True),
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
    minor_units("refund_advance_minor"),
    minor_units("credit_limit_minor"),
    # The most that the shop's standing rule may return to payers in a UTC day.
    minor_units("return_limit_minor"),
    CheckConstraint("refund_advance_minor >= 0 AND credit_limit_minor >= 0", name="amounts"),
)

# The banks that may send statement entries.
banks = Table(
    "banks",
    metadata,
    Column("bank_id", Text, primary_key=True),
    moment("created_at", default_now=True),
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
    moment("added_at", default_now=True),
    moment("ended_at", nullable=True),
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
    moment("since", default_now=True),
    moment("ended_at", nullable=True),
    *_instruction_columns(),
    Index("collection_accounts_iban_key", "account_key", unique=True, postgresql_where=text("is_iban")),
    Index(None, "shop_id"),  # a shop's accounts
)

# The prefixes by which a payment reference names its shop. An ended one is never reassigned.
reference_prefixes = Table(
    "reference_prefixes",
    metadata,
    Column("prefix", Text, primary_key=True),
    Column("shop_id", Text, nullable=False),
    moment("since", default_now=True),
    moment("ended_at", nullable=True),
    CheckConstraint("length(prefix) BETWEEN 1 AND 12", name="prefix"),
    Index(None, "shop_id"),  # a shop's reference prefixes
)

# The keys that verify shops' and banks' events, with their scopes and periods of validity.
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
    moment("not_before", default_now=True),
    moment("not_after", nullable=True),
    moment("revoked_at", nullable=True),
    moment("created_at", default_now=True),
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

# Holdfast's own keys, for signing events and opening sealed content. The private halves are encrypted.
holdfast_keys = Table(
    "holdfast_keys",
    metadata,
    Column("kid", Text, primary_key=True),
    Column("use", Text, nullable=False),
    Column("public_jwk", JSONB, nullable=False),
    Column("private_encrypted", LargeBinary, nullable=False),
    moment("created_at", default_now=True),
    moment("not_after", nullable=True),
    CheckConstraint("use IN ('sig', 'enc')", name="use"),
)
