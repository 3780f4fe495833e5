"""Corruptions of the core tables, made with full database rights and triggers disabled."""

from dataclasses import dataclass

from sqlalchemy import Connection, text

from accounting.audit.run import CHECKS

# Rows that are alike in every run: one of two splits that is held, and a seller's only hold, released.
A_HELD = (
    "(SELECT hold_id FROM holds WHERE state = 'held' AND (seller_id, amount_minor) = ('s-2', 700) LIMIT 1)"
)
_A_RELEASED = "(SELECT hold_id FROM holds WHERE state = 'released' AND seller_id = 's-9')"
_A_POSTING = f"(SELECT posting_id FROM postings WHERE kind = 'fee_taken' AND cause_id = {_A_RELEASED})"


@dataclass(frozen=True)
class Corruption:
    """`found_by` are the checks that fail; `named` is SQL for the id that the first one must report."""

    name: str
    statements: str
    found_by: tuple[str, ...]
    named: str


_A_CREDIT = """(
    SELECT CAST(min(CAST(credit_id AS text)) AS uuid) FROM bank_credits
    WHERE payment_id IS NOT NULL AND taken_minor = 0 AND assigned_payment_id IS NULL AND surplus_minor = 0
)"""
_ANNOUNCED_HOLD = """(
    SELECT CAST(min(CAST(hold_id AS text)) AS uuid) FROM holds JOIN payments USING (payment_id)
    WHERE is_unbacked AND charged_back_at IS NULL
)"""
OF_THE_BOOKS: tuple[Corruption, ...] = (
    Corruption(
        "a hold's times moved together",
        f"""
            UPDATE holds
            SET held_at = held_at - interval '1 hour', release_at = release_at - interval '1 hour'
            WHERE hold_id = {A_HELD}
        """,
        ("holds_are_as_posted",),
        f"SELECT 'hold ' || {A_HELD}",
    ),
    Corruption(
        "a hold given to another seller than the split",
        f"UPDATE holds SET seller_id = 'thief' WHERE hold_id = {A_HELD}",
        ("holds_are_splits", "holds_are_as_posted", "held_equals_open_holds"),
        f"SELECT 'hold ' || {A_HELD}",
    ),
    Corruption(
        "a hold and its split given to another seller",
        f"""
            UPDATE payments SET splits = CAST(replace(CAST(splits AS text), h.seller_id, 'thief') AS json)
            FROM holds AS h WHERE h.payment_id = payments.payment_id AND h.hold_id = {A_HELD};
            UPDATE holds SET seller_id = 'thief' WHERE hold_id = {A_HELD}
        """,
        (
            "holds_are_splits",
            "holds_are_as_posted",
            "held_equals_open_holds",
            "holds_are_splits",
            "rows_say_what_was_signed",
        ),
        f"SELECT 'hold ' || {A_HELD}",
    ),
    Corruption(
        "a split of an order changed, its sum kept",
        f"""
            UPDATE payments SET splits = CAST(replace(CAST(splits AS text), h.seller_id, 'thief') AS json)
            FROM holds AS h WHERE h.payment_id = payments.payment_id AND h.hold_id = {A_HELD}
        """,
        ("holds_are_splits", "rows_say_what_was_signed"),
        f"SELECT 'hold ' || {A_HELD}",
    ),
    Corruption(
        "a hold moved to another order",
        f"""
            UPDATE holds SET order_id = 'another' WHERE hold_id = {A_HELD}
        """,
        ("holds_are_splits",),
        f"SELECT 'hold ' || {A_HELD}",
    ),
    Corruption(
        "the basis points of an open hold changed",
        f"UPDATE holds SET fee_bps = fee_bps + 100 WHERE hold_id = {A_HELD}",
        ("fees_are_of_the_terms",),
        f"SELECT 'hold ' || {A_HELD}",
    ),
    Corruption(
        "a shop's terms changed without an action",
        f"""
            UPDATE shops SET fee_bps = fee_bps + 100
            WHERE shop_id = (SELECT shop_id FROM holds WHERE hold_id = {A_HELD})
        """,
        ("fees_are_of_the_terms", "safeguards_match_their_log"),
        "SELECT 'hold '",
    ),
    Corruption(
        "a fee and its posting changed together",
        f"""
            UPDATE postings SET amount_minor = amount_minor + 1
            WHERE cause_id = {_A_RELEASED} AND kind = 'fee_taken';
            UPDATE holds SET fee_minor = fee_minor + 1 WHERE hold_id = {_A_RELEASED}
        """,
        (
            "fees_are_of_the_terms",
            "held_equals_open_holds",
            "holds_add_up",
            "chained_postings_are_unchanged",
            "no_balance_is_negative",
            "sealed_subtotals_equal_postings",
        ),
        f"SELECT 'hold ' || {_A_RELEASED}",
    ),
    Corruption(
        "a posting hidden behind a huge transaction id",
        f"UPDATE postings SET xact = '9223372036854775807' WHERE posting_id = {_A_POSTING}",
        ("postings_are_of_this_server", "sealed_subtotals_equal_postings"),
        f"SELECT 'posting ' || {_A_POSTING}",
    ),
    Corruption(
        "a posting invented with a huge transaction id",
        """
            INSERT INTO postings (posting_id, kind, cause_id, shop_id, seller_id, currency, debit, credit,
                                  amount_minor, booked_at, xact)
            SELECT '00000000-0000-8000-8000-00000000beef', kind, gen_random_uuid(), shop_id, seller_id,
                   currency, debit, credit, 1, booked_at, '9223372036854775807'
            FROM postings WHERE kind = 'fee_taken' LIMIT 1
        """,
        ("postings_are_of_this_server", "one_posting_per_effect", "held_equals_open_holds"),
        "SELECT 'posting 00000000-0000-8000-8000-00000000beef'",
    ),
    Corruption(
        "an event taken out of the outbox before it was published",
        "DELETE FROM outbox WHERE type = 'hold.released'",
        ("events_were_published",),
        "SELECT 'hold.released'",
    ),
    Corruption(
        "a hold deleted",
        f"DELETE FROM holds WHERE hold_id = {A_HELD}",
        ("holds_are_as_posted", "held_equals_open_holds", "orders_add_up"),
        f"""
            SELECT 'posting ' || posting_id FROM postings WHERE kind = 'held' AND cause_id = {A_HELD}
        """,
    ),
    Corruption(
        "a hold invented",
        f"""
            INSERT INTO holds (hold_id, payment_id, shop_id, order_id, seller_id, amount_minor, fee_bps,
                               currency, protection_days, day_seconds, held_at, release_at)
            SELECT '00000000-0000-8000-8000-00000000beef', payment_id, shop_id, order_id, 'thief', 1, fee_bps,
                   currency, protection_days, day_seconds, held_at, release_at
            FROM holds WHERE hold_id = {A_HELD}
        """,
        (
            "holds_are_splits",
            "holds_are_as_posted",
            "holds_add_up",
            "held_equals_open_holds",
            "orders_add_up",
        ),
        "SELECT 'hold 00000000-0000-8000-8000-00000000beef'",
    ),
    Corruption(
        "a surplus invented",
        f"UPDATE bank_credits SET surplus_minor = 1 WHERE credit_id = {_A_CREDIT}",
        ("credits_add_up", "suspense_is_explained", "standing_rules_were_agreed"),
        f"SELECT bank_id || '/' || statement_line FROM bank_credits WHERE credit_id = {_A_CREDIT}",
    ),
    Corruption(
        "a hold called one that needed its credit",
        f"UPDATE holds SET funding = 'confirmed' WHERE hold_id = {_ANNOUNCED_HOLD}",
        ("no_release_without_credit",),
        f"SELECT CAST({_ANNOUNCED_HOLD} AS text)",
    ),
    Corruption(
        "a subtotal changed",
        # One shop only: a finding names at most five examples.
        "UPDATE subtotals SET total_minor = total_minor + 1 WHERE kind = 'fee_taken'"
        " AND shop_id = (SELECT min(shop_id) FROM subtotals WHERE kind = 'fee_taken')",
        ("sealed_subtotals_equal_postings",),
        "SELECT min(shop_id) || '/' FROM subtotals WHERE kind = 'fee_taken'",
    ),
    Corruption(
        "cash said to lie on an account of nobody's",
        "UPDATE postings SET account = 'sim/NOBODYS' WHERE posting_id = (SELECT min(posting_id::text)::uuid"
        " FROM postings WHERE kind = 'payment_funded')",
        (
            "cash_lies_on_accounts",
            "cash_subtotals_equal_postings",
            "chained_postings_are_unchanged",
        ),
        "SELECT 'posting ' || min(posting_id::text) FROM postings WHERE kind = 'payment_funded'",
    ),
    Corruption(
        "a posting's amount changed",
        f"UPDATE postings SET amount_minor = amount_minor + 1 WHERE posting_id = {_A_POSTING}",
        (
            "chained_postings_are_unchanged",
            "holds_add_up",
            "sealed_subtotals_equal_postings",
            "no_balance_is_negative",
            "held_equals_open_holds",
        ),
        f"SELECT 'posting ' || {_A_POSTING}",
    ),
    Corruption(
        "a posting deleted",
        f"DELETE FROM postings WHERE posting_id = {_A_POSTING}",
        (
            "chained_postings_are_unchanged",
            "holds_add_up",
            "sealed_subtotals_equal_postings",
            "held_equals_open_holds",
        ),
        f"SELECT 'posting ' || {_A_POSTING}",
    ),
    Corruption(
        "a link of the chain deleted",
        "DELETE FROM chain_links WHERE link_id = 1",
        ("past_postings_are_chained", "postings_are_chained_in_time", "chain_links_follow_each_other"),
        "SELECT 'posting '",
    ),
    Corruption(
        "the whole chain deleted, its heads and its progress too",
        """
            DELETE FROM chain_links;
            DELETE FROM chain_heads;
            UPDATE chain_progress SET chained_below = '0', records_below = '0', safeguards_below = '0'
        """,
        ("postings_are_chained_in_time",),
        "SELECT 'posting '",
    ),
    Corruption(
        "a withdrawable balance raised",
        """
            UPDATE available_balances SET available_minor = available_minor + 1
            WHERE (shop_id, seller_id) = (SELECT shop_id, seller_id FROM available_balances
                                          ORDER BY shop_id, seller_id LIMIT 1)
        """,
        ("available_balances_equal_postings",),
        "SELECT shop_id || '/' || seller_id FROM available_balances ORDER BY shop_id, seller_id LIMIT 1",
    ),
    Corruption(
        "a debt forgiven",
        "UPDATE receivables SET owed_minor = 0",
        ("receivables_equal_postings",),
        "SELECT shop_id || '/' || seller_id FROM receivables WHERE owed_minor > 0 LIMIT 1",
    ),
    Corruption(
        "the guard of the postings taken away",
        "ALTER TABLE postings DISABLE TRIGGER postings_insert_only",
        ("posted_rows_are_guarded",),
        "SELECT 'postings'",
    ),
)


def violations(connection: Connection, *names: str) -> list[str]:
    """Return the examples of the first of these checks that fails; of all checks without names."""
    for check in CHECKS:
        if check.name in names or not names:
            statement = f"SELECT example FROM ({check.statement}) AS checked WHERE broken IS NOT FALSE"
            if found := list(connection.scalars(text(statement))):
                return found
    return []
