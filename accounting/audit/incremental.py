"""
Incremental audit: the checks that need to read only the rows changed since the last audit's checkpoint.

Such a check ("bounded") verifies a row against related rows; its result holds until one of them changes.
Checks not listed here always run in full: they cover operator settings, or rare cases that have their own
index. A check that finds a violation in the copies is run again on the full tables.
"""

from collections.abc import Callable, Mapping, Sequence
from typing import Final

from sqlalchemy import Connection, text

from accounting.audit import changed_rows as recent
from accounting.audit.checkpoints import Checkpoint, compare_sums
from accounting.audit.invariants.check import Check

# New statements and outbox rows, against the real tables of what they list.
_LISTS: Final = frozenset({"closed_statements_have_lines", "outbox_rows_are_whole"})
# New events, against the real tables of the rows that they report.
_EMITTED: Final = frozenset({"events_have_their_rows"})
# Each changed order, payout or clawback, with all its related rows.
_TOUCHED: Final = frozenset(
    {
        "postings_are_sound", "one_posting_per_effect", "credits_add_up", "cash_lies_on_accounts",
        "orders_add_up", "holds_add_up", "parts_add_up", "refunds_add_up", "claims_add_up",
        "credits_give_what_they_brought", "funded_payments_have_their_credit",
        "credits_confirm_their_shops_orders", "holds_are_as_posted", "holds_are_splits",
        "fees_are_of_the_terms", "protection_period_is_exact", "no_hold_released_early",
        "no_hold_released_while_frozen", "frozen_holds_have_their_dispute", "no_release_without_credit",
        "no_release_after_charge_back", "releases_on_word_are_counted", "every_fact_has_its_event",
        "received_payments_are_held", "due_holds_are_released", "passwords_are_decided",
        "cooled_off_withdrawals_go_on", "transfers_are_asked_for", "charge_backs_are_claimed",
        "withdrawals_had_one_password", "cancelled_money_is_back", "reviews_had_two_names",
        "nothing_left_before_its_cooling_off", "nothing_left_to_frozen_sellers",
        "nothing_left_to_unverified_sellers", "other_holders_were_reviewed",
        "removed_destinations_are_unused", "erasures_are_on_record", "runs_had_a_schedule",
        "passwords_changed_rightly", "adoptions_are_on_record", "closed_shops_payouts_had_two_names",
        "debts_are_repaid_by_what_came_back", "shop_payouts_had_two_names",
        "one_instruction_per_withdrawal", "payouts_follow_the_bank",
        "postings_have_their_rows", "refunds_return_their_orders", "card_payments_add_up",
        "card_losses_count_once", "carry_overs_add_up", "named_fees_add_up", "named_fees_were_signed",
        "seller_credits_add_up", "seller_credits_were_requested", "standing_rules_were_agreed",
        "notices_were_signed", "cases_follow_their_notices", "freezes_follow_their_cases",
    }
)  # fmt: skip
# Balances, read from the subtotals if those still match the checkpoint.
BALANCES: Final = frozenset(
    {
        "ledger_sums_to_zero",
        "available_balances_equal_postings",
        "receivables_equal_postings",
        "no_balance_is_negative",
        "held_equals_open_holds",
        "suspense_is_explained",
        "clearing_is_explained",
    }
)
# The same copies, plus any row that shares a business key with one of them.
_KEYS: Final = frozenset({"one_effect_per_business_key"})
# Newly arrived rows, with their inbound events.
_RESOLVED: Final = frozenset({"lines_come_from_banks"})
_OPENED: Final = frozenset(
    {
        "effects_come_from_events",
        "events_have_their_messages",
        "rows_say_what_was_signed",
        "every_event_has_its_answer",
    }
)
_FOLLOW: Final = "chain_links_follow_each_other"
# Rows that are in the hash chain, or should be.
_CHAINED: Final = frozenset(
    {
        _FOLLOW,
        "chained_postings_are_unchanged",
        "past_postings_are_chained",
        "chained_records_are_unchanged",
        "past_records_are_chained",
        "postings_are_of_this_server",
        "postings_are_chained_in_time",
        "events_were_published",
    }
)
SEALED: Final = "sealed_subtotals_equal_postings"
_SUMS: Final = frozenset({SEALED, "cash_subtotals_equal_postings"})
BOUNDED: Final = _LISTS | _EMITTED | _TOUCHED | BALANCES | _KEYS | _RESOLVED | _OPENED | _CHAINED | _SUMS


def check_incrementally(
    connection: Connection, checks: Sequence[Check], mark: Checkpoint, on_check: Callable[[str], None]
) -> Mapping[str, int]:
    """
    Run the incremental checks on the changed rows; return the rows checked by each passing check, by name.

    A check that is missing from the result must run on the full tables.
    """
    counts = compare_sums(connection, mark)
    by_name = {check.name: check for check in checks}
    since = mark.since

    def run_checks(names: frozenset[str], but: str | None = None) -> None:
        for name in sorted(names & by_name.keys()):
            on_check(name)
            row = connection.execute(
                text(f"""
                    SELECT count(*) AS checked, count(*) FILTER (WHERE broken IS NOT FALSE) AS violations
                    FROM ({by_name[name].statement}) AS items
                    WHERE CAST(:but AS text) IS NULL OR example <> :but
                """),
                {"but": but if name == _FOLLOW else None},
            ).one()
            if row.violations == 0:
                counts[name] = int(row.checked)

    on_check("what is new")
    recent.read_copies(connection)
    recent.copy_lists(connection, since)
    run_checks(_LISTS)
    with recent.new_events(connection, since):
        run_checks(_EMITTED)
    recent.copy_touched(connection, since)
    run_checks(_TOUCHED)
    if SEALED in counts:
        run_checks(BALANCES)
    recent.copy_duplicates(connection)
    run_checks(_KEYS)
    recent.copy_arrived(connection, since)
    run_checks(_RESOLVED)
    recent.leave_opened_disputes(connection, since)
    run_checks(_OPENED)
    first = recent.copy_chain(connection, since)
    # The first copied link has no predecessor in the copy; the previous audit verified it.
    run_checks(_CHAINED, but=f"link {first}" if first > 1 else None)
    recent.read_all(connection)
    return counts
