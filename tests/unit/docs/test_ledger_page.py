"""The tables of docs/reference/accounts.md match the ledger's accounts and posting kinds."""

import re
from pathlib import Path

from ledger.accounts import ASSET_KINDS, SELLER_KINDS, AccountKind
from ledger.postings import ACCOUNTS_OF

PAGE = Path(__file__).parents[3] / "docs/reference/accounts.md"


def rows_between(start: str, end: str) -> list[list[str]]:
    """Return the cells of the table between two pieces of text, without its two lines of header."""
    section = PAGE.read_text().split(start, 1)[1].split(end, 1)[0]
    table = re.findall(r"^\|(.+)\|$", section, flags=re.MULTILINE)[2:]
    return [[cell.strip() for cell in line.split("|")] for line in table]


def test_page_lists_every_account_with_its_owner_and_side() -> None:
    tables = {
        "shop": rows_between("Each shop has", "Each seller has"),
        "seller": rows_between("Each seller has", "\n## "),
    }
    listed = {row[0].strip("`"): (owner, row[1]) for owner, rows in tables.items() for row in rows}
    assert listed == {
        kind.value: (
            "seller" if kind in SELLER_KINDS else "shop",
            "debit" if kind in ASSET_KINDS else "credit",
        )
        for kind in AccountKind
    }


def test_page_lists_every_kind_of_posting_once_with_its_two_accounts() -> None:
    listed = []
    for first, second, forward, backward in rows_between("## Posting kinds", "\n## "):
        debit = first.strip("`")
        credit = second.strip("`")
        listed += [(kind, debit, credit) for kind in re.findall(r"`(\w+)`:", forward)]
        listed += [(kind, credit, debit) for kind in re.findall(r"`(\w+)`:", backward)]
    assert sorted(listed) == sorted((kind, debit, credit) for kind, (debit, credit) in ACCOUNTS_OF.items())
