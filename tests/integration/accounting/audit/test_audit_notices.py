"""Each audit invariant holds in a rich history, and fails when its data is corrupted."""

import pytest
from sqlalchemy import Engine, text

from accounting.audit.run import CHECKS, SEALED, run_audit
from tests.integration.command_support.rich_history import history

__all__ = ["history"]

# For each check, statements that break what it promises and nothing that the database itself refuses.
_LET_ME = "ALTER TABLE postings DISABLE TRIGGER postings_insert_only;"
_SABOTAGE = {
    "actions_are_of_operators": "UPDATE operator_actions SET database_login = 'eve' WHERE subject = 'new'",
    "changes_are_on_record": "UPDATE shops SET funding = 'announced' WHERE shop_id = 'new'",
    "safeguards_match_their_log": "ALTER TABLE bounds DISABLE TRIGGER USER; DELETE FROM bounds",
    "safeguard_log_is_chained": "DELETE FROM safeguard_changes WHERE table_name = 'bounds'",
    "postings_have_their_rows": "UPDATE claims SET currency = 'XTS'",
    "events_have_their_rows": "UPDATE withdrawals SET pending_until = pending_until - interval '1 hour'",
    "refunds_return_their_orders": "UPDATE refunds SET end_to_end_id = end_to_end_id || 'x'",
    "two_logins_agreed": "UPDATE operators SET roles = '{support}' WHERE name = 'ben'",
    "postings_are_sound": _LET_ME
    + "ALTER TABLE postings DROP CONSTRAINT postings_seller_check;"
    + "UPDATE postings SET credit = 'fees' WHERE kind = 'held'",
    "posted_rows_are_guarded": _LET_ME,
    "chain_links_follow_each_other": """
        ALTER TABLE chain_links DISABLE TRIGGER chain_links_insert_only;
        UPDATE chain_links SET total_postings = total_postings + 1
    """,
    "chained_postings_are_unchanged": _LET_ME + "UPDATE postings SET booked_at = booked_at - interval '1 us'",
    "past_postings_are_chained": """
        INSERT INTO postings (posting_id, kind, cause_id, shop_id, seller_id, currency, debit, credit,
                              amount_minor, booked_at, xact)
        SELECT gen_random_uuid(), kind, cause_id, shop_id, seller_id, currency, debit, credit,
               amount_minor, booked_at, '3' FROM postings LIMIT 1
    """,
    "chained_records_are_unchanged": "UPDATE events SET data = '{}' WHERE type = 'hold.released'",
    "past_records_are_chained": """
        INSERT INTO operator_actions (operator, action, subject, reason, details, xact)
        VALUES ('eve', 'shop_terms_changed', 'nobody', '', '{}', '3')
    """,
    "sealed_subtotals_equal_postings": "UPDATE subtotals SET total_minor = total_minor + 1",
    "cash_subtotals_equal_postings": "UPDATE cash_subtotals SET total_minor = total_minor + 1",
    "closed_statements_have_lines": "UPDATE bank_statements SET entries = 9, closed_at = clock_timestamp()",
    "closed_days_are_on_record": """
        DELETE FROM day_records; UPDATE bank_statements SET closed_at = clock_timestamp() - interval '1 day'
    """,
    "cash_lies_on_accounts": "UPDATE bank_accounts SET currency = 'XTS'",
    "credits_give_what_they_brought": "UPDATE bank_credits SET taken_minor = 1 WHERE payment_id IS NOT NULL",
    "parts_add_up": "DELETE FROM taken_parts",
    "available_balances_equal_postings": "UPDATE available_balances SET available_minor = 1",
    "receivables_equal_postings": "UPDATE receivables SET owed_minor = owed_minor + 1",
    "no_balance_is_negative": _LET_ME + "DELETE FROM postings WHERE kind = 'payment_received'",
    "orders_add_up": "UPDATE payments SET amount_minor = amount_minor + 1",
    "holds_add_up": "UPDATE holds SET amount_minor = amount_minor + 1 WHERE state = 'held'",
    "held_equals_open_holds": "UPDATE holds SET amount_minor = amount_minor + 1 WHERE state = 'held'",
    "refunds_add_up": "DELETE FROM refund_parts",
    "named_fees_add_up": "UPDATE holds SET named_fee_minor = named_fee_minor + 1",
    "named_fees_were_signed": "UPDATE refund_parts SET named_fee_minor = named_fee_minor + 1",
    "notices_were_signed": "UPDATE card_notices SET amount_minor = amount_minor + 1",
    "cases_follow_their_notices": "UPDATE losses SET card_case = NULL",
    "freezes_follow_their_cases": "UPDATE card_notices SET outcome = 'open'",
    "claims_add_up": "UPDATE claims SET amount_minor = amount_minor + 1",
    "seller_credits_add_up": "UPDATE seller_credits SET amount_minor = amount_minor + 1",
    "seller_credits_were_requested": "UPDATE seller_credits SET event_id = NULL, counted_on = NULL",
    "carry_overs_add_up": "UPDATE seller_credits SET seller_id = 'mine' WHERE seller_id = 'old-1'",
    "standing_rules_were_agreed": "UPDATE credit_returns SET rule_shop_id = 'nobody'",
    "credits_add_up": "UPDATE bank_credits SET amount_minor = amount_minor + 1 WHERE payment_id IS NOT NULL",
    "credits_go_back_once": "UPDATE credit_returns SET state = 'failed' WHERE state = 'settled'",
    "splits_add_up": "UPDATE bank_credits SET amount_minor = amount_minor + 1 WHERE part_of IS NOT NULL",
    "repayments_add_up": "DELETE FROM operator_actions WHERE action = 'debt_repaid'",
    "differences_are_made_good": "UPDATE transfers SET made_good_minor = 0",
    "settlements_add_up": "UPDATE settlement_lines SET gross_minor = gross_minor + 1",
    "clearing_is_explained": "UPDATE settlement_lines SET state = 'applied'",
    "card_payments_add_up": "UPDATE payments SET funded_at = now() WHERE provider IS NOT NULL",
    "card_losses_count_once": "UPDATE payments SET card_rest_minor = 1 WHERE provider IS NOT NULL",
    "shortages_add_up": "UPDATE payments SET short_minor = short_minor + 1 WHERE short_minor > 0",
    "suspense_is_explained": """
        UPDATE bank_credits SET amount_minor = amount_minor + 1
        WHERE payment_id IS NULL AND taken_back_at IS NULL
    """,
    "funded_payments_have_their_credit": "UPDATE bank_credits SET payment_id = NULL, matched_at = NULL",
    "protection_period_is_exact": "UPDATE deployment SET protection_day_seconds = 86399",
    "no_hold_released_early": """
        ALTER TABLE holds DROP CONSTRAINT holds_never_early_check;
        UPDATE holds SET held_at = held_at + interval '1 day', release_at = release_at + interval '1 day'
        WHERE state = 'released'
    """,
    "no_hold_released_while_frozen": """
        UPDATE disputes SET opened_at = opened_at - interval '1 day' WHERE state = 'open';
        INSERT INTO dispute_holds (dispute_key, hold_id)
        SELECT dispute_key, hold_id FROM disputes, holds
        WHERE disputes.state = 'open' AND holds.state = 'released'
    """,
    "frozen_holds_have_their_dispute": "UPDATE holds SET state = 'held' WHERE state = 'frozen'",
    "no_release_without_credit": "UPDATE shops SET funding = 'confirmed'",
    "no_release_after_charge_back": """
        UPDATE holds SET released_at = released_at + interval '1 hour' WHERE state = 'released'
    """,
    "releases_on_word_are_counted": """
        ALTER TABLE holds DROP CONSTRAINT holds_never_early_check;
        UPDATE holds SET is_unbacked = NULL, released_at = released_at - interval '1 day' WHERE is_unbacked
    """,
    "one_effect_per_business_key": """
        ALTER TABLE payments DROP CONSTRAINT payments_shop_id_order_id_key;
        UPDATE payments SET order_id = 'o-same'
    """,
    "one_posting_per_effect": _LET_ME + "UPDATE postings SET posting_id = gen_random_uuid()",
    "effects_come_from_events": "UPDATE inbox SET content_hash = 'other' WHERE type = 'order.paid'",
    "withdrawals_had_one_password": "DELETE FROM password_attempts WHERE state = 'accepted'",
    "schedules_had_a_password": "UPDATE payout_schedules SET day = 1 WHERE day = 31",
    "runs_had_a_schedule": "UPDATE payout_schedules SET destination_id = 'mine'",
    "cancelled_money_is_back": """
        UPDATE withdrawals SET state = 'rejected', reason = 'over_limit' WHERE state = 'pending'
    """,
    "reviews_had_two_names": "DELETE FROM withdrawal_reviews",
    "nothing_left_before_its_cooling_off": """
        UPDATE withdrawals SET pending_until = clock_timestamp() + interval '1 day' WHERE state = 'accepted'
    """,
    "cooled_off_withdrawals_go_on": """
        UPDATE withdrawals SET pending_until = clock_timestamp() - interval '1 hour' WHERE state = 'pending'
    """,
    "nothing_left_to_frozen_sellers": "UPDATE seller_freezes SET ended_at = NULL, frozen_at = '2000-01-01'",
    "nothing_left_to_unverified_sellers": "UPDATE seller_verdicts SET valid_until = recorded_at",
    "other_holders_were_reviewed": "UPDATE withdrawals SET over_limit = NULL",
    "verdicts_were_signed": "UPDATE seller_verdicts SET valid_until = '2999-01-01'",
    "closed_shops_payouts_had_two_names": "UPDATE seller_payouts SET amount_minor = amount_minor + 1",
    "removed_destinations_are_unused": "UPDATE destinations SET removed_at = clock_timestamp()",
    "erasures_are_on_record": "UPDATE destinations SET details_encrypted = ''",
    "passwords_changed_rightly": "DELETE FROM password_resets",
    "adoptions_are_on_record": "DELETE FROM operator_actions WHERE action = 'payout_adopted'",
    "debts_are_repaid_by_what_came_back": "UPDATE transfers SET state = 'settled' WHERE state = 'returned'",
    "shop_payouts_had_two_names": "UPDATE shop_payouts SET amount_minor = amount_minor + 1",
    "one_instruction_per_withdrawal": "DELETE FROM transfers",
    "payouts_follow_the_bank": "UPDATE transfers SET state = 'failed' WHERE state = 'settled'",
    "every_fact_has_its_event": "DELETE FROM events WHERE type = 'hold.released'",
    "outbox_rows_are_whole": "DELETE FROM events WHERE type = 'hold.released'",
    "outbox_is_published": "UPDATE outbox SET next_attempt_at = clock_timestamp() - interval '1 hour'",
    "received_payments_are_held": """
        DELETE FROM holds; UPDATE payments SET received_at = received_at - interval '1 hour'
    """,
    "due_holds_are_released": """
        UPDATE payments SET funded_at = funded_at - interval '9 days';
        UPDATE disputes SET opened_at = opened_at - interval '9 days',
                            resolved_at = resolved_at - interval '9 days';
        UPDATE holds SET held_at = held_at - interval '9 days', release_at = release_at - interval '9 days',
                         rearmed_at = NULL
        WHERE state = 'held'
    """,
    "passwords_are_decided": """
        UPDATE password_attempts SET requested_at = requested_at - interval '1 hour' WHERE state = 'waiting'
    """,
    "transfers_are_asked_for": """
        UPDATE transfers SET touched_at = touched_at - interval '1 day' WHERE state = 'submitted'
    """,
    "charge_backs_are_claimed": _LET_ME
    + """
        ALTER TABLE holds DROP CONSTRAINT holds_never_early_check;
        DELETE FROM claims;
        UPDATE postings SET booked_at = booked_at - interval '1 day';
        UPDATE payments SET charged_back_at = charged_back_at - interval '1 day';
        UPDATE bank_debits SET received_at = received_at - interval '1 day';
        UPDATE holds SET released_at = released_at - interval '2 days' WHERE state = 'released'
    """,
    "every_event_has_its_answer": """
        DELETE FROM events; UPDATE inbox SET received_at = received_at - interval '1 hour'
    """,
    "postings_are_of_this_server": _LET_ME + "UPDATE postings SET xact = '9223372036854775807'",
    "postings_are_chained_in_time": _LET_ME
    + "ALTER TABLE chain_links DISABLE TRIGGER chain_links_insert_only;"
    + "DELETE FROM chain_links; UPDATE chain_progress SET chained_below = '0';"
    + "UPDATE postings SET booked_at = booked_at - interval '2 hours'",
    "holds_are_as_posted": """
        UPDATE holds SET held_at = held_at - interval '1 s', release_at = release_at - interval '1 s'
    """,
    "holds_are_splits": "UPDATE holds SET seller_id = seller_id || 'x' WHERE state = 'held'",
    "credits_confirm_their_shops_orders": """
        INSERT INTO collection_accounts (bank_id, account_key, account, is_iban, shop_id, since)
        SELECT DISTINCT bank_id, 'OTHERS', 'others', false, 'other', CAST('epoch' AS timestamptz)
        FROM bank_credits;
        UPDATE bank_credits SET collection_account = 'others'
    """,
    "fees_are_of_the_terms": "UPDATE holds SET fee_bps = fee_bps + 1",
    "events_were_published": "DELETE FROM outbox WHERE type = 'hold.released'",
    "lines_come_from_banks": "DELETE FROM inbox WHERE type = 'bank.credited'",
    "events_have_their_messages": "DELETE FROM signed_messages",
    "nothing_sealed_is_kept": """
        UPDATE signed_messages SET received_at = received_at - interval '8 days'
    """,
    "links_match_their_events": "UPDATE seller_links SET seller_id = 'mine'",
    "rows_say_what_was_signed": "UPDATE withdrawals SET destination_id = 'mine'",
    "what_waited_is_as_told": "UPDATE withdrawals SET over_limit = NULL",
    "nothing_is_forgotten": "UPDATE forgotten SET state = 'open', ended_at = NULL, ended_by = NULL",
}
# One row is both sides of a posting, so that no single row can break this.
_UNBREAKABLE = {"ledger_sums_to_zero"}


