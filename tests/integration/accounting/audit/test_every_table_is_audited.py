"""The audit reports a change, a deletion and an insertion by the database owner in each table it covers."""

import re
from pathlib import Path

import pytest
from sqlalchemy import Connection, Engine, text

from accounting.journal.safeguard_log import SAFEGUARDS
from infra.postgres.tables import metadata
from tests.integration.accounting.audit.corruptions import violations
from tests.integration.command_support.rich_history import history

__all__ = ["history"]
from workers.payout.pauses.store import pause_all

_A_UUID = "gen_random_uuid()"
# By table: the row, a change to it, and what differs in the inserted copy.
_SAFEGUARD_ROWS = {
    "deployment": ("true", "proven_since = proven_since + interval '1 day'", "deployment_id = 2"),
    "operators": ("true", "roles = '{admin,finance}'", "operator_id = 99, login = 'eve', person = 'eve'"),
    "proposals": ("true", """content = '{"fee_bps": "0"}'""", "proposal_id = 99, state = 'approved'"),
    "bounds": ("true", "amount_minor = amount_minor + 1", "currency = 'XTS'"),
    "bound_uses": ("true", "amount_minor = 0", "seller_id = 'other'"),
    "shops": ("closing_since IS NOT NULL", "closing_since = NULL", "shop_id = 'mine'"),
    "exposure_bounds": ("true", "bound_minor = bound_minor + 1", "currency = 'XTS'"),
    "shop_tolerances": ("true", "tolerance_minor = 999", "currency = 'XTS'"),
    "shop_cost_limits": ("true", "credit_limit_minor = 999999", "currency = 'XTS'"),
    "reference_prefixes": ("true", "shop_id = 'mine'", "prefix = 'MINE'"),
    "collection_accounts": ("true", "shop_id = 'mine'", "account_key = 'MINE'"),
    "providers": ("true", "payer_account = 'MINE'", "provider = 'mine'"),
    "webhook_endpoints": ("true", "url = 'https://mine.example.com'", "shop_id = 'mine'"),
    "banks": ("true", "bank_id = 'mine'", "bank_id = 'mine'"),
    "bank_accounts": ("true", "purpose = 'own'", "account_key = 'MINE', pays_out = false"),
    "bank_statements": ("true", "closing_minor = closing_minor + 1", "statement_id = 'mine'"),
    "sender_keys": ("revoked_at IS NOT NULL", "revoked_at = NULL", f"key_id = {_A_UUID}"),
    "holdfast_keys": ("true", "public_jwk = '{}'", "kid = 'mine'"),
    "sellers": ("true", "enrolled_at = enrolled_at - interval '9 days'", "seller_id = 'mine'"),
    "destinations": ("true", "added_at = added_at - interval '9 days'", "destination_id = 'mine'"),
    "seller_freezes": ("true", "ended_at = frozen_at", f"freeze_id = {_A_UUID}"),
    "seller_verdicts": ("true", "status = 'unverified'", f"verdict_id = {_A_UUID}, event_id = NULL"),
    "password_resets": (
        "valid_until IS NOT NULL",
        "valid_until = valid_until + interval '1 day'",
        f"reset_id = {_A_UUID}, event_id = 'mine'",
    ),
    "withdrawal_limits": ("true", "per_withdrawal_minor = NULL", "currency = 'XTS'"),
    "withdrawal_terms": ("true", "holdback_minor = NULL", "currency = 'XTS'"),
    "withdrawal_reviews": ("true", "decided_by = 'eve'", f"payout_id = {_A_UUID}"),
    "transfer_reviews": ("true", "decided_by = 'eve'", f"payout_id = {_A_UUID}"),
    "shop_payouts": ("true", "destination_id = 'mine'", f"payout_id = {_A_UUID}, reference = 'mine'"),
    "seller_payouts": ("true", "not_before = not_before - interval '1 day'", f"payout_id = {_A_UUID}"),
    "payout_pauses": ("paused_by = 'ada'", "shop_id = 'other'", "shop_id = 'other'"),
    "shortfall_pauses": ("true", "reason = 'other'", "shop_id = 'other', paused_by = 'eve'"),
    "release_pauses": ("true", "waits_until = resumed_at", "shop_id = 'other'"),
    "ended_instructions": ("true", "verdict = 'not_made'", "end_to_end_id = 'mine'"),
    "forgotten": ("true", "ended_by = 'eve'", f"forgotten_id = {_A_UUID}"),
}
# Workers insert these, so only the rows' signed events and encryption tell an invented one.
_INSERTED_BY_WORKERS = {"bank_statements", "sellers", "destinations"}

