"""
The columns and kinds of rows to which each kind of process is limited.

`infra.postgres.roles` names a role's tables. Of those listed here, it reads and writes only the listed
columns, and the database rejects kinds of rows that belong to another process.

Each right names its columns, so a new column is closed to the role until it is added here. Never give UPDATE
on a column that holds what a shop or the bank signed.
"""

import hashlib
from collections.abc import Mapping
from typing import Final

from ledger.postings import PostingKind
from schemas.inbound import types_in

Columns = tuple[str, ...]

# Only the server sets `xact`: the hash chain and the subtotals depend on it.
_POSTED: Final = (
    "posting_id", "kind", "cause_id", "shop_id", "seller_id", "currency", "debit", "credit",
    "amount_minor", "booked_at", "account",
)  # fmt: skip
_EVENT_COLUMNS: Final = ("event_id", "shop_id", "type", "occurred_at", "data")
_PUBLIC_KEYS: Final = ("kid", "use", "public_jwk", "created_at", "not_after")
_PART_OF_LINE: Final = (
    "bank_id", "statement_line", "content_hash", "bank_reference", "amount_minor", "currency",
    "booked_at", "received_at", "part_of",
    "account", "text", "value_date", "statement_id", "counter_account", "cash_account",
)  # fmt: skip
_CREDIT_STATE: Final = (
    "payment_id", "matched_at", "taken_back_at", "taken_minor", "surplus_minor", "combined_with",
    "match_id", "freed_from", "account", "text", "end_to_end_id", "entry_reference", "value_date",
    "statement_id", "kind", "counter_account", "cash_account", "booked_as", "judged_at",
    "collection_account",
)  # fmt: skip
_DEBIT_STATE: Final = (
    "credit_id", "payment_id", "remaining_minor", "account", "text", "end_to_end_id", "entry_reference",
    "value_date", "statement_id", "kind", "counter_account", "cash_account", "booked_as", "judged_at",
    "takes_back", "takes_nothing", "decided_at",
)  # fmt: skip
# The agreed terms of a hold. They are immutable, even for the owner; only triggers move `release_at`.
HOLD_TERMS: Final = (
    "hold_id", "payment_id", "shop_id", "order_id", "seller_id", "amount_minor", "fee_bps", "currency",
    "protection_days", "day_seconds", "held_at", "release_at", "funding",
    "split_fee_minor", "delivery_days", "refund_days", "starts_at_funding", "requires_delivery",
)  # fmt: skip
_PAYMENT_STATE: Final = (
    "funded_at",
    "charged_back_at",
    "missing_minor",
    "shared_minor",
    "short_minor",
    "settled_by",
    "card_rest_minor",
    "undivided_minor",
)
_REFUND_STATE: Final = (
    "state", "reason", "ended_at", "touched_at", "destination", "refused_at", "never_seen_at",
    "doubted_at", "bank_said", "sent_at", "open_minor", "cash_account", "by_credits", "borne_minor",
)  # fmt: skip

_PART_STATE: Final = ("open_minor",)
_REQUEST_END: Final = ("ended_at", "is_declined")
_SCHEDULE_END: Final = ("ended_at", "end_reason")

_RETURN_STATE: Final = (
    "state", "reason", "returned_minor", "destination", "cash_account", "refused_at", "never_seen_at",
    "doubted_at", "bank_said", "sent_at", "ended_at", "touched_at",
)  # fmt: skip

_CARD_FUNDING: Final = ("funded_at", "charged_back_at", "missing_minor", "card_rest_minor", "undivided_minor")
_LINE_STATE: Final = (
    "state",
    "is_fee_open",
    "is_suspended",
    "settles_refund",
    "cancels_out",
    "bookings",
    "changed_at",
    "applied_at",
)
_SETTLEMENT_MATCH: Final = ("counted_at", "entry_id", "booked_at")

# Without `sealed` and `fingerprint`, which come from the password.
_ATTEMPT_FACTS: Final = (
    "attempt_id", "shop_id", "seller_id", "purpose", "event_id", "answer_id", "payout_id",
    "destination_id", "state", "requested_at", "counted_at", "decided_at", "is_replayed", "signed_on",
    "sealed_id", "mismatches", "arrived_after", "first_signed_at", "passkey_signature",
)  # fmt: skip
_MESSAGE_STATE: Final = ("due_at", "attempt", "is_replayed")

