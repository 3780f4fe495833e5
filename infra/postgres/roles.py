"""
Database privileges: one least-privilege group role for each kind of process.

`holdfast migrate` grants them and docs/reference/database-roles.md lists them. Tests compare both with the
database and try what each role must not do. No role, not even the owner, may change or delete postings or
chain links. `infra.postgres.least_rights` narrows some of these privileges to columns.
"""

from collections.abc import Collection, Mapping
from typing import Final

from sqlalchemy import Connection, text

from infra.postgres.connector_rights import CONNECTOR
from infra.postgres.definers import LOOK_AT_TEMPORARY_TABLES_LAST, TAKE_FROM_EVERYBODY
from infra.postgres.deployment import refuses_older_code
from infra.postgres.least_rights import NARROWED, Columns, guard_statements
from infra.postgres.namespace import per_installation, schema_of, translate
from infra.postgres.revisions import find_unknown_revision, head_revision
from infra.postgres.tables import metadata
from infra.settings import read_schema

LETTERS: Final = {"r": "SELECT", "i": "INSERT", "u": "UPDATE", "d": "DELETE"}
_INSERT_ONLY: Final = ("postings", "chain_links", "chain_heads")

# Tables that every process needs to start, authenticate senders and publish its results.
_ALL_WORKERS: Final = {
    "alembic_version": "r",
    "deployment": "r",
    "seal": "r",
    "shops": "r",
    "banks": "r",
    "sender_keys": "r",
    "holdfast_keys": "r",
    "signing_keys": "r",
    "events": "ri",
    "outbox": "riu",
}
_EVENTS_IN: Final = {"inbox": "riu", "signed_messages": "i", "trace_contexts": "ri", "asked_again": "ri"}
# For the consumers of queues that other work waits for, and for the workers whose work waits.
_AWAITED: Final = {
    **dict.fromkeys(("probe_reports", "consumer_leases", "pending_events", "pending_messages"), "riu"),
    **dict.fromkeys(("queue_progress", "replays"), "r"),
}
_WAITING: Final = {**_AWAITED, "deferred_commands": "i"}
_LEDGER: Final = {"postings": "ri", "available_balances": "riu", "platform_losses": "riu"}
_SETTLEMENTS: Final = {"providers": "r", "settlements": "r", "settlement_lines": "r"}
# What matches an order with a credit.
_MATCHING: Final = {
    **_AWAITED,
    **_SETTLEMENTS,
    "postings": "ri",
    "payments": "ru",
    "bank_credits": "ru",
    "collection_accounts": "r",
    "reference_prefixes": "r",
    "credit_owners": "r",
    "shop_tolerances": "r",
    "holds": "r",
    "refunds": "r",
}
# What answers to shops' queries are read from.
_BOOKS: Final = {
    "archives": "r",
    **_SETTLEMENTS,
    "card_movements": "r",
    "card_adjustments": "r",
    "card_notices": "r",
    "losses": "r",
    "unnamed_losses": "r",
    "postings": "r",
    "subtotals": "r",
    "balance_lines": "r",
    "available_balances": "r",
    "entries": "r",
    "chain_links": "r",
    "payments": "r",
    "holds": "r",
    "interruptions": "r",
    "refund_proposals": "r",
    "bank_credits": "r",
    "bank_debits": "r",
    "credit_owners": "r",
    "refunds": "r",
    "refund_parts": "r",
    "taken_parts": "r",
    "claims": "r",
    "withdrawals": "r",
    "withdrawal_terms": "r",
    "transfers": "r",
    "stopped_payouts": "r",
    "seller_freezes": "r",
    "seller_verifications": "r",
    "transfer_gate": "r",
}
_PAYMENT_INSTRUCTIONS: Final = dict.fromkeys(
    ("banks", "bank_accounts", "collection_accounts", "reference_prefixes"), "r"
)

