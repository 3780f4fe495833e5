"""Operators, their proposals and limits, and the logs of what they changed."""

from sqlalchemy import (
    BigInteger,
    Boolean,
    CheckConstraint,
    Column,
    Date,
    Identity,
    Index,
    LargeBinary,
    SmallInteger,
    Table,
    Text,
    text,
)
from sqlalchemy.dialects.postgresql import ARRAY, JSONB

from infra.postgres.states import ProposalState
from infra.postgres.tables.columns import is_one_of, metadata, moment, written_by

# The options of one request, as JSON: enough for the ids of 29,000 payments.
MAX_REQUEST_CHARACTERS = 1 << 20

# The log of operators' actions: who did what to which subject, and why.
operator_actions = Table(
    "operator_actions",
    metadata,
    Column("action_id", BigInteger, Identity(always=True), primary_key=True),
    moment("acted_at", default_now=True),
    Column("operator", Text, nullable=False),
    Column("action", Text, nullable=False),
    Column("subject", Text, nullable=False),
    Column("reason", Text, nullable=False),
    Column("details", JSONB, nullable=False),
    # The login is authenticated. The name is self-declared in the owner's actions, and before `proven_since`.
    Column("database_login", Text, nullable=True),
    # The proposal that was executed; null for immediate actions and for the owner's own commands.
    Column("proposal_id", BigInteger, nullable=True),
    written_by(),
    Index("operator_actions_subject_idx", "subject"),  # `holdfast trace`
    Index(None, "xact"),  # the action that explains a change in `safeguard_changes`
    # Finds the last audit.
    Index("operator_actions_in_full_idx", "acted_at", postgresql_where=text("action = 'audited_in_full'")),
    # Finds the refunds that were settled by hand, whose debits operators must match.
    Index(
        "operator_actions_manual_refunds_idx",
        "acted_at",
        postgresql_where=text("action = 'refund_settled_by_hand'"),
    ),
    # Operators' card refunds, which the to-do list follows up.
    Index(
        "operator_actions_card_refunds_idx",
        "acted_at",
        postgresql_where=text("details ->> 'provider_total' IS NOT NULL"),
    ),
    # What each operator has decided alone today.
    Index(
        "operator_actions_decided_alone_idx",
        "operator",
        "acted_at",
        postgresql_where=text("details ->> 'limit_used' IS NOT NULL"),
    ),
    # The audit finds the action that explains a row, and a shop's terms at a time.
    *(
        Index(f"operator_actions_{key}_idx", text(f"(details ->> '{key}')"))
        for key in ("claim_id", "credit_id", "payout_id", "refund_key")
    ),
    Index(
        "operator_actions_terms_idx",
        "subject",
        "acted_at",
        postgresql_where=text("action = 'shop_terms_changed'"),
    ),
)

# Every change to a safeguard table, written by triggers: see accounting/journal/safeguard_log.py.
safeguard_changes = Table(
    "safeguard_changes",
    metadata,
    # Negative for the baseline: the rows that existed when logging began.
    Column("change_id", BigInteger, Identity(always=True), primary_key=True),
    moment("changed_at", default_now=True),
    Column("table_name", Text, nullable=False),
    Column("row_key", ARRAY(Text), nullable=False),
    # The row without its secrets; null where it did not exist.
    Column("before", JSONB, nullable=True),
    Column("after", JSONB, nullable=True),
    Column("database_login", Text, nullable=False, server_default=text("SESSION_USER")),
    # The last operator action of the same transaction, if there is one.
    Column("action_id", BigInteger, nullable=True),
    written_by(),
    Index(None, "xact"),  # finds rows that are not yet chained
)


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
    moment("added_at", default_now=True),
    Column("added_by", Text, nullable=False),
    moment("removed_at", nullable=True),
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
    moment("proposed_at", default_now=True),
    # The proposal is not executed after this time.
    moment("expires_at"),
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
    moment("decided_at", nullable=True),
    moment("carried_out_at", nullable=True),
    Column("exit_code", SmallInteger, nullable=True),
    Column("printed", Text, nullable=True),
    Column("complained", Text, nullable=True),
    CheckConstraint(is_one_of("state", ProposalState), name="state"),
    CheckConstraint(f"length(content::text) <= {MAX_REQUEST_CHARACTERS}", name="content"),
    CheckConstraint(
        "decided_login <> proposed_login OR state NOT IN ('approved', 'done')", name="two_logins"
    ),
    # The `approvals` process polls this several times a second.
    Index(
        "proposals_open_idx",
        "proposal_id",
        postgresql_where=text("state IN ('given', 'proposed', 'approved')"),
    ),
    # Each release looks up its order's proposals, through the view `refund_proposals`.
    Index(
        "proposals_refunds_idx",
        text("(effect #>> '{0,details,order}')"),
        postgresql_where=text("command IN ('refund request', 'dispute resolve', 'recover adopt refund')"),
    ),
    # The gate looks up the proposals to correct a refund.
    Index(
        "proposals_corrections_idx",
        text("(effect #>> '{0,details,refund_key}')"),
        postgresql_where=text("command = 'refund correct'"),
    ),
)

# Who paused payouts or releases and why, also while they were already paused.
#
# A trigger on each table of pauses writes it. A row closes the earlier proposals to resume.
pause_causes = Table(
    "pause_causes",
    metadata,
    Column("cause_id", BigInteger, Identity(always=True), primary_key=True),
    # `payouts`, `shortfall` or `releases`.
    Column("kind", Text, nullable=False),
    Column("shop_id", Text, nullable=False),
    moment("paused_at", default_now=True),
    Column("paused_by", Text, nullable=False),
    Column("reason", Text, nullable=False),
    # A pause of this kind and shop was already in force.
    Column("is_repeat", Boolean, nullable=False),
)

# Thresholds up to which one operator may act alone, per action and per day for each seller, or for decisions
# each operator; `*` means every other currency.
bounds = Table(
    "bounds",
    metadata,
    Column("kind", Text, primary_key=True),
    Column("currency", Text, primary_key=True),
    Column("amount_minor", BigInteger, nullable=False),
    Column("per_day_minor", BigInteger, nullable=False),
    CheckConstraint("kind IN ('claims', 'refunds', 'adoptions', 'assignments', 'decisions')", name="kind"),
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