def test_every_invariant_holds_in_a_rich_history(history: Engine) -> None:
    with history.connect() as connection:
        findings = run_audit(connection)
    assert {finding.check.name: finding.examples for finding in findings if not finding.ok} == {}


def test_history_has_data_for_every_invariant(history: Engine) -> None:
    """An invariant that checks no rows always holds, so the history must give each one some rows."""
    with history.connect() as connection:
        assert [finding.check.name for finding in run_audit(connection) if finding.checked == 0] == []


def test_every_check_has_a_test_that_breaks_it() -> None:
    assert {check.name for check in CHECKS} - _UNBREAKABLE == set(_SABOTAGE)


@pytest.mark.parametrize("name", sorted(_SABOTAGE))
def test_each_audit_check_fails_when_its_data_is_corrupted(
    history: Engine, name: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    # A check of balances depends on the result of `SEALED`; no other check depends on any.
    monkeypatch.setattr(
        "accounting.audit.run.CHECKS", [check for check in CHECKS if check.name in {name, SEALED}]
    )
    with history.connect() as connection:
        for statement in _SABOTAGE[name].split(";"):
            if statement.strip():
                connection.execute(text(statement))
        findings = {finding.check.name: finding for finding in run_audit(connection)}
        connection.rollback()
    assert not findings[name].ok
    assert 1 <= len(findings[name].examples) <= 5
    assert findings[name].violations >= len(findings[name].examples)
