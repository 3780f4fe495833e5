"""Corruptions of the records beside the ledger: actions, bank entries, events, clawbacks."""

from tests.integration.accounting.audit.corruptions import A_HELD, Corruption

_AN_ACTION = "(SELECT max(action_id) FROM operator_actions WHERE action = 'payout_adopted')"
_A_CLAWBACK = "00000000-0000-8000-8000-00000000beef"

OF_RECORDS: tuple[Corruption, ...] = (
    Corruption(
        "what a shop was told changed",
        "UPDATE events SET data = '{}' WHERE type = 'payout.settled'",
        ("chained_records_are_unchanged",),
        "SELECT 'payout.settled ' || event_id FROM events WHERE type = 'payout.settled' LIMIT 1",
    ),
    Corruption(
        "an event deleted, and its row of the outbox",
        "DELETE FROM outbox WHERE type = 'payout.returned';DELETE FROM events WHERE type = 'payout.returned'",
        ("every_fact_has_its_event", "chained_records_are_unchanged"),
        "SELECT 'payout.returned ' || event_id FROM events WHERE type = 'payout.returned' LIMIT 1",
    ),
    Corruption(
        "who did something changed",
        f"UPDATE operator_actions SET operator = 'bob' WHERE action_id = {_AN_ACTION}",
        ("chained_records_are_unchanged",),
        f"SELECT 'action ' || {_AN_ACTION}",
    ),
    Corruption(
        "an action put into the past",
        """
            INSERT INTO operator_actions (acted_at, operator, action, subject, reason, details, xact)
            VALUES ('2000-01-01', 'ada', 'shop_terms_changed', 'nobody', '', '{}', '3')
        """,
        ("past_records_are_chained", "postings_are_chained_in_time"),
        "SELECT 'action '",
    ),
    Corruption(
        "an action hidden behind a huge transaction id",
        """
            INSERT INTO operator_actions (acted_at, operator, action, subject, reason, details, xact)
            VALUES ('2000-01-01', 'ada', 'shop_terms_changed', 'nobody', '', '{}', '9223372036854775807')
        """,
        ("past_records_are_chained", "postings_are_chained_in_time"),
        "SELECT 'action '",
    ),
    Corruption(
        "the day of a bank's debit changed",
        "UPDATE bank_debits SET booked_at = booked_at - interval '1 day'",
        ("chained_records_are_unchanged", "rows_say_what_was_signed"),
        "SELECT 'debit ' || bank_id || '/' || statement_line FROM bank_debits WHERE part_of IS NULL LIMIT 1",
    ),
    Corruption(
        "a day that was not explained called in order",
        "UPDATE day_records SET verdict = 'ok' WHERE kind = 'reconciliation'",
        ("chained_records_are_unchanged",),
        "SELECT 'reconciliation sim/KEPT of 2026-11-23 number 1'",
    ),
    Corruption(
        "the links of actions, lines and events deleted",
        "DELETE FROM chain_links WHERE subject = 'records'",
        ("past_records_are_chained",),
        "SELECT ' was put in'",
    ),
    Corruption(
        "an order, its split, its hold and their postings changed together",
        f"""
            CREATE TEMP TABLE raised ON COMMIT DROP AS
                SELECT payment_id, hold_id, seller_id FROM holds WHERE hold_id = {A_HELD};
            UPDATE payments SET amount_minor = amount_minor + 1,
                splits = CAST(replace(CAST(splits AS text), '700', '701') AS json)
            WHERE payment_id IN (SELECT payment_id FROM raised);
            UPDATE holds SET amount_minor = amount_minor + 1 WHERE hold_id IN (SELECT hold_id FROM raised);
            UPDATE postings SET amount_minor = amount_minor + 1
            WHERE kind = 'held' AND cause_id IN (SELECT hold_id FROM raised)
               OR kind = 'payment_received' AND cause_id IN (SELECT payment_id FROM raised)
        """,
        (
            "chained_postings_are_unchanged",
            "rows_say_what_was_signed",
            "credits_add_up",
            "sealed_subtotals_equal_postings",
        ),
        f"SELECT 'posting ' || posting_id FROM postings WHERE kind = 'held' AND cause_id = {A_HELD}",
    ),
    Corruption(
        "the place up to which the bank's returns were read moved on",
        "UPDATE bank_cursors SET position = position + 1",
        ("encrypted_opens",),
        "SELECT 'bank feed ' || feed || ' at ' || position + 1 FROM bank_cursors",
    ),
    Corruption(
        "a seller's account for payouts exchanged for another's",
        """
            UPDATE destinations SET details_encrypted = (SELECT details_encrypted FROM destinations
                                                         ORDER BY shop_id DESC, seller_id DESC LIMIT 1)
            WHERE (shop_id, seller_id, destination_id) = (
                SELECT shop_id, seller_id, destination_id FROM destinations
                ORDER BY shop_id, seller_id, destination_id LIMIT 1)
        """,
        ("encrypted_opens",),
        """
            SELECT concat_ws('/', shop_id, seller_id, destination_id) FROM destinations
            ORDER BY shop_id, seller_id, destination_id LIMIT 1
        """,
    ),
    Corruption(
        "a seller's password exchanged for another's",
        """
            UPDATE sellers SET password_hash = password_hash || 'x'
            WHERE (shop_id, seller_id) = (SELECT shop_id, seller_id FROM sellers ORDER BY 1, 2 LIMIT 1)
        """,
        ("encrypted_opens",),
        "SELECT 'the password hash of ' || shop_id || '/' || seller_id FROM sellers"
        " ORDER BY shop_id, seller_id LIMIT 1",
    ),
    Corruption(
        "a claim invented without an action",
        f"""
            INSERT INTO claims (claim_id, shop_id, seller_id, currency, amount_minor, taken_minor, cause,
                                reason, operator, made_at)
            SELECT '{_A_CLAWBACK}', shop_id, seller_id, currency, 100, 0, 'operator', 'x', 'ada',
                   clock_timestamp()
            FROM holds LIMIT 1
        """,
        ("changes_are_on_record", "claims_add_up"),
        f"SELECT 'claim {_A_CLAWBACK}'",
    ),
)
