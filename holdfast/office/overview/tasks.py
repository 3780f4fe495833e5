"""Everything that waits for an operator. Each kind is read from a small partial index or a small table."""

from collections.abc import Mapping, Sequence
from dataclasses import asdict, dataclass, field
from datetime import datetime
from enum import StrEnum
from typing import Any, Final
from uuid import UUID

from sqlalchemy import Connection, DateTime, Text, column, select, text
from sqlalchemy.types import NullType

from accounting.day_close.store import NEWEST_RECORDS
from accounting.facts import (
    awaits_delivery_sql,
    is_open_hold_sql,
    is_unsent_refund_sql,
    left_of_hold_sql,
    left_of_refund_sql,
    owes_money_sql,
)
from accounting.journal.balances import IS_SELLERS_POSTING
from accounting.reconciliation.manual_refund_store import (
    UNMATCHED_MANUAL_REFUNDS,
    fitting_debits_sql,
    is_overdue_sql,
)
from accounting.reconciliation.open_transfers import is_sent_transfer_sql
from accounting.reconciliation.settlement_store import is_replaced_sql
from accounting.reconciliation.standing_rule_store import IS_CREDIT_FOR_OPERATORS
from accounting.reconciliation.suspense import IS_OPEN_DEBIT
from accounting.safeguarding.shortfall_store import find_shortfalls
from banks.iso20022.payments.file_store import WAITS_IN_OUT
from banks.iso20022.payments.gate_store import is_stopped_sql
from banks.iso20022.payments.upload_store import is_unknown_sql, pending_files_sql, waits_in_out_sql
from holdfast.office.bank.by_hand import (
    DueStatement,
    PaymentsToTake,
    find_due_statements,
    find_payments_to_take,
)
from holdfast.office.cards.unnamed_losses import OPEN_UNNAMED_LOSSES
from holdfast.office.refunds.decision_store import UNMADE_CARD_REFUNDS
from infra.postgres.engine import read_now
from infra.postgres.lookups import FENCE
from infra.postgres.references import comparable_sql
from workers.banking.awaited_debits import sum_awaited_debits
from workers.payout.gate.store import AWAITS_REVIEW
from workers.payout.identity.passwords.reset_request_store import is_open_sql
from workers.payout.withdrawals.reviews.decisions import summarize
from workers.payout.withdrawals.reviews.store import read_warnings
from workers.query.listing.paging import Page, read_page
from workers.query.records.disputes import has_deduction_sql, lacks_line_sql
from workers.query.shops.deposits import MissingDeposit, find_missing_deposits

# Counts stop here, so that a flood of one kind does not slow down the list of all kinds.
COUNT_AT_MOST: Final = 1_000
# Banks close no statement from Good Friday to Easter Monday.
LONGEST_WEEKEND_DAYS: Final = 5
# Where days without entries have no statement, only its length tells a stopped feed from a quiet account.
_LONGEST_SILENCE_DAYS: Final = 14


class TaskKind(StrEnum):
    """A kind of work for operators, the most urgent first."""

    DATA_LOSS = "data_loss"
    FAILED_AUDIT = "failed_audit"
    STOPPED_PROCESSES = "stopped_processes"
    SHORTFALL = "shortfall"
    OTHER_PAYEES = "other_payees"
    UNRECONCILED = "unreconciled"
    PAUSED = "paused"
    PAUSED_RELEASES = "paused_releases"
    UNPROCESSED = "unprocessed"
    PROPOSALS = "proposals"
    STATEMENTS_TO_ADD = "statements_to_add"
    PAYMENTS_TO_TAKE = "payments_to_take"
    UNKNOWN_TRANSFERS = "unknown_transfers"
    REVIEWS = "reviews"
    FAILED_REFUNDS = "failed_refunds"
    UNMADE_REFUNDS = "unmade_refunds"
    CARD_REFUNDS = "card_refunds"
    WON_DISPUTES = "won_disputes"
    UNNAMED_LOSSES = "unnamed_losses"
    DEPOSITS = "deposits"
    SETTLEMENTS = "settlements"
    SUSPENSE = "suspense"
    MISSING_STATEMENTS = "missing_statements"
    BANK_FILES = "bank_files"
    EXPIRING_KEYS = "expiring_keys"
    DISPUTES = "disputes"
    DELIVERIES = "deliveries"
    QUARANTINE = "quarantine"
    PASSWORD_RESETS = "password_resets"  # noqa: S105 - a kind of work, not a secret
    LOCKED_SELLERS = "locked_sellers"
    ERASED_SELLERS = "erased_sellers"
    FULL_QUEUES = "full_queues"
    WEBHOOKS = "webhooks"