_VIEWS: Final = (
    "entries", "balance_lines", "cash_lines", "credit_owners", "payouts", "stopped_payouts",
    "entry_needs", "seller_verifications", "unverified_transfers", "transfer_gate", "transfer_verdicts",
    "open_data_losses", "unproven_losses", "unverified_payees",
    "bank_reach",
    "interruptions", "refund_proposals",
)  # fmt: skip
_EVERYTHING_READ: Final = dict.fromkeys(("alembic_version", *metadata.tables, *_VIEWS), "r")
_KEYS: Final = {"signing_keys": "r", "sealing_keys": "r"}
_WRITTEN_FOR_OPERATORS: Final = {
    "shops": "riu",
    "banks": "ri",
    "bank_accounts": "riu",
    "collection_accounts": "riu",
    "reference_prefixes": "riu",
    "sender_keys": "riu",
    "holdfast_keys": "riu",
    "sellers": "riu",
    "password_resets": "riu",
    "reset_requests": "ru",
    "password_attempts": "ru",
    "seller_links": "ru",
    "destinations": "riu",
    "shop_payouts": "riu",
    "seller_payouts": "riu",
    "payout_schedules": "ru",
    "seller_freezes": "riu",
    "seller_verdicts": "riu",
    "verified_names": "riu",
    "exposure_bounds": "riu",
    "shop_tolerances": "riu",
    "shop_cost_limits": "riu",
    "seller_credits": "ri",
    "providers": "riu",
    "settlements": "ru",
    "settlement_lines": "ru",
    "disputes": "ru",
    "asked_again": "ri",
    "withdrawals": "riu",
    "withdrawal_limits": "riud",
    "withdrawal_terms": "riu",
    "withdrawal_reviews": "riu",
    "transfer_reviews": "riu",
    "payout_pauses": "rid",
    "shortfall_pauses": "rd",
    "release_pauses": "riu",
    "transfers": "riu",
    "ended_instructions": "ri",
    "refunds": "riu",
    "refund_parts": "riu",
    "taken_parts": "riu",
    "card_movements": "ri",
    "card_adjustments": "ri",
    "losses": "riu",
    "unnamed_losses": "riu",
    "credit_returns": "riu",
    "claims": "riu",
    "payments": "ru",
    "holds": "ru",
    "bank_credits": "riu",
    "bank_debits": "riu",
    "postings": "ri",
    "available_balances": "riu",
    "platform_losses": "riu",
    "receivables": "riu",
    "inbox": "ru",
    "events": "ri",
    "outbox": "riu",
    "recorded_messages": "ru",
    "replays": "riu",
    "operator_actions": "ri",
    "safeguard_changes": "ri",
    "forgotten": "ru",
    **dict.fromkeys(("webhook_endpoints", "webhook_secrets", "webhook_states", "webhook_deliveries"), "riud"),
    "deployment": "ru",
    "operators": "riu",
    "proposals": "ru",
    "bounds": "riud",
    "bound_uses": "riu",
}
# An operator's login writes through these functions; each checks or records whose login it is.
_FUNCTIONS_OF_OPERATORS: Final = (
    "give_instruction",
    "approve_proposal",
    "reject_proposal",
    "remove_operator",
    "pause_payouts",
    "pause_releases",
    "suspend_shop",
    "freeze_seller",
    "end_sender_key",
    "lower_limits",
    "lower_bound",
    "note_audit_failures",
    "note_evidence_written",
    "note_full_audit",
    # Only the audit of 0.13.0 calls it. Drop it with `Gate.RELEASE_0_14`.
    "note_progress",
)
_FUNCTIONS_OF_RELAY: Final = (
    "destroy_ended_sealing_keys",
    "delete_old_seller_links",
    "delete_finished_messages",
)

