"""Pure rules for which entries of a list of balances may not be the sellers that its author meant."""

import re
from collections.abc import Collection, Mapping
from typing import Final

from ledger.ids import SellerId

_TOTAL: Final = re.compile(
    r"((grand|sub)[ -]?)?(total[est]?|totaal|sum|summ?a|summe|gesamt(summe|ergebnis)?|razem|合计|总计)"
    r"( geral| general)?:?",
    re.IGNORECASE,
)
# In a shorter list, one balance may well equal the sum of the others.
_MIN_ROWS_WITH_SUM: Final = 6
_MONTH: Final = (
    "(jan|ene|feb|fev|mar|mrz|apr|abr|may|mai|maj|jun|jul|aug|ago|sep|sept|oct|okt|nov|dec|dez|dic)"
)
# What spreadsheets and data frames make of ids.
_DAMAGE: Final = {
    cause: re.compile(pattern, re.IGNORECASE)
    for cause, pattern in {
        "looks like a formatted number": r"\d+[.,]0+|[1-9]\d{0,2}([., ']\d{3})+([.,]0+)?|\d[.,]\d+E-\d+",
        "looks like a number rounded to 15 digits": r"[1-9]\d{14}0{3,}",
        "looks like a date": (
            rf"\d\d?[-./ ]+{_MONTH}([-./ ]+\d{{2,4}})?|{_MONTH}[-./ ]\d\d"
            r"|(\d\d?[./]\d\d?[./](19|20)?\d\d|(19|20)\d\d[-/][01]?\d[-/][0-3]?\d)( 0?0:00(:00)?)?"
        ),
        "looks like an error or a missing value": r"#+|#N/?[ADV]|#[A-Z/0]+[!?]|Err:\d+|N/A|NaN|NULL|None",
        "begins with a spreadsheet's mark for text": r"'\d+",
    }.items()
}


def is_total_label(cell: str) -> bool:
    return _TOTAL.fullmatch(cell) is not None


def without_zeros(seller_id: SellerId) -> SellerId:
    """Return an id as a spreadsheet saves it after reading it as a number: `123` for `0123`."""
    return SellerId(str(int(seller_id))) if seller_id.isdecimal() else seller_id


def find_doubts(
    amounts_minor: Mapping[SellerId, int], *, known: Collection[SellerId], similar: Collection[SellerId]
) -> dict[SellerId, str]:
    """
    Return the listed ids that look wrong, each with the cause.

    `known` sellers have had an order or enrolled, so their ids are right whatever they look like. `similar`
    has the ids in Holdfast that may differ from a listed one by leading zeros.
    """
    total_minor = sum(amounts_minor.values())
    # A listed seller from an earlier carry-over must not match their own id.
    other_ids = [
        seller_id for seller_id in sorted(similar) if seller_id in known or seller_id not in amounts_minor
    ]
    spellings = {without_zeros(seller_id): seller_id for seller_id in other_ids}
    doubts = {}
    for seller_id, balance_minor in amounts_minor.items():
        if seller_id in known:
            continue
        if other := spellings.get(without_zeros(seller_id)):
            doubts[seller_id] = f"differs from the known seller {other} only by leading zeros"
        elif is_total_label(seller_id) or (
            2 * balance_minor == total_minor and len(amounts_minor) >= _MIN_ROWS_WITH_SUM
        ):
            doubts[seller_id] = "looks like a total row"
        elif cause := next((cause for cause, form in _DAMAGE.items() if form.fullmatch(seller_id)), None):
            doubts[seller_id] = cause
    return doubts