@dataclass(frozen=True, slots=True)
class Task:
    """The number of waiting cases of one kind, capped at `COUNT_AT_MOST`, and the oldest time among those."""

    kind: TaskKind
    count: int
    since: datetime | None
    deposits: Sequence[MissingDeposit] = ()
    # What the company must pay in, by currency; minor units.
    shortfalls: Mapping[str, int] = field(default_factory=dict)
    to_take: PaymentsToTake | None = None


_TEXT_COLUMNS: Final = ("what", "shop", "id", "currency", "variant")


def _object(**members: str) -> str:
    pairs = ", ".join(f"'{name}', {value}" for name, value in members.items())
    return f"jsonb_build_object({pairs})"


def _cases(source: str, since: str, key: str, **given: str) -> str:
    """
    SQL for the cases of one kind. `what`, `shop` and `id` name the record that a case is about.

    `target` has the values that identify the case to the commands that finish it. Where those commands differ
    within a kind, `variant` says which apply.
    """
    columns = {name: f"CAST({given.get(name, 'NULL')} AS text)" for name in _TEXT_COLUMNS}
    columns["target"] = given.get("target", _object())
    columns |= {"amount": given.get("amount", "CAST(NULL AS bigint)"), "detail": given.get("detail", "''")}
    listed = ", ".join(f"{value} AS {name}" for name, value in columns.items())
    return f"SELECT {since} AS since, CAST({key} AS text) AS key, {listed} FROM {source}"


def _without_outcome(table: str, since: str, **given: str) -> str:
    """SQL for bank instructions with a conflicting bank response, or without any status for too long."""
    # As the commands that resolve it count: a transfer may wait for days before it is sent.
    since = f"coalesce(t.sent_at, {since})"
    return _cases(
        f"""{table} WHERE {is_sent_transfer_sql("t")} AND (
            t.doubted_at IS NOT NULL OR t.state <> 'submitted'
            AND {since} < statement_timestamp() - make_interval(secs => :unknown_seconds))""",
        since,
        "t.end_to_end_id",
        what="'transfer'",
        id="t.end_to_end_id",
        detail="""CASE WHEN t.doubted_at IS NULL THEN 'no status from the bank'
                       ELSE 'the bank reports another amount, or denies it' END""",
        **{"amount": "t.amount_minor", "currency": "t.currency"} | given,
    )


def _is_statement_overdue(day: str) -> str:
    """SQL: by the calendar `c`, a statement should have come since this day."""
    holidays = f"SELECT count(*) FROM unnest(c.holidays) AS one WHERE one > {day} AND one <= current_date"
    return f"current_date - {day} > {LONGEST_WEEKEND_DAYS} + ({holidays})"


# The first day after its `newest` statement on which the account `a` was to pay something that is pending.
_OLDEST_UNCONFIRMED: Final = f"""
    SELECT min(execution_day) AS day FROM ({pending_files_sql("account, execution_day, upload_stage")}) AS f
    WHERE {comparable_sql("f.account")} = a.account_key AND f.upload_stage = 'submitted'
      AND f.execution_day > coalesce(newest.day, '-infinity')"""
_FILE_TOTAL: Final = """(
    SELECT CAST(sum(amount_minor) AS bigint) FROM connector.transfers WHERE message_id = f.message_id)"""
