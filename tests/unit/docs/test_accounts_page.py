"""docs/reference/accounts.md describes every account and posting kind, from its docstring."""

import re

import pytest

from ledger.accounts import ASSET_KINDS, SELLER_KINDS, AccountKind
from ledger.postings import ACCOUNTS_OF
from tools.accounts_page import PAGE, with_accounts
from tools.enum_docstrings import describe_members


def test_page_is_up_to_date():
    page = PAGE.read_text()
    assert with_accounts(page) == page, "run `make contract`"


def test_page_lists_every_account_with_its_owner_and_side():
    listed = re.findall(r"(?m)^\| `(\w+)` \| (\w+) \| (\w+) \|", PAGE.read_text())
    assert listed == [
        (kind, "seller" if kind in SELLER_KINDS else "shop", "debit" if kind in ASSET_KINDS else "credit")
        for kind in AccountKind
    ]


def test_page_lists_every_posting_kind_once_with_its_two_accounts():
    listed = re.findall(r"(?m)^\| `(\w+)` \| `(\w+)` \| `(\w+)` \|", PAGE.read_text())
    assert sorted(listed) == sorted((kind, debit, credit) for kind, (debit, credit) in ACCOUNTS_OF.items())


@pytest.mark.parametrize("rest", ["", '    C = "c"\n    """The third."""\n'], ids=["last", "in the middle"])
def test_member_without_a_docstring_is_refused(rest):
    source = 'class Kind(StrEnum):\n    A = "a"\n    """The first."""\n    B = "b"\n' + rest
    with pytest.raises(ValueError, match=r"Kind\.B has no description"):
        describe_members(source)