# Letters: r SELECT, i INSERT, u UPDATE (which locking a row needs too), d DELETE.
GRANTS: Final[Mapping[str, Mapping[str, str]]] = {
    "payment": {**_ALL_WORKERS, **_EVENTS_IN, **_MATCHING, "payments": "riu"},
    "bank_events": {
        **_ALL_WORKERS,
        **_EVENTS_IN,
        **_MATCHING,
        "bank_credits": "riu",
        "bank_debits": "riu",
        "bank_statements": "riu",
        "platform_losses": "riu",
        "bank_accounts": "r",
        "recorded_messages": "riu",
        "refunds": "ru",
        "settlements": "riu",
        "settlement_lines": "riu",
        "card_movements": "ri",
        "card_adjustments": "ri",
        "losses": "r",
        "unnamed_losses": "r",
        # A refund in a provider's report waits for the shop's earlier requests.
        "deferred_commands": "ri",
        "refund_parts": "ru",
        # To compute how much of a shortage or of a provider's fees a shop can bear.
        "balance_lines": "r",
        "available_balances": "r",
        "taken_parts": "r",
        "claims": "r",
    },
    "escrow": {
        **_ALL_WORKERS,
        **_EVENTS_IN,
        **_LEDGER,
        **_WAITING,
        "payments": "ru",
        "holds": "riu",
        "interruptions": "r",
        "refund_proposals": "r",
        "api_check": "r",
        "disputes": "riu",
        "dispute_holds": "ri",
        "refunds": "riu",
        "refund_parts": "riu",
        "credit_returns": "r",
        "taken_parts": "riu",
        "claims": "riu",
        "receivables": "riu",
        "bank_debits": "r",
        "bank_credits": "r",
        "card_adjustments": "ri",
        "card_notices": "riu",
        "losses": "riu",
        "unnamed_losses": "riu",
        **_SETTLEMENTS,
        # A release funds a card order whose commission pays its provider's fee.
        "settlement_lines": "ru",
        "card_movements": "ri",
        "exposure_bounds": "r",
        "credit_owners": "r",
        "shop_cost_limits": "r",
        # An unpaid order expires only after complete statements, and not during a recovery.
        **dict.fromkeys(("bank_statements", "bank_accounts", "forgotten", "open_data_losses"), "r"),
        "seller_credits": "ri",
        # After a data loss, a deferred refund waits for the withdrawals that the bank may have paid.
        **dict.fromkeys(("high_water_marks", "withdrawals"), "r"),
        # To compute whether a shop can return its fee on a refund after the release.
        "balance_lines": "r",
    },
    "payout": {
        **_ALL_WORKERS,
        **_EVENTS_IN,
        **_LEDGER,
        **_WAITING,
        "holds": "r",
        "claims": "r",
        "sealing_keys": "r",
        "sellers": "riu",
        "seller_links": "ri",
        "destinations": "riu",
        "password_attempts": "riu",
        "password_resets": "r",
        "reset_requests": "riu",
        "payout_schedules": "riu",
        "withdrawals": "riu",
        "withdrawal_limits": "r",
        "withdrawal_terms": "r",
        "withdrawal_reviews": "r",
        # It pauses payouts when a lost payment went to another account; only operators resume them.
        "payout_pauses": "ri",
        "stopped_payouts": "r",
        "seller_freezes": "r",
        "seller_verdicts": "ri",
        "seller_verifications": "r",
        "verified_names": "ri",
        "balance_lines": "r",
        "payouts": "r",
        "transfers": "riu",
        "transfer_gate": "r",
        "ended_instructions": "riu",
        "refunds": "ru",
        "refund_parts": "ru",
        "credit_returns": "riu",
        "taken_parts": "r",
        "payments": "r",
        "bank_credits": "ru",
        "bank_debits": "ru",
        "bank_accounts": "r",
        "bank_cursors": "riu",
        # For shops' rules that return credits.
        **dict.fromkeys(("credit_owners", "shop_cost_limits", "open_data_losses"), "r"),
        # To compute what card refunds and disputes will still take from a seller.
        **dict.fromkeys(("card_notices", "losses", "unnamed_losses"), "r"),
        # To compute whether a shop's platform balance still covers its payout.
        "providers": "r",
        "settlements": "r",
        "settlement_lines": "r",
        "card_movements": "r",
        "receivables": "riu",
        # Data lost in a restore is reconciled with every instruction ever sent to the bank.
        "forgotten": "ru",
        **dict.fromkeys(("unproven_losses", "unverified_payees"), "r"),
        "shop_payouts": "r",
        "operator_actions": "r",
        "chain_progress": "r",
        # A withdrawal that was undecided then waits for its seller's releases.
        **dict.fromkeys(("high_water_marks", "interruptions", "refund_proposals"), "r"),
        # A cooling-off ends only once it is known whether the API was down.
        "api_check": "r",
    },
    # Reads the books, and writes only the requests it received and their answers.
    "query": {
        **_ALL_WORKERS,
        **_EVENTS_IN,
        "question_allowances": "riu",
        **_BOOKS,
        **_PAYMENT_INSTRUCTIONS,
    },
    # Serves shops' HTTP requests. It writes nothing, and reads only the public halves of keys.
    "api": {
        **dict.fromkeys(("alembic_version", "deployment", "seal", "shops", "inbox", "events"), "r"),
        **dict.fromkeys(("disputes", "dispute_holds", "payout_schedules", "needed_deposits"), "r"),
        **_BOOKS,
        **_PAYMENT_INSTRUCTIONS,
    },
    # Serves the seller page and the buyer's page. Like `api`, it writes nothing.
    "sellers": {
        **dict.fromkeys(("alembic_version", "deployment", "seal", "shops", "inbox", "events"), "r"),
        **dict.fromkeys(("seller_links", "withdrawal_terms", "withdrawal_limits"), "r"),
        "bank_reach": "r",
        "reset_requests": "r",
        # For the scheduler, which sends nothing during a recovery.
        **dict.fromkeys(("payout_schedules", "payout_pauses", "open_data_losses", "replays"), "r"),
        **_BOOKS,
        **_PAYMENT_INSTRUCTIONS,
    },
    "relay": {
        **_ALL_WORKERS,
        "inbox": "r",
        "signed_messages": "ru",
        "seller_links": "ru",
        "asked_again": "rid",
        "probe_reports": "rd",
        "consumer_leases": "rd",
        "queue_progress": "riu",
        "queue_backlogs": "riu",
        "pending_events": "riud",
        "pending_messages": "ru",
        "deferred_commands": "rud",
        "outbox": "riud",
        "events": "rid",
        "trace_contexts": "rd",
        "recorded_messages": "riud",
        "quarantine_overflow": "riu",
        "full_queues": "riud",
        "set_aside_events": "riud",
        "payments": "r",
        "bank_credits": "r",
        "bank_debits": "r",
        "bank_statements": "ru",
        "bank_accounts": "r",
        "refund_parts": "r",
        "taken_parts": "r",
        **_SETTLEMENTS,
        "card_movements": "r",
        "card_adjustments": "r",
        "card_notices": "r",
        "losses": "r",
        "unnamed_losses": "r",
        "needed_deposits": "riu",
        "shop_cost_limits": "r",
        "shop_tolerances": "r",
        "balance_lines": "r",
        "day_records": "ri",
        "archives": "r",
        "credit_owners": "r",
        "reference_prefixes": "r",
        "holds": "ru",
        "disputes": "r",
        "refunds": "ru",
        "credit_returns": "ru",
        "claims": "r",
        "receivables": "r",
        "exposure_bounds": "r",
        "password_attempts": "r",
        "withdrawals": "r",
        "withdrawal_reviews": "r",
        "withdrawal_terms": "r",
        # The relay pauses payouts when money is missing; only operators resume them.
        "payout_pauses": "ri",
        "shortfall_pauses": "ri",
        "stopped_payouts": "r",
        "seller_freezes": "r",
        "seller_verifications": "r",
        "payouts": "r",
        "transfers": "ru",
        "transfer_gate": "r",
        "ended_instructions": "ru",
        "sweep_marks": "riu",
        "postings": "r",
        "subtotals": "riu",
        "cash_subtotals": "riu",
        "day_subtotals": "riu",
        "seal": "ru",
        "chain_links": "ri",
        "chain_heads": "ri",
        "chain_progress": "ru",
        "available_balances": "r",
        "replays": "riu",
        "high_water_marks": "riud",
        "outages": "riu",
        # It pauses releases for a data loss; only operators resume them.
        "release_pauses": "riu",
        "refund_proposals": "r",
        "api_check": "riu",
        "interruptions": "r",
        "forgotten": "riu",
        "open_data_losses": "r",
        "operator_actions": "r",
        "safeguard_changes": "r",
    },
    # Reads events and their endpoints, but no money, and no key except the webhook secrets.
    "webhooks": {
        **dict.fromkeys(("alembic_version", "deployment", "seal", "events"), "r"),
        **dict.fromkeys(("webhook_endpoints", "webhook_secrets"), "r"),
        "webhook_states": "ru",
        "webhook_deliveries": "riud",
        "webhook_processes": "riud",
    },
    # The bank connector works in its own schema and cannot read shops' or sellers' money.
    "bank": {
        **dict.fromkeys(("alembic_version", "deployment", "entry_needs"), "r"),
        **dict.fromkeys(("transfer_verdicts", "open_data_losses", "unproven_losses"), "r"),
    },
    # Executes operators' proposals.
    "approvals": {**_EVERYTHING_READ, **_KEYS, **_WRITTEN_FOR_OPERATORS},
    # The `holdfast` command, except `migrate`, `recover` and `retention`, which need the owner. It writes
    # only through functions.
    "operator": {name: "r" for name in (*_EVERYTHING_READ, *_KEYS) if name != "webhook_secrets"},
    # Read-only users, such as a metrics exporter or an accountant: no secrets, not even encrypted ones.
    "viewer": {
        **{
            table: "r"
            for table in ("alembic_version", *metadata.tables)
            if table not in {"sellers", "destinations", "password_attempts", "sender_keys", "holdfast_keys"}
            and table not in {"recorded_messages", "signed_messages", "safeguard_changes", "webhook_secrets"}
            and table not in {"verified_names", "pending_messages"}
        },
        **dict.fromkeys(_VIEWS, "r"),
    },
}