_OF_WAITING_FILES: Final = (
    "message_id, currency, upload_stage, resolution, out_name, handed_over_at, answered_at"
)
_MONEY: Final = {"shop": "shop_id", "amount": "amount_minor", "currency": "currency"}
_KEY_NOTICE: Final = "interval '30 days'"
_IS_LIVE: Final = "expires_at > statement_timestamp()"
# For a dispute's refund `t` of the payment `p`: the provider's newest reversal of a chargeback of the order.
_DISPUTE_REVERSAL: Final = """
    SELECT l.line_id, l.changed_at FROM settlement_lines AS l
    WHERE t.origin = 'dispute' AND (l.provider, l.order_reference) = (p.provider, p.provider_reference)
      AND l.kind = 'chargeback_reversal' AND l.state = 'applied' AND NOT l.is_for_shop
    ORDER BY l.changed_at DESC LIMIT 1
"""
# What the seller `s` has in each currency, apart from payouts that are under way.
_MONEY_OF_SELLER: Final = f"""
    SELECT currency, CAST(sum(minor) AS bigint) AS minor, string_agg(DISTINCT kind, ' and ') AS kinds FROM (
        SELECT currency, available_minor AS minor, 'withdrawable' AS kind FROM available_balances
        WHERE (shop_id, seller_id) = (s.shop_id, s.seller_id)
        UNION ALL
        SELECT currency, {left_of_hold_sql("h")}, 'held' FROM holds AS h
        WHERE (shop_id, seller_id) = (s.shop_id, s.seller_id) AND {is_open_hold_sql("h")}
    ) AS parts WHERE minor > 0 GROUP BY currency
"""
_REFUND: Final = "jsonb_build_object('shop', t.shop_id, t.origin, t.refund_id)"
_SETTLEMENT: Final = {
    "what": "'settlement'",
    "shop": "v.shop_id",
    "id": "s.settlement_id",
    "currency": "s.currency",
    "target": _object(name="s.provider", settlement="s.settlement_id"),
}
_CASES: Final[Mapping[TaskKind, str]] = {
    TaskKind.DATA_LOSS: _cases(
        """forgotten LEFT JOIN unproven_losses USING (forgotten_id) WHERE state <> 'ended'""",
        "found_at",
        "forgotten_id",
        detail="CASE WHEN NOT is_listed THEN 'payments are in doubt: no statement is read' ELSE state END",
        variant="CASE WHEN NOT is_listed THEN 'in_doubt' END",
    ),
    # Stored data: up to 0.12, an audit could be recorded as failed without its checks.
    TaskKind.FAILED_AUDIT: _cases("audit_failures", "failed_since", "check_name", detail="check_name")
    + " UNION ALL "
    + _cases(
        """(SELECT * FROM operator_actions WHERE action = 'audited_in_full' ORDER BY acted_at DESC LIMIT 1)
           AS newest WHERE details -> 'ok' = 'false' AND NOT EXISTS (SELECT FROM audit_failures)""",
        "acted_at",
        "action_id",
        detail="'the last audit failed'",
    ),
    # Every process keeps a connection under its name, which any login can see.
    TaskKind.STOPPED_PROCESSES: _cases(
        """(SELECT unnest(CAST(:processes AS text[])) AS name
            UNION SELECT 'bank' WHERE (SELECT max(received_at) FROM connector.received_files)
                > statement_timestamp() - interval '30 days'
            UNION SELECT 'webhooks' WHERE EXISTS (SELECT FROM webhook_endpoints)) AS expected
           WHERE NOT EXISTS (
               SELECT FROM pg_catalog.pg_stat_activity
               WHERE datname = current_database() AND application_name = 'holdfast-' || name)""",
        "CAST(NULL AS timestamptz)",
        "name",
        detail="name",
    ),
    TaskKind.OTHER_PAYEES: _cases(
        f"""connector.payee_mismatches AS m CROSS JOIN LATERAL (
                SELECT amount_minor, currency FROM connector.transfers
                WHERE end_to_end_id = m.end_to_end_id {FENCE}) AS t
            WHERE reviewed_at IS NULL""",
        "found_at",
        "end_to_end_id",
        what="'transfer'",
        id="end_to_end_id",
        amount="amount_minor",
        currency="currency",
        detail="'its debit in ' || file || ' names another account than payment file ' || message_id",
        target=_object(file="message_id", payment="end_to_end_id"),
    ),
    TaskKind.UNRECONCILED: _cases(
        f"""({NEWEST_RECORDS}) AS newest WHERE verdict <> 'ok' AND NOT EXISTS (
            SELECT FROM bank_accounts AS a
            WHERE a.bank_id || '/' || a.account_key = newest.subject AND a.ended_at IS NOT NULL)""",
        "recorded_at",
        "record_id",
    ),
    TaskKind.PAUSED: _cases(
        """(SELECT paused_at, shop_id FROM payout_pauses
            UNION ALL SELECT paused_at, '* shortfall' FROM shortfall_pauses) AS pauses""",
        "paused_at",
        "shop_id",
    ),
    TaskKind.PAUSED_RELEASES: _cases("release_pauses WHERE resumed_at IS NULL", "paused_at", "shop_id"),
    TaskKind.UNPROCESSED: _cases(
        f"""proposals WHERE state IN ('given', 'approved') AND {_IS_LIVE}
            AND coalesce(decided_at, proposed_at) < statement_timestamp() - interval '30 seconds'""",
        "coalesce(decided_at, proposed_at)",
        "proposal_id",
        what="'proposal'",
        id="proposal_id",
        detail="command",
    ),
    TaskKind.PROPOSALS: _cases(
        f"proposals WHERE state = 'proposed' AND {_IS_LIVE}", "proposed_at", "proposal_id"
    ),
    TaskKind.UNKNOWN_TRANSFERS: " UNION ALL ".join(
        (
            _without_outcome(
                "transfers AS t JOIN payouts USING (payout_id)",
                "t.created_at",
                variant="CASE source WHEN 'seller' THEN 'withdrawal' ELSE 'shop_payout' END",
                target="""jsonb_build_object('shop', shop_id,
                    CASE source WHEN 'seller' THEN 'withdrawal' ELSE 'reference' END, reference)""",
                **_MONEY,
            ),
            _without_outcome(
                "refunds AS t",
                "requested_at",
                shop="shop_id",
                variant="'refund'",
                target=_object(shop="shop_id", refund="refund_id", dispute="nullif(origin, 'refund')"),
            ),
            _without_outcome(
                """credit_returns AS t JOIN bank_credits AS c USING (credit_id)
                   LEFT JOIN refunds AS r USING (refund_key)""",
                "t.created_at",
                shop="r.shop_id",
                variant="CASE WHEN refund_key IS NULL THEN 'return' ELSE 'refund' END",
                target=f"""CASE WHEN refund_key IS NULL THEN {_object(bank="bank_id", entry="statement_line")}
                           ELSE jsonb_build_object('shop', r.shop_id, 'refund', refund_id,
                               'line', statement_line, 'dispute', nullif(origin, 'refund')) END""",
            ),
        )
    ),
    TaskKind.REVIEWS: _cases(
        "withdrawals WHERE state = 'pending' AND pending_reason = 'over_limit' AND over_limit IS NOT NULL",
        "reserved_at",
        "payout_id",
        what="'withdrawal'",
        id="withdrawal_id",
        detail="'seller ' || seller_id",
        target=_object(shop="shop_id", withdrawal="withdrawal_id"),
        **_MONEY,
    )
    + " UNION ALL "
    + _cases(
        f"transfer_gate WHERE {AWAITS_REVIEW}",
        "created_at",
        "key",
        what="'withdrawal'",
        id="reference",
        detail="'seller ' || seller_id || ', accepted and held for review'",
        target=_object(shop="shop_id", withdrawal="reference"),
        **_MONEY,
    ),
    TaskKind.FAILED_REFUNDS: _cases(
        f"refunds AS t WHERE state = 'failed' AND {owes_money_sql('t')}",
        "touched_at",
        "refund_key",
        what="'order'",
        id="order_id",
        detail="'refund ' || refund_id || coalesce(': ' || reason, '')",
        target=_REFUND,
        **_MONEY | {"amount": left_of_refund_sql("t")},
    )
    + " UNION ALL "
    + _cases(
        f"""({UNMATCHED_MANUAL_REFUNDS}) AS t CROSS JOIN LATERAL (
                SELECT count(*) AS debits, min(bank_id) AS bank_id, min(statement_line) AS line,
                       max(booked_as) AS booked_as
                FROM ({fitting_debits_sql("t")}) AS fitting) AS d
            WHERE (d.debits > 0 OR {is_overdue_sql("t")}) AND EXISTS (
                SELECT FROM bank_accounts AS a
                WHERE (a.currency, a.purpose) = (t.currency, 'clients') AND a.added_at <= t.settled_at)""",
        "settled_at",
        "end_to_end_id",
        what="'order'",
        id="order_id",
        detail="""'refund ' || refund_id || ' was paid by hand: ' || CASE debits
            WHEN 0 THEN 'no debit has its amount'
            WHEN 1 THEN 'debit ' || line || ' has its amount'
                        || coalesce(', and is booked as ' || replace(booked_as, '_', ' '), '')
            ELSE debits || ' debits have its amount' END""",
        variant="'paid'",
        target=f"""{_REFUND} || CASE debits WHEN 1 THEN {_object(bank="d.bank_id", entry="line")}
                                ELSE {_object()} END""",
        **_MONEY,
    ),
    TaskKind.UNMADE_REFUNDS: _cases(
        UNMADE_CARD_REFUNDS,
        "a.acted_at + interval '1 day'",
        "t.refund_key",
        what="'order'",
        shop="t.shop_id",
        id="t.order_id",
        amount="t.amount_minor",
        currency="t.currency",
        detail="t.origin || ' ' || refund_id || ', payment ' || p.provider_reference || ' at ' || p.provider",
        target=_REFUND,
    ),
    TaskKind.CARD_REFUNDS: _cases(
        f"""refunds AS t JOIN payments AS p USING (payment_id)
           WHERE {is_unsent_refund_sql("t")} AND {owes_money_sql("t")} AND p.provider IS NOT NULL
             AND p.charged_back_at IS NULL AND t.requested_at < statement_timestamp() - interval '14 days'
             AND NOT EXISTS ({_DISPUTE_REVERSAL})""",
        "t.requested_at",
        "refund_key",
        what="'order'",
        shop="t.shop_id",
        id="t.order_id",
        amount=left_of_refund_sql("t"),
        currency="t.currency",
        detail="'refund ' || refund_id || ' at ' || provider",
        target=_REFUND,
    )
    + " UNION ALL "
    + _cases(
        f"disputes AS d WHERE {lacks_line_sql('d')}",
        "awaits_line_since",
        "dispute_key",
        what="'order'",
        shop="shop_id",
        id="order_id",
        detail=f"""'card case ' || case_id || ', frozen as ' || dispute_id
            || CASE WHEN awaits_sellers THEN '; it names no seller' WHEN {has_deduction_sql("d")}
               THEN '; the booked lines do not cover it' ELSE '; no line is booked' END""",
        variant="'freeze'",
        target=_object(shop="shop_id", dispute="dispute_id"),
    ),
    TaskKind.WON_DISPUTES: _cases(
        f"""refunds AS t JOIN payments AS p USING (payment_id) CROSS JOIN LATERAL ({_DISPUTE_REVERSAL}) AS won
            WHERE {is_unsent_refund_sql("t")} AND {owes_money_sql("t")}
              AND p.charged_back_at IS NULL""",
        "won.changed_at",
        "refund_key",
        what="'order'",
        shop="t.shop_id",
        id="t.order_id",
        amount=left_of_refund_sql("t"),
        currency="t.currency",
        detail="'dispute ' || refund_id || ': ' || provider || ' reversed its chargeback, line ' || line_id",
        target=_REFUND,
    ),
    TaskKind.UNNAMED_LOSSES: _cases(
        OPEN_UNNAMED_LOSSES,
        "u.listed_at",
        "u.payment_id",
        what="'order'",
        shop="p.shop_id",
        id="p.order_id",
        amount="u.amount_minor - u.dismissed_minor",
        currency="p.currency",
        detail="coalesce('card case ' || u.case_id, 'no notice has reported it')",
        target=_object(shop="p.shop_id", order="p.order_id", loss="u.case_id"),
    ),
    TaskKind.SETTLEMENTS: _cases(
        """(SELECT settlement_key, count(*) AS lines, sum(gross_minor) AS gross_minor FROM settlement_lines
            WHERE state = 'review' AND NOT is_for_shop GROUP BY settlement_key) AS l
           JOIN settlements AS s USING (settlement_key) JOIN providers AS v USING (provider)
           WHERE s.counted_at IS NOT NULL""",
        "s.counted_at",
        "settlement_key",
        amount="CAST(gross_minor AS bigint)",
        detail="lines || CASE lines WHEN 1 THEN ' line' ELSE ' lines' END || ' in review'",
        **_SETTLEMENT,
    )
    + " UNION ALL "
    + _cases(
        f"""settlements AS s LEFT JOIN providers AS v USING (provider)
            WHERE s.counted_at IS NULL AND NOT {is_replaced_sql("s", "v")}
              AND s.received_at < statement_timestamp() - interval '5 days'""",
        "s.received_at",
        "settlement_key",
        amount="s.net_minor",
        detail="'not matched to a bank entry'",
        **_SETTLEMENT,
    ),
    TaskKind.MISSING_STATEMENTS: _cases(
        f"""bank_accounts AS a CROSS JOIN LATERAL (
                SELECT max(last_day) AS day FROM bank_statements
                WHERE (bank_id, account_key) = (a.bank_id, a.account_key)
            ) AS newest LEFT JOIN connector.calendars AS c ON c.bank_id = a.bank_id
            CROSS JOIN LATERAL (SELECT coalesce(day, CAST(a.added_at AS date)) AS day) AS covered
            CROSS JOIN LATERAL ({_OLDEST_UNCONFIRMED}) AS unconfirmed
            WHERE a.ended_at IS NULL AND a.purpose = 'clients' AND CASE
                WHEN c.every_business_day IS NOT FALSE THEN {_is_statement_overdue("covered.day")}
                ELSE {_is_statement_overdue("unconfirmed.day")}
                     OR current_date - covered.day > {_LONGEST_SILENCE_DAYS} END""",
        "coalesce(CAST(newest.day + 1 AS timestamptz), a.added_at)",
        "a.bank_id || '/' || a.account_key",
        detail="""a.currency || ' account …' || right(a.account_key, 4) || ' at ' || a.bank_id
                  || coalesce(' has no statement after ' || newest.day, ' has no statement yet')
                  || coalesce(', and payments of ' || unconfirmed.day || ' are unconfirmed', '')""",
    )
    + " UNION ALL "
    + _cases(
        "bank_statements WHERE closed_at IS NULL AND received_at < statement_timestamp() - interval '1 hour'",
        "received_at",
        "bank_id || '/' || statement_id",
        detail="'statement ' || statement_id || ' of ' || last_day || ' at ' || bank_id || ' lacks entries'",
    ),
    TaskKind.SUSPENSE: _cases(f"bank_credits WHERE {IS_CREDIT_FOR_OPERATORS}", "received_at", "credit_id")
    + " UNION ALL "
    + _cases(f"bank_debits WHERE {IS_OPEN_DEBIT}", "received_at", "debit_id"),
    TaskKind.BANK_FILES: _cases(
        "connector.received_files WHERE state <> 'read' AND state <> 'dismissed'",
        "received_at",
        "file",
        what="'file'",
        id="file",
        detail="'refused: ' || coalesce(sentence, '')",
        variant="'refused'",
        target=_object(file="file"),
    )
    + " UNION ALL "
    + _cases(
        f"connector.payment_files AS f WHERE {is_unknown_sql('f')}",
        "upload_changed_at",
        "message_id",
        what="'file'",
        id="message_id",
        amount=_FILE_TOTAL,
        currency="currency",
        detail=f"""'outcome unknown: ' || upload_problem
                   || CASE WHEN {waits_in_out_sql("f")} THEN '; {WAITS_IN_OUT}' ELSE '' END""",
        variant="'unknown'",
        target=_object(file="message_id"),
    )
    + " UNION ALL "
    + _cases(
        f"""({pending_files_sql(_OF_WAITING_FILES)}) AS f
            WHERE upload_stage = 'submitted' AND resolution IS NULL AND {waits_in_out_sql("f")}
              AND handed_over_at < statement_timestamp() - interval '1 day'""",
        "handed_over_at",
        "message_id",
        what="'file'",
        id="message_id",
        amount=_FILE_TOTAL,
        currency="currency",
        detail=f"'{WAITS_IN_OUT}'",
        variant="'uncollected'",
        target=_object(file="message_id"),
    )
    + " UNION ALL "
    + _cases(
        f"connector.payment_files AS f WHERE f.resolution IS NULL AND {is_stopped_sql('f')}",
        "upload_changed_at",
        "message_id",
        what="'file'",
        id="message_id",
        detail="'a stop caught one of its payments before the upload'",
        variant="'stopped'",
        target=_object(file="message_id"),
    )
    + " UNION ALL "
    + _cases(
        "connector.transfers WHERE state = 'pending' AND hold_reason IS NOT NULL",
        "changed_at",
        "end_to_end_id",
        what="'file'",
        id="message_id",
        amount="amount_minor",
        currency="currency",
        detail="'payment held at the bank: ' || hold_reason",
        variant="'held'",
        target=_object(file="message_id", payment="end_to_end_id"),
    )
    + " UNION ALL "
    + _cases(
        f"""({pending_files_sql("message_id, currency")}) AS f CROSS JOIN LATERAL (
                SELECT max(changed_at) FILTER (WHERE settled_line IS NOT NULL) AS debited_at,
                       sum(amount_minor) FILTER (WHERE state = 'pending' AND hold_reason IS NULL) AS unpaid
                FROM connector.transfers WHERE message_id = f.message_id) AS its
            WHERE debited_at IS NOT NULL AND unpaid IS NOT NULL
              AND EXISTS (SELECT FROM connector.calendars WHERE by_hand IS NOT NULL)""",
        "debited_at",
        "message_id",
        what="'file'",
        id="message_id",
        amount="CAST(unpaid AS bigint)",
        currency="currency",
        detail="'the bank has paid only a part: open the file, and tick what the signer left out'",
        variant="'partly_paid'",
        target=_object(file="message_id"),
    ),
    # Each scope needs a successor that is valid by then. A bank's key has no scopes, hence the NULL.
    TaskKind.EXPIRING_KEYS: _cases(
        f"""sender_keys AS k WHERE k.revoked_at IS NULL
            AND k.not_after BETWEEN statement_timestamp() - interval '7 days'
                                AND statement_timestamp() + {_KEY_NOTICE}
            AND EXISTS (
                SELECT FROM unnest(array_append(k.scopes, NULL)) AS scope WHERE NOT EXISTS (
                    SELECT FROM sender_keys AS s
                    WHERE (s.sender_kind, s.sender_id) = (k.sender_kind, k.sender_id)
                      AND s.is_bearer = k.is_bearer AND (scope IS NULL OR scope = ANY(s.scopes))
                      AND s.revoked_at IS NULL AND coalesce(s.not_after > k.not_after, true)
                      AND s.not_before <= greatest(k.not_after, statement_timestamp())))""",
        f"greatest(k.not_after - {_KEY_NOTICE}, k.created_at)",
        "k.key_id",
        shop="CASE k.sender_kind WHEN 'shop' THEN k.sender_id END",
        detail="""CASE WHEN k.is_bearer THEN 'API key ' ELSE 'key ' END || k.key_id
                  || ' of ' || k.sender_kind || ' ' || k.sender_id
                  || CASE WHEN k.not_after > statement_timestamp() THEN ' expires' ELSE ' expired' END
                  || ' on ' || CAST(k.not_after AS date)""",
    ),
    TaskKind.DISPUTES: _cases(
        """disputes WHERE state = 'open'
           AND opened_at < statement_timestamp() - make_interval(secs => :dispute_seconds)""",
        "opened_at",
        "dispute_key",
        what="'order'",
        shop="shop_id",
        id="order_id",
        detail="""CASE WHEN case_id IS NULL THEN 'dispute ' || dispute_id || ': ' || complaint
            ELSE complaint || ', frozen as ' || dispute_id END""",
        variant="CASE WHEN case_id IS NOT NULL THEN 'freeze' END",
        target=_object(shop="shop_id", dispute="dispute_id"),
    ),
    TaskKind.DELIVERIES: _cases(
        f"""holds AS h WHERE state = 'held' AND {awaits_delivery_sql("h")} AND missed_deadline IS NOT NULL
            AND (SELECT charged_back_at IS NULL FROM payments WHERE payment_id = h.payment_id)""",
        "missed_deadline",
        "hold_id",
        what="'order'",
        id="order_id",
        detail="'seller ' || seller_id",
        target=_object(shop="shop_id", order="order_id", seller="seller_id"),
        **_MONEY | {"amount": left_of_hold_sql("h")},
    ),
    TaskKind.QUARANTINE: _cases("recorded_messages WHERE state = 'open'", "first_seen_at", "record_id"),
    TaskKind.PASSWORD_RESETS: _cases(
        f"reset_requests AS r WHERE {is_open_sql('r')}",
        "requested_at",
        "shop_id || '/' || event_id",
        what="'seller'",
        shop="shop_id",
        id="seller_id",
        detail="'request ' || event_id",
        target=_object(shop="shop_id", seller="seller_id", event="event_id"),
    ),
    TaskKind.LOCKED_SELLERS: _cases(
        "sellers WHERE locked_by_failures",
        "coalesce(locked_until, password_changed_at)",
        "shop_id || '/' || seller_id",
        what="'seller'",
        shop="shop_id",
        id="seller_id",
        detail="failed_attempts || ' wrong passwords'",
        target=_object(shop="shop_id", seller="seller_id"),
    ),
    # By balance, so that it does not matter how the money came. An erasure needs all balances to be 0.
    TaskKind.ERASED_SELLERS: _cases(
        f"""sellers AS s CROSS JOIN LATERAL ({_MONEY_OF_SELLER}) AS m WHERE s.erased_at IS NOT NULL""",
        f"""coalesce((
            SELECT min(booked_at) FROM postings
            WHERE (shop_id, seller_id, currency) = (s.shop_id, s.seller_id, m.currency)
              AND booked_at >= s.erased_at AND {IS_SELLERS_POSTING}), s.erased_at)""",
        "s.shop_id || '/' || s.seller_id || '/' || m.currency",
        what="'seller'",
        shop="s.shop_id",
        id="s.seller_id",
        amount="m.minor",
        currency="m.currency",
        detail="m.kinds",
        target=_object(shop="s.shop_id", seller="s.seller_id", currency="m.currency"),
    ),
    TaskKind.FULL_QUEUES: _cases("full_queues", "since", "shop_id", shop="shop_id"),
    TaskKind.WEBHOOKS: _cases(
        """(SELECT shop_id, count(*) AS events, min(queued_at) AS queued_at,
                   max(last_status) AS failure
            FROM webhook_deliveries WHERE ended_at IS NULL GROUP BY shop_id
            HAVING min(queued_at) < statement_timestamp() - interval '10 minutes' AND max(attempts) > 0) AS d
           JOIN webhook_states AS s USING (shop_id)""",
        "queued_at",
        "shop_id",
        shop="shop_id",
        # While other events get through, the endpoint's last status is a success.
        detail="""events || ' undelivered, last status: '
                  || CASE WHEN s.last_status ~ '^HTTP 2' THEN failure ELSE s.last_status END""",
        target=_object(shop="shop_id"),
    ),
}


