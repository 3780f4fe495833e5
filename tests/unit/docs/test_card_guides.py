"""The examples that shops and operators copy from the card guides avoid known mistakes."""

import re
from pathlib import Path

from holdfast.office.cards.commands import AddProvider

CHECKOUT = Path(__file__).parents[3]
DOCS = CHECKOUT / "docs"


def test_shop_and_finance_guides_do_not_mention_the_loss_assigned_event():
    """
    If a shop sends `loss.assigned` before the first notice of a refund or dispute, Holdfast ignores
    the notices of that refund or dispute. The guides therefore must not suggest the event.
    """
    pages = [*DOCS.glob("shops/*.md"), *DOCS.glob("finance/*.md"), DOCS / "reference/reasons.md"]
    assert [page.name for page in pages if "loss.assigned" in page.read_text()] == []


def test_example_provider_accounts_differ_from_the_marketplaces_accounts():
    manual = "".join(page.read_text() for page in DOCS.rglob("*.md"))
    own_accounts = set(re.findall(r"bank account add \w+ (\w+)", manual))
    payer_accounts = set(re.findall(r"--payer-account[ =](\w+)", manual + AddProvider.example))
    assert own_accounts
    assert payer_accounts
    assert own_accounts & payer_accounts == set()
