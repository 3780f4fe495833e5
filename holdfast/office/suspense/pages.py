"""The console's suspense page: unmatched statement entries, beside the orders they probably pay."""

from collections.abc import Sequence
from dataclasses import dataclass, replace
from typing import Final

from starlette.responses import Response

from banks.iso20022.payments.file_store import find_origin
from holdfast.console.web import Visit, page
from holdfast.office.bank.files.payer_commands import ShowPayer
from holdfast.office.payouts.whereabouts import find_whereabouts
from holdfast.office.suspense.lists import (
    SuspenseEntry,
    SuspenseFilter,
    find_suspense,
    find_unpaid_returns,
    sum_suspense,
)
from holdfast.office.suspense.waiting_settlements import find_waiting_settlements
from workers.query.listing.paging import page_of
from workers.query.records.orders import recent_since
from workers.query.shops.deposits import find_missing_deposits

_A_PAGE: Final = 20
# In the name of a split credit's part, this follows the whole entry's name.
_PART: Final = "~"
# Lines of providers' settlements are resolved on their settlement's page.
_EVERY_ENTRY: Final = SuspenseFilter(has_provider_lines=False)
_LIKENESS: Final = {
    "same": "same reference",
    "within": "its reference is in the text",
    "cut": "reference cut short",
    "end": "reference without its prefix",
    "similar": "similar reference",
}


@dataclass(frozen=True, slots=True)
class _Candidate:
    """An order that a credit may pay, and why; one that is not `is_payable` is shown without a button."""

    shop: str
    order: str
    amount_minor: int
    currency: str
    why: str
    is_payable: bool = True
    is_likely: bool = True
    is_quoted: bool = False


def show_suspense(visit: Visit) -> Response:
    only = replace(_EVERY_ENTRY, bank_id=visit.query.get("bank"), statement_line=visit.query.get("id"))
    with visit.reading() as connection:
        totals = sum_suspense(connection, only)
        after = visit.query.get("after")
        since = recent_since(connection)
        entries = find_suspense(connection, only, limit=_A_PAGE + 1, after=after, since=since)
        settlements = find_waiting_settlements(connection, {entry.amount_minor for entry in entries})
        deposits = find_missing_deposits(connection)
        returns = find_unpaid_returns(connection) if only == _EVERY_ENTRY else []
        whereabouts = find_whereabouts(connection, [sent.end_to_end_id for sent in returns[:_A_PAGE]])
        origins = {
            entry.key: find_origin(connection, entry.bank_id, entry.statement_line.partition(_PART)[0])
            for entry in entries
        }
    return visit.render(
        "suspense",
        totals=totals,
        entries=page_of(entries, lambda entry: entry.key, _A_PAGE),
        candidates=_candidates,
        split=_split,
        instalments=lambda entry, order: _instalments(entries, entry, order),
        settlements=settlements,
        deposits=deposits,
        returns=returns[:_A_PAGE],
        more_returns=len(returns[_A_PAGE:]),
        whereabouts=whereabouts,
        payer_accounts={key: origin[1] for key, origin in origins.items() if origin},
        is_filtered=only != _EVERY_ENTRY,
    )


def show_payer(visit: Visit) -> Response:
    """It is a POST because each look is logged. The name is in this response only."""
    bank = visit.need("bank")
    entry = visit.need("id")
    payer = visit.act().disclose(ShowPayer.decode({"bank": bank, "line": entry}))
    return visit.render("payer", bank=bank, entry=entry, name=payer["name"])


def _candidates(entry: SuspenseEntry) -> list[_Candidate]:
    """Return every order that an entry quotes or resembles; only without any, those of the same amount."""
    found = {}
    for quoted in entry.quoted:
        obstacles = {
            "already paid or cancelled": not quoted.is_unpaid,
            "in another currency": quoted.currency != entry.currency,
            "the credit is another shop's": entry.shop_id not in {None, quoted.shop},
        }
        obstacle = next((f", but {text}" for text, applies in obstacles.items() if applies), "")
        why = f"quoted as {quoted.reference}{obstacle}"
        found[quoted.shop, quoted.order] = _Candidate(
            shop=quoted.shop,
            order=quoted.order,
            amount_minor=quoted.amount,
            currency=quoted.currency,
            why=why,
            is_payable=not obstacle,
            is_quoted=True,
        )
    if any(candidate.is_payable for candidate in found.values()):
        return [*found.values()]
    for hint in entry.hints:
        why = f"{_LIKENESS[hint.like]}: {hint.reference}"
        found[hint.shop, hint.order] = _Candidate(
            shop=hint.shop, order=hint.order, amount_minor=hint.amount, currency=entry.currency, why=why
        )
    candidates = [*found.values()]
    for name in entry.fits:
        shop, _, order = name.partition("/")
        if (shop, order) not in found and not entry.quoted:
            candidates.append(
                _Candidate(
                    shop=shop,
                    order=order,
                    amount_minor=entry.amount_minor,
                    currency=entry.currency,
                    why="same amount only",
                    is_likely=False,
                )
            )
    return candidates


def _split(candidates: Sequence[_Candidate]) -> list[_Candidate]:
    """Return the quoted orders that one credit could pay together: two or more, all of one shop."""
    quoted = [order for order in candidates if order.is_quoted and order.is_payable]
    return quoted if len(quoted) > 1 and len({order.shop for order in quoted}) == 1 else []


def _instalments(entries: Sequence[SuspenseEntry], entry: SuspenseEntry, order: _Candidate) -> list[str]:
    """Return the credits that quote only this order and pay a part of it, if `entry` is one of several."""
    lines = [
        credit.statement_line
        for credit in entries
        if (credit.bank_id, credit.currency) == (entry.bank_id, entry.currency)
        and credit.amount_minor < order.amount_minor
        and [(quoted.shop, quoted.order) for quoted in credit.quoted] == [(order.shop, order.order)]
    ]
    return lines if lines[1:] and entry.statement_line in lines else []


ROUTES: Final = (page("/suspense", show_suspense), page("/suspense/payer", show_payer, "POST"))