_OF_WORKERS: Final[Mapping[str, Mapping[str, Columns]]] = {
    "holdfast_keys": {"r": _PUBLIC_KEYS},
    "inbox": {"u": ("answer_id",)},
    "pending_messages": {"r": ("digest", *_MESSAGE_STATE), "u": _MESSAGE_STATE},
    "postings": {"i": _POSTED},
    "events": {"i": _EVENT_COLUMNS},
}

# Operators cannot decrypt sellers' encrypted payloads.
_FOR_OPERATORS: Final[Mapping[str, Mapping[str, Columns]]] = {
    "sealing_keys": {"r": ("kid", "encrypted_under")},
    "password_attempts": {"r": _ATTEMPT_FACTS, "u": ("fingerprint",)},
    # Without `body`.
    "pending_messages": {
        "r": (
            "digest", "queue", "type", "is_batch", "webhook_id", "webhook_timestamp", "signature",
            "is_sealed", "is_replayed", "attempt", "stored_at", "due_at",
        )
    },
}  # fmt: skip

# Columns by role, table and privilege letter. An unlisted privilege covers the whole table.
NARROWED: Final[Mapping[str, Mapping[str, Mapping[str, Columns]]]] = {
    # May confirm an order with a credit in suspense, but can neither create nor reverse a credit.
    "payment": {
        **_OF_WORKERS,
        "payments": {"u": _PAYMENT_STATE},
        "bank_credits": {"u": ("payment_id", "matched_at", "surplus_minor")},
    },
    "bank_events": {
        **_OF_WORKERS,
        "payments": {"u": _PAYMENT_STATE},
        "bank_credits": {
            "i": (
                "credit_id", "bank_id", "statement_line", "content_hash", "bank_reference", "amount_minor",
                "currency", "booked_at", "received_at", "payment_id", "matched_at", "taken_back_at",
                "assigned_payment_id", "taken_minor", "surplus_minor", "combined_with", "match_id",
                "freed_from", "account", "text", "end_to_end_id", "entry_reference", "value_date",
                "statement_id", "kind", "counter_account", "cash_account", "booked_as", "judged_at",
                "collection_account", "other_references",
            ),
            "u": _CREDIT_STATE,
        },
        "bank_debits": {
            "i": (
                "debit_id", "bank_id", "statement_line", "content_hash", "bank_reference", "amount_minor",
                "currency", "reason", "booked_at", "received_at", "credit_id", "payment_id",
                "remaining_minor", "account", "text", "end_to_end_id", "entry_reference", "value_date",
                "statement_id", "kind", "counter_account", "cash_account", "booked_as", "judged_at",
                "part_of", "takes_back", "takes_nothing", "decided_at",
            ),
            "u": _DEBIT_STATE,
        },
        "refunds": {"u": ("state", "reason", "ended_at", "touched_at", "open_minor")},
        "refund_parts": {"u": ("open_minor",)},
        "settlements": {"u": ("lines_received", "received_minor", *_SETTLEMENT_MATCH)},
        "settlement_lines": {
            "i": (
                "line_key", "settlement_key", "provider", "line_id", "kind", "order_reference",
                "gross_minor", "fee_minor", "state", "is_fee_open", "is_suspended", "settles_refund",
                "cancels_out", "bookings", "changed_at",
            ),
            "u": _LINE_STATE,
        },
    },
    "escrow": {
        **_OF_WORKERS,
        # A refund that takes over a card order's chargeback changes the order's funding.
        "payments": {"u": ("shared_minor", "cancelled_at", "settled_by", *_CARD_FUNDING)},
        "settlement_lines": {"u": _LINE_STATE},
        "holds": {
            "u": (
                "refunded_minor", "taken_back_minor", "fee_minor", "state", "released_at", "rearmed_at",
                "awaits_room", "is_unbacked", "delivered_at", "allowed_at", "was_blocked",
                "period_started_at", "named_minor", "named_fee_minor",
                "postponed_until", "postponed_by", "missed_deadline", "renewed_at",
            )
        },
        # It books operators' correction of a refund, which begins another attempt.
        "refunds": {"u": (*_REFUND_STATE, "attempt", "end_to_end_id", "correction_stage")},
        "refund_parts": {"u": (*_PART_STATE, "cancelled_minor")},
        "disputes": {
            "u": (
                "state", "reason", "resolved_at", "resolution_hash", "awaits_line_since", "checked_at",
                "awaits_sellers", "new_period",
            )
        },
        "card_notices": {"u": ("key_id", "received_at", "order_id", "applied_at")},
        "claims": {
            "u": (
                "amount_minor", "taken_minor", "fee_minor", "cause", "reason", "order_id", "name",
                "operator", "second_operator", "made_at", "returned_at", "owed_minor",
                "returned_owed_minor", "arrived_after", "restored_fee_minor",
            )
        },
    },
    # The requested fields are immutable, and the worker cannot mark a withdrawal as an operator's.
    "payout": {
        **_OF_WORKERS,
        "withdrawals": {
            "i": (
                "payout_id", "shop_id", "withdrawal_id", "event_id", "content_hash", "seller_id",
                "amount_minor", "currency", "destination_id", "state", "reason", "requested_at",
                "schedule_id", "is_replayed",
            ),
            "u": (
                "state", "reason", "decided_at", "reserved_at", "pending_reason", "over_limit",
                "pending_until", "mismatched_verdict", "recovery_state",
            ),
        },
        "destinations": {"u": ("removed_at", "refused_payout_id", "closed_at")},
        "payout_schedules": {"u": ("next_due", "last_payout_id", *_SCHEDULE_END)},
        "reset_requests": {"u": _REQUEST_END},
        "password_attempts": {
            "u": (
                "state", "counted_at", "decided_at", "sealed", "fingerprint", "mismatches",
                "passkey_signature",
                # For a request that a replay puts in its first place.
                "is_replayed", "first_signed_at", "signed_on", "sealed_id",
            )
        },
        "sellers": {
            "u": (
                "password_hash", "password_witness", "failed_attempts", "locked_until",
                "locked_by_failures", "password_changed_at", "password_reset_until", "money_waited",
                "erased_at", "passkey_set_at", "passkey_id", "passkey_host", "passkey_encrypted",
            )
        },
        "transfers": {
            "u": (
                "state", "reason", "sent_at", "submitted_at", "settled_at", "ended_at", "touched_at",
                "refused_at", "never_seen_at", "doubted_at", "bank_said", "returned_minor",
                "made_good_minor", "difference_borne_by", "cash_account", "cancel_reason",
                "names_compared_at", "losses_checked",
            )
        },
        "ended_instructions": {"u": ("asked_at",)},
        "refunds": {"u": _REFUND_STATE},
        "refund_parts": {"u": _PART_STATE},
        "bank_credits": {"u": ("judged_at", "booked_as", "taken_minor", "surplus_minor", "taken_back_at")},
        "bank_debits": {"u": ("judged_at", "booked_as")},
        "credit_returns": {"u": _RETURN_STATE},
    },
    # The relay only monitors: it records when it rescheduled or re-published something.
    "relay": {
        **_OF_WORKERS,
        "holds": {"u": ("rearmed_at", "missed_deadline")},
        "pending_messages": {"u": ("due_at",)},
        "bank_statements": {"u": ("closed_at",)},
        "day_records": {
            "i": (
                "record_id", "kind", "subject", "currency", "day", "number", "statements", "verdict",
                "difference_minor", "paused_payouts", "content", "carried",
            )
        },
        "refunds": {"u": ("touched_at",)},
        "credit_returns": {"u": ("touched_at",)},
        "transfers": {"u": ("touched_at",)},
        "ended_instructions": {"u": ("asked_at",)},
        "signed_messages": {"u": ("messages", "proven_at")},
        "seller_links": {"u": ("drained_at",)},
        "outages": {"u": ("ended_at", "waits_until")},
        "release_pauses": {
            "i": ("shop_id", "paused_at", "paused_by", "reason", "data_loss_at"),
            "u": ("data_loss_at",),
        },
        "password_attempts": {"r": _ATTEMPT_FACTS},
    },
    "query": {"holdfast_keys": {"r": _PUBLIC_KEYS}, "events": {"i": _EVENT_COLUMNS}},
    "approvals": {
        # The parts of a split entry.
        "bank_credits": {"i": ("credit_id", "collection_account", *_PART_OF_LINE)},
        "bank_debits": {"i": ("debit_id", "reason", *_PART_OF_LINE)},
        "postings": {"i": _POSTED},
        "events": {"i": _EVENT_COLUMNS},
        "operator_actions": {
            "i": (
                "action_id", "acted_at", "operator", "action", "subject", "reason", "details",
                "database_login", "proposal_id",
            )
        },
        "safeguard_changes": {"i": ("table_name", "row_key", "after")},
        "settlements": {"u": _SETTLEMENT_MATCH},
        "settlement_lines": {
            "u": ("order_reference", "is_for_shop", "kind", "earlier_versions", "applied_at")
        },
        "payout_schedules": {"u": _SCHEDULE_END},
        "reset_requests": {"u": _REQUEST_END},
        "holdfast_keys": {"r": _PUBLIC_KEYS, "u": ("not_after",)},
        "seller_links": {"u": ("ended_at",)},
        "release_pauses": {"u": ("resumed_at", "waits_until")},
        **_FOR_OPERATORS,
    },
    "operator": {
        "holdfast_keys": {"r": _PUBLIC_KEYS},
        **_FOR_OPERATORS,
    },
}  # fmt: skip