_PUBLIC_HALVES: Final = {
    "holdfast_keys": ("use", "public_jwk", "created_at", "not_after"),
    "sender_keys": (
        "key_id", "sender_kind", "sender_id", "scheme", "public_key", "scopes",
        "not_before", "not_after", "revoked_at", "created_at", "is_bearer",
    ),
}  # fmt: skip
# Enough to see whether a repeated enrolment or password change had the first one's content.
_REPEATS: Final = {"password_attempts": ("attempt_id", "state", "sealed_id")}
# Enough to find the postings of a refund that went back in several transfers.
_REFUND_RETURNS: Final = {"credit_returns": ("return_id", "refund_key")}
# Also enough to say how much of a buyer's transfer went back.
_RETURNED_AMOUNTS: Final = {
    "credit_returns": (*_REFUND_RETURNS["credit_returns"], "credit_id", "amount_minor", "state")
}
# Enough to tell a buyer's dispute from a card case's freeze, without the complaint.
_FREEZES: Final = {
    "disputes": (
        "dispute_key", "shop_id", "order_id", "dispute_id", "state", "case_id", "awaits_line_since",
        "awaits_sellers",
    ),
    "dispute_holds": ("dispute_key", "hold_id"),
}  # fmt: skip
# Readable columns of otherwise closed tables: enough to count waiting messages, without their content.
COLUMNS: Final[Mapping[str, Mapping[str, tuple[str, ...]]]] = {
    "escrow": {"sellers": ("shop_id", "seller_id", "erased_at")},
    # Enough to tell which notices are ignored because their case began as a dispute.
    "payout": {"disputes": ("shop_id", "order_id", "dispute_id", "case_id")},
    "query": {
        "sellers": ("shop_id", "seller_id"),
        **_FREEZES,
        **_REFUND_RETURNS,
    },
    "api": {
        "sellers": (
            "shop_id", "seller_id", "enrolled_at", "password_changed_at", "password_reset_until",
            "locked_until", "locked_by_failures", "money_waited", "erased_at", "passkey_set_at",
        ),
        "destinations": (
            "shop_id", "seller_id", "destination_id", "masked", "added_at", "removed_at", "closed_at",
            "is_by_operators",
        ),
        **_RETURNED_AMOUNTS,
        **_REPEATS,
        **_PUBLIC_HALVES,
    },
    "sellers": {
        "sellers": (
            "shop_id", "seller_id", "enrolled_at", "password_changed_at", "password_reset_until",
            "failed_attempts", "locked_until", "locked_by_failures", "money_waited", "erased_at",
            "passkey_set_at", "passkey_id", "passkey_host",
        ),
        "destinations": (
            "shop_id", "seller_id", "destination_id", "masked", "added_at", "removed_at", "closed_at",
            "is_by_operators",
        ),
        # Also enough to show that a request is waiting.
        "password_attempts": (*_REPEATS["password_attempts"], "shop_id", "seller_id", "purpose"),
        **_FREEZES,
        **_PUBLIC_HALVES,
        **_RETURNED_AMOUNTS,
    },
    "bank": {"providers": ("payer_account",)},
    # A checkpoint lists the proposed refunds and corrections, which a restore could lose.
    "relay": {"proposals": ("proposal_id", "proposed_by", "proposed_at", "command", "state", "effect")},
    "webhooks": {"holdfast_keys": ("kid", "not_after"), "signing_keys": ("kid", "encrypted_under")},
    "operator": {"webhook_secrets": ("shop_id", "secret_id", "encrypted_under", "not_after")},
    # What the to-do list and the backlogs read, for the exporter.
    "viewer": {
        "password_attempts": ("attempt_id", "state", "requested_at"),
        "recorded_messages": ("record_id", "kind", "state", "first_seen_at"),
        "sender_keys": (
            "key_id", "sender_kind", "sender_id", "scopes", "is_bearer",
            "not_before", "not_after", "revoked_at", "created_at",
        ),
        "sellers": (
            "shop_id", "seller_id", "password_changed_at", "failed_attempts", "locked_until",
            "locked_by_failures", "erased_at",
        ),
    },
}  # fmt: skip


