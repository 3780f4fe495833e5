"""Corruptions that also forge the evidence the audit cross-checks, as far as that is possible."""

from tests.integration.accounting.audit.corruptions import A_HELD, Corruption

# Each also forges its event and its message, as far as is possible without the senders' keys.
_A_PAID = """(
    SELECT payout_id FROM transfers JOIN password_attempts USING (payout_id) WHERE transfers.state = 'settled'
    ORDER BY payout_id LIMIT 1)"""
_AN_EVENT = "INSERT INTO inbox (source, event_id, type, content_hash, proof_id)"
_A_PROOF = "(SELECT proof_id FROM inbox WHERE type = 'bank.credited' ORDER BY proof_id LIMIT 1)"
_A_CREDIT = """
    INSERT INTO bank_credits (credit_id, bank_id, statement_line, content_hash, bank_reference, amount_minor,
                              currency, booked_at, received_at)
    SELECT '00000000-0000-8000-8000-00000000beef', {bank}, 'invented', '\\xbeef', 'x', 100, 'CNY', booked_at,
           received_at
    FROM bank_credits LIMIT 1
"""
OF_WITNESSES: tuple[Corruption, ...] = (
    Corruption(
        "an order's amount changed with its split and its hold",
        f"""
            UPDATE payments SET amount_minor = amount_minor + 1 WHERE payment_id =
                (SELECT payment_id FROM holds WHERE hold_id = {A_HELD})
        """,
        ("rows_say_what_was_signed", "orders_add_up", "credits_add_up"),
        f"SELECT 'order ' || shop_id || '/' || order_id FROM holds WHERE hold_id = {A_HELD}",
    ),
    Corruption(
        "a hold, its order, its postings and its event deleted",
        f"""
            CREATE TEMP TABLE gone ON COMMIT DROP AS SELECT p.* FROM payments AS p JOIN holds AS h
                USING (payment_id) WHERE h.hold_id = {A_HELD};
            DELETE FROM postings WHERE cause_id IN (SELECT payment_id FROM gone)
                OR cause_id IN (SELECT hold_id FROM holds WHERE payment_id IN (SELECT payment_id FROM gone));
            DELETE FROM holds WHERE payment_id IN (SELECT payment_id FROM gone);
            DELETE FROM payments WHERE payment_id IN (SELECT payment_id FROM gone);
            DELETE FROM inbox WHERE event_id IN (SELECT event_id FROM gone)
        """,
        (
            "inbox_was_signed",
            "chained_postings_are_unchanged",
            "sealed_subtotals_equal_postings",
            "held_equals_open_holds",
            "credits_add_up",
            "refunds_add_up",
            "refunds_return_their_orders",
        ),
        f"SELECT p.event_id FROM payments AS p JOIN holds USING (payment_id) WHERE hold_id = {A_HELD}",
    ),
    Corruption(
        "a credit invented",
        _A_CREDIT.format(bank="'sim'"),
        ("lines_come_from_banks", "credits_add_up", "suspense_is_explained", "rows_say_what_was_signed"),
        "SELECT 'credit sim/invented'",
    ),
    Corruption(
        "a credit invented, of a bank that is not registered",
        _A_CREDIT.format(bank="'none'"),
        ("lines_come_from_banks", "credits_add_up", "suspense_is_explained", "rows_say_what_was_signed"),
        "SELECT 'credit none/invented'",
    ),
    Corruption(
        "a credit invented with its event",
        _A_CREDIT.format(bank="'sim'")
        + f"; {_AN_EVENT} VALUES ('/banks/sim', 'invented', 'bank.credited', '\\xbeef', NULL)",
        ("events_have_their_messages", "credits_add_up", "suspense_is_explained", "rows_say_what_was_signed"),
        "SELECT '/banks/sim invented'",
    ),
    Corruption(
        "a credit invented with an event that claims another's message",
        _A_CREDIT.format(bank="'sim'")
        + f"; {_AN_EVENT} VALUES ('/banks/sim', 'invented', 'bank.credited', '\\xbeef', {_A_PROOF})",
        ("events_have_their_messages", "credits_add_up", "suspense_is_explained", "rows_say_what_was_signed"),
        "SELECT '/banks/sim invented'",
    ),
    Corruption(
        "a credit's amount changed",
        "UPDATE bank_credits SET amount_minor = 1 WHERE statement_line = (SELECT min(statement_line)"
        " FROM bank_credits WHERE payment_id IS NOT NULL AND part_of IS NULL AND surplus_minor = 0"
        " AND taken_minor = 0)",
        ("rows_say_what_was_signed", "credits_add_up", "chained_records_are_unchanged"),
        "SELECT 'credit sim/' || min(statement_line) FROM bank_credits"
        " WHERE payment_id IS NOT NULL AND part_of IS NULL AND surplus_minor = 0 AND taken_minor = 0",
    ),
    Corruption(
        "a debit invented",
        """
            INSERT INTO bank_debits (debit_id, bank_id, statement_line, content_hash, bank_reference,
                                     amount_minor, currency, reason, booked_at, received_at)
            SELECT gen_random_uuid(), 'sim', 'invented', '', 'x', 100, 'CNY', 'x', booked_at, received_at
            FROM bank_debits LIMIT 1
        """,
        ("lines_come_from_banks", "suspense_is_explained", "rows_say_what_was_signed"),
        "SELECT 'debit sim/invented'",
    ),
    Corruption(
        "a withdrawal invented",
        """
            INSERT INTO withdrawals (payout_id, shop_id, withdrawal_id, event_id, content_hash, seller_id,
                                     amount_minor, currency, destination_id, state, requested_at, decided_at,
                                     reserved_at)
            SELECT '00000000-0000-8000-8000-00000000beef', shop_id, 'invented', event_id, content_hash,
                   seller_id, amount_minor, currency, 'mine', state, requested_at, decided_at, reserved_at
            FROM withdrawals WHERE state = 'accepted' LIMIT 1
        """,
        (
            "rows_say_what_was_signed",
            "withdrawals_had_one_password",
            "one_instruction_per_withdrawal",
            "every_fact_has_its_event",
        ),
        "SELECT 'withdrawal ' || shop_id || '/invented' FROM withdrawals WHERE state = 'accepted' LIMIT 1",
    ),
    Corruption(
        "the destination of a settled withdrawal changed, with its password attempt",
        f"""
            UPDATE password_attempts SET destination_id = 'mine' WHERE payout_id = {_A_PAID};
            UPDATE withdrawals SET destination_id = 'mine' WHERE payout_id = {_A_PAID}
        """,
        ("rows_say_what_was_signed",),
        f"SELECT 'withdrawal ' || shop_id || '/' || reference FROM payouts WHERE payout_id = {_A_PAID}",
    ),
    Corruption(
        "a dispute ended without its event",
        """
            UPDATE disputes SET state = 'resolved', resolved_at = clock_timestamp(), resolution_hash = ''
            WHERE dispute_id = 'd-open';
            UPDATE holds SET state = 'held' WHERE state = 'frozen'
        """,
        ("lines_come_from_banks", "every_fact_has_its_event"),
        "SELECT 'resolution of dispute '",
    ),
    Corruption(
        "a limit and a cooling-off erased",
        "UPDATE withdrawals SET over_limit = NULL, pending_reason = NULL, pending_until = NULL"
        " WHERE state = 'accepted' AND over_limit IS NOT NULL",
        ("what_waited_is_as_told",),
        "SELECT 'withdrawal ' || shop_id || '/' || withdrawal_id FROM withdrawals"
        " WHERE state = 'accepted' AND over_limit IS NOT NULL",
    ),
    Corruption(
        "a sender's key put in without an action",
        """
            INSERT INTO sender_keys (key_id, sender_kind, sender_id, scheme, public_key, scopes)
            SELECT '00000000-0000-8000-8000-00000000beef', 'bank', 'sim', 'v1a', public_key, '{}'
            FROM sender_keys LIMIT 1
        """,
        ("safeguards_match_their_log",),
        "SELECT 'sender_keys/00000000-0000-8000-8000-00000000beef'",
    ),
    Corruption(
        "a sender's key exchanged",
        "UPDATE sender_keys SET public_key = sha256(public_key) WHERE sender_kind = 'bank'",
        ("inbox_was_signed", "safeguards_match_their_log"),
        "SELECT 'message '",
    ),
    Corruption(
        "a shop's funding announced without an action",
        "UPDATE shops SET funding = 'announced' WHERE shop_id = 'new'",
        ("safeguards_match_their_log",),
        "SELECT 'shops/new: funding changed'",
    ),
    Corruption(
        "a limit lifted without an action",
        "UPDATE withdrawal_limits SET per_withdrawal_minor = 9, changed_at = clock_timestamp()",
        ("safeguards_match_their_log",),
        "SELECT 'withdrawal_limits/' || shop_id FROM withdrawal_limits LIMIT 1",
    ),
    Corruption(
        "what operators did emptied",
        "DELETE FROM operator_actions",
        (
            "changes_are_on_record",
            "adoptions_are_on_record",
            "chained_records_are_unchanged",
            "shortages_add_up",
            "credits_add_up",
            "splits_add_up",
            "repayments_add_up",
            "seller_credits_were_requested",
            "standing_rules_were_agreed",
            "carry_overs_add_up",
        ),
        "SELECT 'shops/new: inserted'",
    ),
    Corruption(
        "a signed message deleted",
        f"DELETE FROM signed_messages WHERE proof_id = {_A_PROOF}",
        ("events_have_their_messages",),
        f"SELECT '/banks/sim ' || event_id FROM inbox WHERE proof_id = {_A_PROOF}",
    ),
    Corruption(
        "a signed message changed",
        f"UPDATE signed_messages SET messages = set_byte(messages, octet_length(messages) - 3, 32)"
        f" WHERE proof_id = {_A_PROOF}",
        ("inbox_was_signed",),
        f"SELECT 'message ' || event_id FROM inbox WHERE proof_id = {_A_PROOF}",
    ),
    Corruption(
        "an event's content in the inbox changed with its order",
        f"""
            UPDATE inbox SET content_hash = '' WHERE event_id = (SELECT event_id FROM payments JOIN holds
                USING (payment_id) WHERE hold_id = {A_HELD});
            UPDATE payments SET content_hash = '' WHERE payment_id =
                (SELECT payment_id FROM holds WHERE hold_id = {A_HELD})
        """,
        ("rows_say_what_was_signed", "inbox_was_signed"),
        f"SELECT 'order ' || shop_id || '/' || order_id FROM holds WHERE hold_id = {A_HELD}",
    ),
)