# By table: the column that holds a row's kind, and the kinds that each worker role may write.
_K = PostingKind
_MATCHED: Final = (_K.CREDIT_CLAIMED, _K.PAYMENT_FUNDED)
KINDS: Final[Mapping[str, tuple[str, Mapping[str, tuple[str, ...]]]]] = {
    "inbox": (
        "type",
        {
            "payment": types_in("payment.intake"),
            "bank_events": types_in("payment.bank"),
            "escrow": types_in("escrow.dispute"),
            "payout": types_in("payout.withdrawal", "payout.seller"),
            "query": types_in("query.question"),
        },
    ),
    "postings": (
        "kind",
        {
            "payment": (_K.PAYMENT_RECEIVED, *_MATCHED),
            "bank_events": (
                _K.CREDIT_SUSPENDED,
                _K.CREDIT_TAKEN_BACK,
                _K.DEBIT_EXPLAINED,
                _K.PAYMENT_UNFUNDED,
                _K.CASH_ARRIVED,
                _K.CASH_LEFT,
                _K.SHORTAGE_BORNE,
                _K.SHORTAGE_RETURNED,
                _K.SETTLEMENT_RECEIVED,
                _K.SETTLEMENT_DEBITED,
                _K.CARD_FUNDED,
                _K.CARD_UNFUNDED,
                _K.CARD_REFUND_SETTLED,
                _K.PROVIDER_FEE,
                _K.PROVIDER_FEE_RETURNED,
                _K.RESERVE_WITHHELD,
                _K.RESERVE_RELEASED,
                _K.LINE_SUSPENDED,
                _K.LINE_CLAIMED,
                _K.CARD_REFUND_REOPENED,
                _K.CARD_SURPLUS_RECEIVED,
                _K.CARD_SURPLUS_RETURNED,
                _K.CARD_EXCESS_BORNE,
                _K.CARD_EXCESS_RETURNED,
                *_MATCHED,
            ),
            "escrow": (
                _K.HELD,
                _K.RELEASED,
                _K.FEE_TAKEN,
                _K.REFUND_RESERVED,
                _K.CLAIM_TAKEN,
                _K.CLAIM_OWED,
                _K.CLAIM_PAID,
                _K.FEE_RETURNED,
                _K.CLAIM_RETURNED,
                _K.CLAIM_WAIVED,
                _K.FEE_RESTORED,
                _K.HELD_TAKEN_BACK,
                _K.HELD_RESTORED,
                _K.PART_RELEASED,
                _K.PART_FEE_TAKEN,
                _K.REFUND_TAKEN_BACK,
                _K.REFUND_RESTORED,
                _K.SHORTAGE_REPAID,
                _K.REFUND_RECOVERED,
                _K.HOLD_CANCELLED,
                _K.REFUND_CANCELLED,
                _K.REFUND_CORRECTED,
                _K.CARD_REFUND_OFFSET,
                # A loss moves between sellers and shop, or a refund completes a short payment.
                _K.CARD_FUNDED,
                _K.CARD_UNFUNDED,
                _K.CARD_REFUND_SETTLED,
                _K.CARD_SURPLUS_RETURNED,
                _K.CARD_EXCESS_BORNE,
                _K.CARD_EXCESS_RETURNED,
                # For a card order whose commission pays its provider's fee.
                _K.PROVIDER_FEE,
                _K.PROVIDER_FEE_RETURNED,
                _K.CARD_SURPLUS_RECEIVED,
                _K.SELLER_CREDITED,
                _K.SELLER_CREDITED_RECOVERED,
                _K.SELLER_CREDIT_NETTED,
            ),
            "payout": (
                _K.PAYOUT_RESERVED,
                _K.PAYOUT_SETTLED,
                _K.PAYOUT_FAILED,
                _K.PAYOUT_RETURNED,
                _K.PAYOUT_PAID_LATE,
                _K.PAYOUT_OWED_LATE,
                _K.DEBT_REPAID,
                _K.REFUND_SETTLED,
                _K.REFUND_RETURNED,
                _K.FEES_PAYOUT_FAILED,
                _K.FEES_PAYOUT_RETURNED,
                _K.FEES_PAYOUT_PAID_LATE,
                _K.RECOVERED_PAYOUT_FAILED,
                _K.RECOVERED_PAYOUT_RETURNED,
                _K.RECOVERED_PAYOUT_PAID_LATE,
                _K.SHOP_PAYOUT_SETTLED,
                _K.PAYOUT_CANCELLED,
                # For statement lines that confirm its bank instructions.
                _K.CREDIT_CLAIMED,
                _K.DEBIT_EXPLAINED,
                _K.CASH_ARRIVED,
                _K.CASH_LEFT,
                _K.CREDIT_SENT_BACK,
                _K.CREDIT_CAME_AGAIN,
                _K.RETURN_COST_BORNE,
                _K.SHORTAGE_REFUNDED,
            ),
        },
    ),
}