class NotGranted(Exception):
    """The current user may not grant rights, and nothing was granted; the message says what to do."""


class RolesMissing(NotGranted):
    """The group roles do not exist, and the migrating user may not create them."""


class NotTheOwner(NotGranted):
    """The tables belong to another database user."""


class NewerSchema(NotGranted):
    """A newer release has granted the privileges, and this one's would revoke some that it needs."""


def refuse_newer_schema(connection: Connection) -> None:
    """Raise `NewerSchema` if this code does not know the schema whose privileges it would replace."""
    if revision := find_unknown_revision(connection):
        raise NewerSchema(
            f"privileges are unchanged: the schema is at revision {revision}, and this release knows only"
            f" {head_revision()}. Run the command from the newer release"
        )


def role_name(process: str, schema: str | None = None) -> str:
    """Return the group role for a kind of process; `schema` defaults to HOLDFAST_DATABASE_SCHEMA."""
    return f"{per_installation('holdfast', schema or read_schema())}_{process}"


def role_statements(schema: str) -> list[str]:
    """Return SQL that creates the missing group roles; it needs a user who may create roles."""
    return [
        # Roles belong to the whole server, where two databases may be set up at once.
        f"DO $$ BEGIN CREATE ROLE {role_name(process, schema)} NOLOGIN;"
        " EXCEPTION WHEN duplicate_object OR unique_violation THEN NULL; END $$"
        for process in GRANTS
    ]


