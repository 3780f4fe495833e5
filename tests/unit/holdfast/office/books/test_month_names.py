"""Every posting kind has its place in the month's report. Add a new kind to `month_names.py`."""

from datetime import date

import pytest

from holdfast.office.books.adjustments import AdjustmentKind
from holdfast.office.books.month import Month
from holdfast.office.books.month_names import KIND_NAMES, OWN, RECOVERED
from ledger.postings import ACCOUNTS_OF, PostingKind


def test_every_kind_has_a_name_of_its_own():
    adjustments = (AdjustmentKind.CHARGEBACKS, AdjustmentKind.BANK_DAY)
    reversals = [kind.reversal for kind in adjustments]
    assert KIND_NAMES.keys() == {*PostingKind, *adjustments, *reversals}
    assert len({*KIND_NAMES.values()}) == len(KIND_NAMES)


@pytest.mark.parametrize("layout", [OWN, RECOVERED], ids=["own", "recovered"])
def test_every_kind_that_moves_a_platform_account_has_one_heading(layout):
    moving = [kind for kind, accounts in ACCOUNTS_OF.items() if {*accounts} & {*layout.accounts}]
    listed = [kind for kinds in layout.changes.values() for kind in kinds if kind in ACCOUNTS_OF]
    assert sorted(listed) == sorted(moving)


def test_headings_have_distinct_keys():
    layouts = (OWN, RECOVERED)
    keys = [
        heading.key for layout in layouts for heading in (layout.opening, *layout.changes, layout.closing)
    ]
    assert len({*keys}) == len(keys)


@pytest.mark.parametrize(
    ("typed", "previous", "last_day"),
    [
        ("2027-01", "2026-12", date(2027, 1, 31)),
        ("2028-02", "2028-01", date(2028, 2, 29)),
        ("2026-12", "2026-11", date(2026, 12, 31)),
    ],
)
def test_month_knows_its_limits(typed, previous, last_day):
    month = Month.parse(typed)
    assert str(month.previous) == previous
    assert month.last_day == last_day


@pytest.mark.parametrize("typed", ["", "2026", "2026-13", "2026-1", "2026-12-01", "0001-01", "9999-12"])
def test_anything_but_a_month_is_refused(typed):
    with pytest.raises(ValueError, match="must be a month such as 2026-12"):
        Month.parse(typed)
