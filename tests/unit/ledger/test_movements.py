"""A seller's statement matches the postings."""

import pytest

from ledger.accounts import AccountKind
from ledger.movements import MovementKind, effect_of, find_movements
from ledger.postings import ACCOUNTS_OF, PostingKind

K = PostingKind
M = MovementKind
_OWN = {AccountKind.AVAILABLE, AccountKind.RECEIVABLE}


@pytest.mark.parametrize("kind", [kind for kind, pair in ACCOUNTS_OF.items() if _OWN & {*pair}])
def test_every_posting_affecting_a_seller_is_reported_with_its_effect(kind: PostingKind) -> None:
    assert sum(effect for _, effect in find_movements([(kind, 100)])) == effect_of(kind, 100)


@pytest.mark.parametrize(
    ("postings", "emitted"),
    [
        ([(K.RELEASED, 95), (K.CLAIM_PAID, 20)], [(M.RELEASED, 75), (M.DEBT_PAID, 20)]),
        ([(K.CLAIM_PAID, 95), (K.RELEASED, 95)], [(M.DEBT_PAID, 95)]),
        ([(K.CLAIM_OWED, 30), (K.CLAIM_TAKEN, 70)], [(M.CLAIMED, -100)]),
        ([(K.CLAIM_RETURNED, 70), (K.CLAIM_WAIVED, 30)], [(M.CLAIM_REVERSED, 100)]),
        ([(K.DEBT_REPAID, 5), (K.PAYOUT_RETURNED, 50)], [(M.WITHDRAWAL_RETURNED, 45), (M.DEBT_PAID, 5)]),
        ([(K.PAYOUT_RESERVED, 50)], [(M.WITHDRAWN, -50)]),
    ],
)
def test_postings_of_one_cause_combine_into_statement_movements(
    postings: list[tuple[PostingKind, int]], emitted: list[tuple[MovementKind, int]]
) -> None:
    assert find_movements(postings) == emitted
    assert sum(effect for _, effect in emitted) == sum(effect_of(*posting) for posting in postings)


def test_imported_payout_is_reported_as_imported() -> None:
    assert find_movements([(K.PAYOUT_ADVANCED, 50), (K.PAYOUT_RESERVED, 50)], is_adopted=True) == [
        (M.ADOPTED, -50)
    ]