@dataclass(frozen=True, slots=True)
class Overdue:
    """After how long a transfer without a bank status, or an open dispute, needs an operator."""

    unknown_seconds: int
    dispute_seconds: int
    # The processes that must be running, besides the bank connector and `webhooks` where they are in use.
    processes: list[str] = field(default_factory=list)

    def values(self, sql: str) -> dict[str, object]:
        return {name: getattr(self, name) for name in self.__slots__ if f":{name}" in sql}


def find_tasks(connection: Connection, overdue: Overdue) -> list[Task]:
    """Return the kinds of work that have a case, the most urgent first."""
    sql = " UNION ALL ".join(
        f"SELECT '{kind}', count(*), min(since) FROM ({cases} LIMIT {COUNT_AT_MOST}) AS cases"
        for kind, cases in _CASES.items()
    )
    tasks = [
        Task(kind=TaskKind(kind), count=count, since=since)
        for kind, count, since in connection.execute(text(sql), overdue.values(sql))
    ]
    deposits = find_missing_deposits(connection)
    oldest_at = min((deposit.since for deposit in deposits), default=None)
    tasks.append(Task(kind=TaskKind.DEPOSITS, count=len(deposits), since=oldest_at, deposits=deposits))
    shortfalls = find_shortfalls(connection, sum_awaited_debits(connection))
    tasks.append(Task(kind=TaskKind.SHORTFALL, count=len(shortfalls), since=None, shortfalls=shortfalls))
    if to_take := find_payments_to_take(connection):
        count = min(to_take.waiting.count, COUNT_AT_MOST)
        tasks.append(
            Task(kind=TaskKind.PAYMENTS_TO_TAKE, count=count, since=to_take.waiting.since, to_take=to_take)
        )
    if due := find_due_statements(connection, read_now(connection)):
        tasks.append(Task(kind=TaskKind.STATEMENTS_TO_ADD, count=len(due), since=due[0].since))
    by_kind = {task.kind: task for task in tasks if task.count}
    return [by_kind[kind] for kind in TaskKind if kind in by_kind]


