"""Every kind of posting declares its purpose and causes, so that no report has to guess."""

from accounting.journal.causes import LOOKED_UP
from ledger.accounts import AccountKind
from ledger.movements import effect_of
from ledger.posting_causes import PURPOSE_OF, CauseKind, InTotals, find_kinds
from ledger.postings import ACCOUNTS_OF, PostingKind, moves_cash


def test_every_posting_kind_has_a_purpose_with_at_least_one_cause():
    missing = [kind for kind in PostingKind if kind not in PURPOSE_OF or not PURPOSE_OF[kind].causes]
    assert not missing, "declare each in PURPOSE_OF, in ledger/posting_causes.py"


def test_journal_can_look_up_every_kind_of_posting_cause():
    assert {*CauseKind} == LOOKED_UP, "add it to accounting/journal/causes.py"


def test_seller_totals_can_trace_each_hold_changing_posting_to_its_hold():
    followed = {CauseKind.HOLD, CauseKind.DEDUCTION, CauseKind.REFUND_PART, CauseKind.CARD_ADJUSTMENT}
    for kind in find_kinds(InTotals.HOLD_CHANGE):
        assert {*PURPOSE_OF[kind].causes} <= followed, f"seller_movements.sql cannot follow {kind}"


def test_seller_totals_include_every_balance_change_except_payouts_and_cash():
    for kind in find_kinds(InTotals.UNUSED):
        is_payment = moves_cash(kind) or AccountKind.IN_PAYOUT in ACCOUNTS_OF[kind]
        assert is_payment or not effect_of(kind, 1), kind


def test_find_kinds_filters_posting_kinds_by_seller_totals_category_and_by_cause():
    assert find_kinds(InTotals.CARRY_OVER) == [PostingKind.CARRIED_OVER]
    assert find_kinds(InTotals.HOLD_CHANGE, CauseKind.HOLD) == [PostingKind.RELEASED, PostingKind.FEE_TAKEN]
    assert find_kinds(InTotals.CARRY_OVER, CauseKind.HOLD) == []