def guard_statements(role_names: Mapping[str, str]) -> list[str]:
    """
    Return idempotent SQL, run by the owner, that creates the guard triggers.

    An up-to-date trigger is left alone: recreating it would lock its table.

    Args:
        role_names: the group role of each kind of process.
    """
    terms = ", ".join(HOLD_TERMS)
    return [
        _FUNCTIONS,
        _trigger(
            "holds", "holds_terms", f"BEFORE UPDATE OF {terms} ON holds EXECUTE FUNCTION refuse_terms()"
        ),
        *(statement for table in KINDS for statement in _refuse_foreign_kinds(table, role_names)),
        *(
            _trigger(
                table,
                f"{table}_lowered",
                f"BEFORE INSERT OR UPDATE ON {table} FOR EACH ROW"
                f" EXECUTE FUNCTION refuse_more({', '.join(columns)})",
            )
            for table, columns in LOWERED_ALONE.items()
        ),
    ]


# Limits that a single operator may lower but not raise. The functions that lower them read the old value
# first, and a concurrent transaction may lower it at that moment or after the caller's snapshot.
LOWERED_ALONE: Final[Mapping[str, Columns]] = {
    "bounds": ("amount_minor", "per_day_minor"),
    "withdrawal_limits": ("per_withdrawal_minor", "per_day_minor", "per_hour_count"),
}