def rights_of(process: str) -> dict[str, dict[str, Columns | None]]:
    """Return a role's columns by table and privilege letter; None means the whole table."""
    of_process = NARROWED.get(process, {})
    rights: dict[str, dict[str, Columns | None]] = {
        table: {letter: of_process.get(table, {}).get(letter) for letter in letters}
        for table, letters in GRANTS[process].items()
    }
    for table, columns in COLUMNS.get(process, {}).items():
        rights[table] = {"r": columns}
    return rights


def by_column(table: str, letter: str) -> Columns | None:
    """Return the columns whose grants add up to an INSERT or UPDATE on the table; None for other rights."""
    return tuple(metadata.tables[table].columns.keys()) if letter in "iu" else None


def find_new_writes(connection: Connection) -> set[tuple[str, str, str]]:
    """
    Return the (process, table, letter) write rights that the previous release lacks, while it may run.

    In production its workers refuse to start with a write right on a whole table that they do not know.
    They ignore rights on columns, so new ones are granted by column until `migrate --finalize`.
    """
    if refuses_older_code(connection, head_revision()):
        return set()
    held = connection.execute(
        text("""
            SELECT pg_get_userbyid(grantee), relname, privilege_type FROM pg_class, aclexplode(relacl)
            WHERE relnamespace = (SELECT relnamespace FROM pg_class WHERE oid = 'postings'::regclass)
        """)
    )
    schema = schema_of(connection)
    granted = {tuple(row) for row in held}
    return {
        (process, table, letter)
        for process, tables in GRANTS.items()
        for table, letters in tables.items()
        for letter in letters
        if letter in "iu" and (role_name(process, schema), table, LETTERS[letter]) not in granted
    }


