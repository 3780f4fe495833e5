"""`python -m tools.accounts_page`: generate docs/reference/accounts.md from the ledger's docstrings."""

import inspect
from pathlib import Path

from ledger.accounts import ASSET_KINDS, SELLER_KINDS, AccountKind
from ledger.postings import ACCOUNTS_OF, PostingKind
from tools.enum_docstrings import describe_members
from tools.generated_table import table, with_generated

PAGE = Path(__file__).parents[1] / "docs/reference/accounts.md"


def with_accounts(page: str) -> str:
    """Return the page with its tables of accounts and of posting kinds."""
    page = with_generated(page, "accounts", _tabulate_accounts())
    return with_generated(page, "postings", _tabulate_postings())


def _tabulate_accounts() -> str:
    descriptions = describe_members(inspect.getsource(AccountKind))
    rows = []
    for account in AccountKind:
        owner = "seller" if account in SELLER_KINDS else "shop"
        side = "debit" if account in ASSET_KINDS else "credit"
        rows.append((f"`{account}`", owner, side, descriptions[account.name]))
    return table(("account", "one for each", "normal side", "contents"), rows)


def _tabulate_postings() -> str:
    descriptions = describe_members(inspect.getsource(PostingKind))
    rows = []
    for kind in PostingKind:
        debit, credit = ACCOUNTS_OF[kind]
        rows.append((f"`{kind}`", f"`{debit}`", f"`{credit}`", descriptions[kind.name]))
    return table(("kind", "debit", "credit", "booked when"), rows)


if __name__ == "__main__":
    PAGE.write_text(with_accounts(PAGE.read_text()))
