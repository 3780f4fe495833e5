"""The part of `holdfast seller limits` that shows and changes the minimum withdrawal and the holdback."""

from collections.abc import Mapping
from dataclasses import dataclass, replace
from typing import Final, NamedTuple

from sqlalchemy import Connection

from accounting.actions.command import Facts
from accounting.actions.context import Context
from accounting.actions.result import Table
from accounting.amounts import money
from accounting.errors import BadUsage
from holdfast.office.payouts.actions import WITHDRAWAL_LIMITS_CHANGED
from ledger.ids import SellerId, ShopId
from ledger.money import format_minor
from workers.payout.withdrawals import terms_store as store
from workers.payout.withdrawals.terms import PayoutTerms, Share, lowers_holdback

_SELLERS_NAMED: Final = 10


@dataclass(frozen=True, slots=True)
class TermsChange:
    """A change to what is set for one seller or, with an empty `seller_id`, for all of a shop's."""

    shop_id: ShopId
    seller_id: SellerId
    currency: str
    old: PayoutTerms
    new: PayoutTerms
    default: PayoutTerms
    """The shop's terms if the change is for one seller."""

    @property
    def only_restricts(self) -> bool:
        """Whether no withdrawal becomes possible, now or when the shop's terms are raised."""
        old = self.old.over(self.default)
        new = self.new.over(self.default)
        if lowers_holdback(old, new) or (new.minimum_minor or 0) < (old.minimum_minor or 0):
            return False
        # A seller's own holdback, however high, escapes a later increase of the shop's.
        is_first = (self.old.holdback_minor is None and self.new.holdback_minor is not None) or (
            self.old.share is None and self.new.share is not None
        )
        return not (self.seller_id and is_first)

    def execute(self, context: Context, subject: str) -> None:
        if self.new == self.old:
            return
        store.write_terms(context.connection, self.shop_id, self.seller_id, self.currency, self.new)
        # The approver must see what applies, which for one seller includes the shop's values.
        before = _as_details(self.old, self.default)
        after = _as_details(self.new, self.default)
        details = {"currency": self.currency, "before": before, "after": after}
        context.record(WITHDRAWAL_LIMITS_CHANGED, subject, details)

    def find_warning(self, connection: Connection) -> str | None:
        """Name the sellers whom the shop's new holdback does not reach in full."""
        if self.seller_id:
            return None
        terms_by_seller = store.find_own_terms(connection, self.shop_id, self.currency)
        lower = [
            seller
            for seller, terms in terms_by_seller.items()
            if lowers_holdback(self.new, terms.over(self.new))
        ]
        more = f" and {len(lower) - _SELLERS_NAMED} more" if lower[_SELLERS_NAMED:] else ""
        seller_list = ", ".join(lower[:_SELLERS_NAMED]) + more
        return f"these sellers keep their own, lower holdback: {seller_list}" if lower else None


def lock_change(
    connection: Connection,
    shop_id: ShopId,
    seller_id: SellerId,
    currency: str,
    given: Mapping[str, int | None],
) -> TermsChange:
    """
    Lock a shop's terms, and apply the options in `given` to them; a value of None unsets one.

    Raises:
        BadUsage: a share would lack its rate or its number of days.
    """
    store.lock_terms(connection, shop_id)
    old = store.find_terms(connection, shop_id, seller_id).get(currency, PayoutTerms())
    shop_terms = store.find_terms(connection, shop_id) if seller_id else {}
    default = shop_terms.get(currency, PayoutTerms())
    new = replace(
        old,
        minimum_minor=given.get("minimum", old.minimum_minor),
        holdback_minor=given.get("holdback", old.holdback_minor),
    )
    if given.keys() & {"holdback_bps", "holdback_days"}:
        new = replace(new, share=_change_share(old.over(default).share or Share(0, 0), given))
    return TermsChange(
        shop_id=shop_id, seller_id=seller_id, currency=currency, old=old, new=new, default=default
    )


def _change_share(share: Share, given: Mapping[str, int | None]) -> Share | None:
    bps = given.get("holdback_bps", share.bps)
    days = given.get("holdback_days", share.days)
    if not bps and given.get("holdback_days"):
        raise BadUsage("--holdback-days needs --holdback-bps above 0")
    if given.get("holdback_bps") and not days:
        raise BadUsage("--holdback-bps needs --holdback-days")
    if bps is None or days is None:
        return None
    return Share(bps, days if bps else 0)


def show_terms(
    connection: Connection, shop_id: ShopId, seller_id: SellerId
) -> tuple[Mapping[str, object], list[Table]]:
    """Return the terms that apply, as JSON by currency and as text. Inherited values are marked."""
    own_terms = store.find_terms(connection, shop_id, seller_id)
    defaults = store.find_terms(connection, shop_id)
    data = {}
    rows = []
    for currency in sorted(own_terms.keys() | defaults.keys()):
        terms = own_terms.get(currency, PayoutTerms())
        default = defaults.get(currency, PayoutTerms())
        in_effect = terms.over(default)
        data[currency] = {"inherited": [], **_as_details(terms, default)}
        texts = zip(_describe(terms, currency), _describe(in_effect, currency), strict=True)
        cells = [_format_cell(own_text, applying_text) for own_text, applying_text in texts]
        rows.append((currency, *cells))
    return data, [Table(("currency", "minimum#", "holdback#", "holdback share"), rows)] if rows else []


def _format_cell(own_text: str, applying_text: str) -> str:
    if own_text:
        return own_text
    return f"{applying_text} (the shop's)" if applying_text else "none"


def label_terms(by_currency: Mapping[str, PayoutTerms]) -> Facts:
    """Return a label and a text for each value that is set."""
    labelled: Facts = []
    for currency, terms in by_currency.items():
        texts = _describe(terms, currency)
        if texts.minimum:
            labelled.append(("Minimum withdrawal", texts.minimum))
        if texts.holdback:
            labelled.append(("Holdback", texts.holdback))
        if texts.share:
            labelled.append((f"Holdback share ({currency})", texts.share))
    return labelled


class _TermTexts(NamedTuple):
    """The minimum, the fixed holdback and the share as text; each is empty if it is not set."""

    minimum: str
    holdback: str
    share: str


def _describe(terms: PayoutTerms, currency: str) -> _TermTexts:
    minimum = "" if terms.minimum_minor is None else money(terms.minimum_minor, currency)
    fixed = "" if terms.holdback_minor is None else money(terms.holdback_minor, currency)
    if terms.share is None:
        return _TermTexts(minimum, fixed, share="")
    percent = format_minor(terms.share.bps, 2).rstrip("0").rstrip(".")
    period = "day" if terms.share.days == 1 else f"{terms.share.days} days"
    share = f"{percent}% of the releases in the last {period}" if terms.share.bps else "0%"
    return _TermTexts(minimum, fixed, share)


def _as_details(terms: PayoutTerms, default: PayoutTerms) -> dict[str, object]:
    """Return the values that apply, and the names of any that come from `default`."""
    own_values = _by_option(terms)
    in_effect = _by_option(terms.over(default))
    inherited = [name for name, value in in_effect.items() if value != own_values[name]]
    return {**in_effect, **({"inherited": inherited} if inherited else {})}


def _by_option(terms: PayoutTerms) -> dict[str, int | None]:
    return {
        "minimum": terms.minimum_minor,
        "holdback": terms.holdback_minor,
        "holdback_bps": terms.share.bps if terms.share else None,
        "holdback_days": terms.share.days if terms.share else None,
    }