_FUNCTIONS: Final = """
DO $guards$ BEGIN
    CREATE OR REPLACE FUNCTION refuse_more() RETURNS trigger LANGUAGE plpgsql AS $$ DECLARE
        is_more boolean := current_setting('transaction_isolation') <> 'read committed';
    BEGIN
        -- Two operators raise it by the process `approvals`, which writes as itself and not as the owner.
        IF current_user = session_user
           OR current_user <> (SELECT pg_get_userbyid(relowner) FROM pg_class WHERE oid = TG_RELID) THEN
            RETURN NEW;
        END IF;
        IF TG_OP = 'UPDATE' THEN
            SELECT is_more OR bool_or(coalesce(CAST(to_jsonb(NEW) ->> name AS numeric), 'infinity')
                                      > coalesce(CAST(to_jsonb(OLD) ->> name AS numeric), 'infinity'))
            INTO is_more FROM unnest(TG_ARGV) AS name;
        END IF;
        IF is_more THEN
            RAISE EXCEPTION USING ERRCODE = 'HF001',
                MESSAGE = 'somebody has lowered it at this moment: look again';
        END IF;
        RETURN NEW;
    END $$;
    CREATE OR REPLACE FUNCTION refuse_terms() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
        RAISE EXCEPTION 'the terms of a hold never change' USING ERRCODE = 'restrict_violation';
    END $$;
END $guards$
"""