def grant_statements(schema: str, *, new_writes: Collection[tuple[str, str, str]] = ()) -> list[str]:
    """
    Return SQL, run by the owner, that grants each group role its privileges and revokes all others.

    For `new_writes` see `find_new_writes`.
    """
    names = {process: role_name(process, schema) for process in GRANTS}
    statements = [
        # First, because a trigger needs its table's lock, which ANALYZE holds while it waits for a grant.
        *guard_statements(names),
        f"REVOKE UPDATE, DELETE, TRUNCATE ON {', '.join(_INSERT_ONLY)} FROM CURRENT_USER, PUBLIC",
        # This also revokes column grants, so it visits every column: run it once for all roles.
        f"REVOKE ALL ON ALL TABLES IN SCHEMA public FROM {', '.join(names.values())}",
        f"GRANT USAGE ON SCHEMA public TO {', '.join(names.values())}",
    ]
    for process, role in names.items():
        by_rights: dict[str, list[str]] = {}
        for table, letters in rights_of(process).items():
            for letter, columns in letters.items():
                if columns is None and (process, table, letter) in new_writes:
                    letters[letter] = by_column(table, letter)
            rights = ", ".join(_granted(letter, columns) for letter, columns in letters.items())
            by_rights.setdefault(rights, []).append(table)
        statements += [
            f"GRANT {rights} ON {', '.join(sorted(some))} TO {role}" for rights, some in by_rights.items()
        ]
    statements += [
        LOOK_AT_TEMPORARY_TABLES_LAST,
        TAKE_FROM_EVERYBODY,
        f"GRANT EXECUTE ON FUNCTION {', '.join(_FUNCTIONS_OF_OPERATORS)} TO {names['operator']}",
        f"GRANT EXECUTE ON FUNCTION {', '.join(_FUNCTIONS_OF_RELAY)} TO {names['relay']}",
        *(statement.format(**names) for statement in CONNECTOR),
    ]
    return [translate(statement, schema) for statement in statements]


def _granted(letter: str, columns: Columns | None) -> str:
    return LETTERS[letter] + ("" if columns is None else f""" ("{'", "'.join(columns)}")""")


def grant_roles(connection: Connection) -> None:
    """
    Create missing group roles and grant their privileges, in the caller's transaction.

    Raises:
        NotTheOwner: the tables are not this user's; nothing was granted.
        RolesMissing: a role is missing and this user may not create it; nothing was granted.
        NewerSchema: a newer release has migrated the database; nothing was granted.
    """
    refuse_newer_schema(connection)
    if not connection.execute(
        text("SELECT pg_has_role(relowner, 'USAGE') FROM pg_class WHERE oid = 'postings'::regclass")
    ).scalar_one():
        raise NotTheOwner("privileges are unchanged: the tables belong to another database user")
    # Runs even without group roles: it applies to every login.
    schema = schema_of(connection)
    connection.execute(text(translate(LOOK_AT_TEMPORARY_TABLES_LAST, schema)))
    missing = connection.execute(
        text("SELECT count(*) FROM unnest(CAST(:names AS text[])) AS name WHERE to_regrole(name) IS NULL"),
        {"names": [role_name(process, schema) for process in GRANTS]},
    ).scalar_one()
    if missing:
        may_create = connection.execute(
            text("SELECT rolsuper OR rolcreaterole FROM pg_roles WHERE rolname = current_user")
        ).scalar_one()
        if not may_create:
            raise RolesMissing(
                f"{missing} group roles are missing, and this user may not create roles; have a user with"
                " CREATEROLE run the output of `holdfast database roles --sql`"
            )
        for statement in role_statements(schema):
            connection.execute(text(statement))
    for statement in grant_statements(schema, new_writes=find_new_writes(connection)):
        connection.execute(text(statement))