_MONEY_ROWS = {
    "payments": (
        "state = 'rejected'",
        "reason = 'other'",
        f"payment_id = {_A_UUID}, order_id = 'mine'",
    ),
    "holds": ("state = 'held'", "currency = 'XTS'", f"hold_id = {_A_UUID}, seller_id = 'mine'"),
    "disputes": ("state = 'open'", "order_id = 'other'", f"dispute_key = {_A_UUID}, dispute_id = 'mine'"),
    "dispute_holds": (
        "dispute_key IN (SELECT dispute_key FROM disputes WHERE state = 'resolved')",
        f"dispute_key = {_A_UUID}",
        "hold_id = (SELECT hold_id FROM holds WHERE seller_id = 's-9')",
    ),
    "refunds": (
        "state <> 'rejected'",
        "currency = 'XTS'",
        f"refund_key = {_A_UUID}, refund_id = 'mine', end_to_end_id = 'mine'",
    ),
    "refund_parts": ("true", "seller_id = 'mine'", f"hold_id = {_A_UUID}"),
    "credit_returns": (
        "refund_key IS NULL",
        "currency = 'XTS'",
        f"return_id = {_A_UUID}, end_to_end_id = 'mine', state = 'ready'",
    ),
    "taken_parts": ("true", f"payment_id = {_A_UUID}", f"part_id = {_A_UUID}"),
    "claims": ("true", "seller_id = 'mine'", f"claim_id = {_A_UUID}"),
    "seller_credits": (
        "true",
        "amount_minor = amount_minor + 1",
        f"credit_key = {_A_UUID}, credit_id = 'mine'",
    ),
    "bank_credits": (
        "payment_id IS NULL",
        "bank_reference = 'mine'",
        f"credit_id = {_A_UUID}, statement_line = 'mine'",
    ),
    "bank_debits": ("true", "amount_minor = 1", f"debit_id = {_A_UUID}, statement_line = 'mine'"),
    "withdrawals": (
        "state = 'rejected' AND pending_reason IS NULL",
        "amount_minor = amount_minor + 1",
        f"payout_id = {_A_UUID}, withdrawal_id = 'mine'",
    ),
    "transfers": ("state = 'submitted'", "state = 'ready'", f"payout_id = {_A_UUID}, end_to_end_id = 'mine'"),
    "payout_schedules": ("ended_at IS NULL", "destination_id = 'mine'", "seller_id = 'mine'"),
    "receivables": ("owed_minor > 0", "owed_minor = 1", "seller_id = 'mine'"),
    "available_balances": ("available_minor > 1", "available_minor = 1", "seller_id = 'mine'"),
    "postings": ("kind = 'held'", "currency = 'XTS'", f"posting_id = {_A_UUID}"),
    "events": ("type = 'order.held'", "data = '{}'", f"event_id = {_A_UUID}"),
    "operator_actions": ("true", "reason = 'other'", "action_id = 999"),
    "safeguard_changes": ("true", "database_login = 'other'", "change_id = 99999"),
}
_KINDS = ("change", "deletion", "insertion")
_OF_SAFEGUARDS = ("safeguards_match_their_log", "changes_are_on_record", "safeguard_log_is_chained")


def corrupt(connection: Connection, table: str, kind: str) -> None:
    chosen, change, copy = (_SAFEGUARD_ROWS | _MONEY_ROWS)[table]
    row = f"ctid = (SELECT ctid FROM {table} WHERE {chosen} LIMIT 1)"
    if table == "deployment":
        connection.execute(text("ALTER TABLE deployment DROP CONSTRAINT deployment_one_row_check"))
    if kind == "insertion":
        connection.execute(text(f"CREATE TEMP TABLE copied AS SELECT * FROM {table} WHERE {row}"))
        connection.execute(text(f"UPDATE copied SET {copy}"))
    statement = {
        "change": f"UPDATE {table} SET {change} WHERE {row}",
        "deletion": f"DELETE FROM {table} WHERE {row}",
        "insertion": f"INSERT INTO {table} OVERRIDING SYSTEM VALUE SELECT * FROM copied",
    }[kind]
    assert connection.exec_driver_sql(statement).rowcount == 1