def find_cases(
    connection: Connection, kind: TaskKind, overdue: Overdue, after: str | None
) -> Page[Mapping[Any, Any]]:
    """Return the cases of one kind, the oldest first; `amount` is in minor units."""
    if kind is TaskKind.DEPOSITS:
        blank = dict.fromkeys(_TEXT_COLUMNS) | {"detail": "missing deposit"}
        deposits = find_missing_deposits(connection)
        return Page([blank | asdict(deposit) | {"target": {"shop": deposit.shop}} for deposit in deposits])
    if kind is TaskKind.SHORTFALL:
        unfilled: dict[str, Any] = dict.fromkeys((*_TEXT_COLUMNS, "since", "detail")) | {"target": {}}
        shortfalls = find_shortfalls(connection, sum_awaited_debits(connection)).items()
        return Page(
            [
                unfilled | {"currency": currency, "amount": shortfall_minor}
                for currency, shortfall_minor in shortfalls
            ]
        )
    if kind is TaskKind.STATEMENTS_TO_ADD:
        return Page([*map(_statement_case, find_due_statements(connection, read_now(connection)))])
    if kind is TaskKind.PAYMENTS_TO_TAKE:
        # They are taken together, so there is no case to choose.
        return Page([])
    others = [column(name, NullType) for name in (*_TEXT_COLUMNS, "target", "amount", "detail")]
    cases = text(_CASES[kind]).bindparams(**overdue.values(_CASES[kind]))
    table = cases.columns(column("since", DateTime(timezone=True)), column("key", Text), *others)
    found = read_page(connection, select(table.subquery("cases")), ("since", "key"), after)
    return Page(
        _add_warnings(connection, found.items) if kind is TaskKind.REVIEWS else found.items, found.next
    )


def _statement_case(due: DueStatement) -> Mapping[str, Any]:
    days = str(due.last_day) if due.first_day == due.last_day else f"{due.first_day} to {due.last_day}"
    return dict.fromkeys((*_TEXT_COLUMNS, "amount")) | {
        "since": due.since,
        "detail": f"{due.currency} account …{due.account[-4:]} at {due.bank_id}: {days}",
        "variant": "may_be_quiet" if due.skips_quiet_days else None,
        "target": {"bank": due.bank_id, "account": due.account, "through": str(due.last_day)},
    }


def _add_warnings(connection: Connection, cases: Sequence[Mapping[Any, Any]]) -> list[Mapping[Any, Any]]:
    warnings = read_warnings(connection, [UUID(case["key"]) for case in cases])
    causes = {str(payout_id): summarize(its) for payout_id, its in warnings.items()}
    return [
        {**case, "detail": f"{case['detail']}: {causes[case['key']]}".removesuffix(": ")} for case in cases
    ]