def _trigger(table: str, name: str, rest: str) -> str:
    digest = hashlib.sha256(rest.encode()).hexdigest()[:16]
    return f"""
DO $guards$ BEGIN
    IF NOT EXISTS (
        SELECT FROM pg_trigger
        WHERE tgrelid = '{table}'::regclass AND tgname = '{name}'
          AND obj_description(oid, 'pg_trigger') = '{digest}'
    ) THEN
        CREATE OR REPLACE TRIGGER {name} {rest};
        COMMENT ON TRIGGER {name} ON {table} IS '{digest}';
    END IF;
END $guards$
"""


def _refuse_foreign_kinds(table: str, role_names: Mapping[str, str]) -> tuple[str, str]:
    """Return SQL for a trigger that rejects rows whose `kind` belongs to another process's role."""
    column, kinds = KINDS[table]
    function = f"""
DO $guards$ BEGIN
    CREATE OR REPLACE FUNCTION refuse_kinds_of_{table}() RETURNS trigger LANGUAGE plpgsql
    SET search_path = pg_catalog, pg_temp AS $$ DECLARE
        kind text;
    BEGIN
        FOR kind IN SELECT DISTINCT written.{column} FROM written LOOP
            IF {_is_foreign(kinds, role_names)} THEN
                RAISE EXCEPTION '% may not write % to %', current_user, kind, TG_TABLE_NAME
                    USING ERRCODE = 'insufficient_privilege';
            END IF;
        END LOOP;
        RETURN NULL;
    END $$;
END $guards$
"""
    when = f"AFTER INSERT ON {table} REFERENCING NEW TABLE AS written FOR EACH STATEMENT"
    return function, _trigger(table, f"{table}_kinds", f"{when} EXECUTE FUNCTION refuse_kinds_of_{table}()")


def _is_foreign(kinds: Mapping[str, tuple[str, ...]], role_names: Mapping[str, str]) -> str:
    """Return SQL that is true if the session's user may not write rows of this `kind`.

    A user with no worker role, or with the operator role as well, is limited only by the grants.
    """

    def has_role(process: str) -> str:
        # A missing role, as after a dump is restored on another server, refuses nothing.
        return f"coalesce(pg_has_role(to_regrole('{role_names[process]}'), 'USAGE'), false)"

    owners: dict[str, list[str]] = {}
    for process, of_process in kinds.items():
        for kind in of_process:
            owners.setdefault(kind, []).append(process)
    by_owners: dict[str, list[str]] = {}
    for kind, processes in owners.items():
        by_owners.setdefault(" OR ".join(map(has_role, processes)), []).append(kind)
    whens = " ".join(
        f"WHEN kind IN ({', '.join(repr(str(kind)) for kind in sorted(of_owners))}) THEN {owned}"
        for owned, of_owners in sorted(by_owners.items())
    )
    return (
        f"NOT (CASE {whens} ELSE false END) AND NOT {has_role('operator')}"
        f" AND ({' OR '.join(map(has_role, kinds))})"
    )
