"""Postings are balanced by construction."""

import copy
from typing import Any
from uuid import UUID

import pytest
from msgspec.structs import replace

from ledger.accounts import SELLER_KINDS
from ledger.errors import InvalidPosting
from ledger.postings import ACCOUNTS_OF, MAX_AMOUNT_MINOR, Posting, PostingKind


def a_posting(kind: PostingKind = PostingKind.HELD, **changes: Any) -> Posting:
    needs_seller = SELLER_KINDS & set(ACCOUNTS_OF[kind])
    values: dict[str, Any] = {
        "cause_id": UUID(int=1),
        "shop_id": "acme",
        "seller_id": "s-1" if needs_seller else "",
        "currency": "CNY",
        "amount_minor": 1,
    }
    return Posting(kind, **(values | changes))


@pytest.mark.parametrize("kind", PostingKind)
def test_every_kind_of_posting_has_two_different_accounts(kind: PostingKind) -> None:
    debit, credit = ACCOUNTS_OF[kind]
    assert debit is not credit


@pytest.mark.parametrize("kind", PostingKind)
def test_posting_id_depends_only_on_kind_and_cause(kind: PostingKind) -> None:
    assert a_posting(kind).posting_id == a_posting(kind, amount_minor=2).posting_id
    assert a_posting(kind).posting_id != a_posting(kind, cause_id=UUID(int=2)).posting_id


@pytest.mark.parametrize("amount", [0, -1, MAX_AMOUNT_MINOR + 1, True, 1.0, "1", None])
def test_amount_must_be_an_integer_in_range(amount: object) -> None:
    with pytest.raises(InvalidPosting):
        a_posting(amount_minor=amount)


def test_modified_copy_of_a_posting_is_validated() -> None:
    posting = a_posting()
    assert replace(posting, amount_minor=2) == a_posting(amount_minor=2)
    assert copy.deepcopy(posting) == posting
    with pytest.raises(InvalidPosting):
        replace(posting, amount_minor=-1)
    with pytest.raises(InvalidPosting):
        replace(posting, amount_minor=True)


@pytest.mark.parametrize("amount", [1, MAX_AMOUNT_MINOR])
def test_smallest_and_largest_amounts_are_accepted(amount: int) -> None:
    assert a_posting(amount_minor=amount).amount_minor == amount


@pytest.mark.parametrize("kind", PostingKind)
def test_seller_id_is_required_exactly_for_postings_on_seller_accounts(kind: PostingKind) -> None:
    if SELLER_KINDS & set(ACCOUNTS_OF[kind]):
        with pytest.raises(InvalidPosting, match="needs a seller"):
            a_posting(kind, seller_id="")
    else:
        with pytest.raises(InvalidPosting, match="has no seller"):
            a_posting(kind, seller_id="s-1")


def test_only_a_cash_posting_may_name_a_bank_account():
    assert a_posting(PostingKind.PAYMENT_FUNDED, account="mybank/1").account == "mybank/1"
    with pytest.raises(InvalidPosting, match="moves no cash"):
        a_posting(PostingKind.RELEASED, account="mybank/1")