def test_uncorrupted_history_passes_the_audit(history: Engine) -> None:
    with history.connect() as connection:
        assert violations(connection) == []


@pytest.mark.matrix(keep=len(SAFEGUARDS))
@pytest.mark.parametrize("kind", _KINDS)
@pytest.mark.parametrize("table", SAFEGUARDS)
def test_corrupted_safeguard_table_is_reported_with_or_without_triggers(
    history: Engine, table: str, kind: str
) -> None:
    for role in ("replica", "origin"):
        if role == "origin" and kind == "insertion" and table in _INSERTED_BY_WORKERS:
            continue
        with history.connect() as connection:
            if table == "shortfall_pauses":
                # In the history, it would excuse every transfer that is stuck.
                pause_all(connection, why="money is missing", is_shortfall=True)
            connection.execute(text(f"SET LOCAL session_replication_role = {role}"))
            corrupt(connection, table, kind)
            connection.execute(text("SET CONSTRAINTS ALL IMMEDIATE"))
            found = violations(connection, *_OF_SAFEGUARDS)
        assert found, role
        assert all(example.startswith(f"{table}/") for example in found), found


@pytest.mark.matrix(keep=len(_MONEY_ROWS))
@pytest.mark.parametrize("kind", _KINDS)
@pytest.mark.parametrize("table", _MONEY_ROWS)
def test_corrupted_money_row_fails_the_audit(history: Engine, table: str, kind: str) -> None:
    with history.connect() as connection:
        connection.execute(text("SET LOCAL session_replication_role = replica"))
        corrupt(connection, table, kind)
        assert violations(connection)


@pytest.mark.parametrize(
    "statement",
    [
        "UPDATE payments SET charged_back_at = NULL WHERE charged_back_at IS NOT NULL",
        "UPDATE bank_debits SET takes_nothing = true WHERE credit_id IS NULL",
        """UPDATE disputes SET state = 'open', resolved_at = NULL, resolution_hash = NULL
           WHERE state = 'resolved';
           UPDATE holds SET state = 'frozen' WHERE hold_id IN (SELECT hold_id FROM dispute_holds)""",
        """DELETE FROM disputes WHERE state = 'open';
           DELETE FROM dispute_holds WHERE dispute_key NOT IN (SELECT dispute_key FROM disputes);
           UPDATE holds SET state = 'held' WHERE state = 'frozen'""",
    ],
    ids=["chargeback cleared", "debit dismissed", "dispute reopened", "dispute removed without a trace"],
)
def test_tampering_with_a_release_block_fails_the_audit(history: Engine, statement: str) -> None:
    with history.connect() as connection:
        connection.exec_driver_sql(statement)
        assert violations(connection)


def test_audit_reports_a_deleted_hash_chain_progress_row(history: Engine) -> None:
    with history.connect() as connection:
        connection.execute(text("DELETE FROM chain_progress"))
        assert violations(connection) == ["the row of chain_progress was deleted"]


def test_each_trigger_logs_the_key_and_columns_that_the_audit_compares(history: Engine) -> None:
    with history.connect() as connection:
        triggers = connection.execute(
            text("""
                SELECT CAST(CAST(tgrelid AS regclass) AS text), pg_get_triggerdef(oid) FROM pg_trigger
                WHERE tgfoid = to_regproc('log_safeguard_change') AND tgenabled = 'O'
            """)
        ).all()
    assert {table: re.findall(r"'\{(.*?)\}'", definition) for table, definition in triggers} == {
        table: [",".join(metadata.tables[table].primary_key.columns.keys()), ",".join(safeguard.ignored)]
        for table, safeguard in SAFEGUARDS.items()
    }


def test_every_table_has_a_corruption_test_or_is_documented_as_unaudited() -> None:
    """
    A new table must be added to `SAFEGUARDS` or `_MONEY_ROWS`, or be listed in
    the docstring of `accounting/audit/__init__.py`.
    """
    docstring = (Path(__file__).parents[4] / "accounting/audit/__init__.py").read_text()
    # Each item is "- `table`, `table`: what covers them"; a name in the explanation does not count.
    items = docstring.partition("These tables are covered only in part")[2].split("\n- ")[1:]
    listed = [name for item in items for name in re.findall(r"`(\w+)`", item.partition(": ")[0])]
    assert sorted(listed) == sorted(metadata.tables.keys() - SAFEGUARDS.keys() - _MONEY_ROWS.keys())
