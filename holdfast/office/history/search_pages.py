"""The console's search box."""

import re
from contextlib import suppress
from typing import Final

from starlette.responses import Response

from holdfast.console.formats import link_to, parse_major
from holdfast.console.web import PageError, Visit, page, redirect
from holdfast.office.history.search import MAX_HITS, search
from schemas.currencies import CURRENCY_DIGITS
from workers.query.records.orders import RECENT_ORDERS

_MAX_SEARCH_CHARACTERS: Final = 200
_CURRENCY: Final = "[A-Z]{3}|[€£$¥]"
_AMOUNT: Final = re.compile(
    rf"[+-]?(?:({_CURRENCY})\s*)?[+-]?([0-9][0-9.,]*)\s*({_CURRENCY})?", re.IGNORECASE
)
# A space or an apostrophe between thousands: 1 234,50 or 1'234.50.
_GAP: Final = re.compile(r"(?<=[0-9])[\s'](?=[0-9]{3}(?![0-9]))")
# Many currencies share the other symbols, so those stand for any.
_SYMBOLS: Final = {"€": "EUR", "£": "GBP", "$": None, "¥": None}
# Either sign may separate the thousands, and the other the decimals: 1,234.50 or 1.234,50.
_NOTATIONS: Final = tuple(
    (re.compile(rf"([0-9]+|[1-9][0-9]{{0,2}}([{group}][0-9]{{3}})+)([{point}][0-9]+)?"), group, point)
    for group, point in (",.", ".,")
)


def show_search(visit: Visit) -> Response:
    typed = visit.query.get("q", "")
    wanted = typed.strip()
    if len(typed) > _MAX_SEARCH_CHARACTERS:
        raise PageError(f"The search text is longer than {_MAX_SEARCH_CHARACTERS} characters. Enter one id.")
    with visit.reading() as connection:
        hits = search(connection, wanted, _as_amounts(wanted)) if wanted else []
        if typed != wanted:
            # The spaces may come from copying, or belong to another record's id.
            hits = [hit for hit in search(connection, typed, {}) if hit.id != hit.id.strip()] + hits
            hits = [*{(hit.what, hit.owner, hit.id): hit for hit in hits}.values()][:MAX_HITS]
    if len(hits) == 1 and hits[0].is_exact:
        return redirect(link_to(hits[0].what, hits[0].owner, hits[0].id))
    return visit.render("search", wanted=wanted, hits=hits, most=MAX_HITS, recent=RECENT_ORDERS)


def _as_amounts(wanted: str) -> dict[str, int]:
    """Parse search text such as `1,234.50 EUR` or `12,50 €` as minor units by currency; in all by default."""
    found = _AMOUNT.fullmatch(_GAP.sub("", wanted))
    if found is None:
        return {}
    written = found[1] or found[3]
    code = _SYMBOLS.get(written, written)
    typed = found[2]
    numbers = (typed.replace(a, "").replace(b, ".") for form, a, b in _NOTATIONS if form.fullmatch(typed))
    number = next(numbers, "")
    amounts = {}
    for currency in [code.upper()] if code else CURRENCY_DIGITS:
        with suppress(ValueError):
            amounts[currency] = parse_major(number, currency)
    return amounts


ROUTES: Final = (page("/search", show_search),)
