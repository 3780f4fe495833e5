"""Operator actions: show and change how much can be withdrawn without manual review."""

from collections.abc import Mapping
from dataclasses import dataclass, replace
from functools import partial
from typing import Annotated, Final, Literal

from pydantic import AfterValidator, WrapValidator

from accounting.actions import fields
from accounting.actions.context import Context
from accounting.actions.fields import Argument, Option
from accounting.actions.form import Form
from accounting.actions.policy import Approval, Area, Policy
from accounting.actions.result import Result, Table
from accounting.actions.review import Review
from accounting.actions.stops import EndsStop, Stop
from accounting.amounts import Amount, common_currency, money
from accounting.errors import BadUsage
from accounting.journal.postings import SellerCurrency
from holdfast.office.payouts.actions import WITHDRAWAL_LIMITS_CHANGED
from holdfast.office.payouts.forms import read_seller_limits, read_shop_limits
from holdfast.office.payouts.terms_changes import TermsChange, lock_change, show_terms
from holdfast.office.shared_records import read_shop
from ledger.money import BASIS_POINTS
from workers.payout.schedules.store import find_scheduling_shops
from workers.payout.withdrawals import limit_store as store
from workers.payout.withdrawals.decisions import Limits, allows_minimum
from workers.payout.withdrawals.terms_store import find_conditions

_NONE: Final = "none"
_MAX_PER_HOUR: Final = 1_000_000
_MAX_HOLDBACK_DAYS: Final = 730
_TERMS: Final = ("minimum", "holdback", "holdback_bps", "holdback_days")
_LIMITS_TEXT: Final = "A withdrawal above a limit goes to manual review. An empty field keeps its limit."


def _check_number(value: str, *, least: int = 0, most: int) -> str:
    if value != _NONE and not (value.isascii() and value.isdecimal() and least <= int(value) <= most):
        raise ValueError(f"must be a number from {least} to {most}, or '{_NONE}'")
    return value


def _as_number(value: Amount | str) -> int | None:
    if isinstance(value, Amount):
        return value.minor
    return None if value == _NONE else int(value)


_Count = Annotated[str, AfterValidator(partial(_check_number, most=_MAX_PER_HOUR))]
_Bps = Annotated[str, AfterValidator(partial(_check_number, most=BASIS_POINTS))]
_Days = Annotated[str, AfterValidator(partial(_check_number, least=1, most=_MAX_HOLDBACK_DAYS))]
_AmountLimit = Annotated[
    Amount | Literal["none"],
    fields.amount_from(0),
    WrapValidator(lambda value, read: value if value == _NONE else read(value)),
]


@dataclass(frozen=True, slots=True)
class _LimitChange:
    """The limits of one currency before and after a command; None if there are none."""

    currency: str
    old: Limits | None
    new: Limits | None


class _ChangeLimits(EndsStop):
    """Shows the limits of one scope, after changing those of one currency. Lowering needs no approval."""

    shop: fields.ShopArgument
    currency: Annotated[fields.Currency | None, Option(help="The currency of the limits (ISO 4217).")] = None
    per_withdrawal: Annotated[
        _AmountLimit | None, fields.amount_option("Limit per withdrawal, or 'none'.")
    ] = None
    per_day: Annotated[_AmountLimit | None, fields.amount_option("Limit per UTC day, or 'none'.")] = None
    per_hour: Annotated[_Count | None, Option(help="Maximum number of withdrawals per hour, or 'none'.")] = (
        None
    )
    clear: Annotated[bool, Option(help="Delete the limits of this currency.")] = False

    @property
    def key(self) -> store.LimitKey:
        raise NotImplementedError

    @property
    def stop(self) -> Stop:
        actions = {WITHDRAWAL_LIMITS_CHANGED: "changed these limits"}
        return Stop(_describe_scope(self.key), actions, currency=self._currency)

    @property
    def _currency(self) -> str | None:
        return common_currency(self.currency, *(value for _, value in self if isinstance(value, Amount)))

    @property
    def _given(self) -> dict[str, int | None]:
        """Return the limits given as options, keyed by `Limits` field; a value of None removes the limit."""
        given = {
            "per_withdrawal_minor": self.per_withdrawal,
            "per_day_minor": self.per_day,
            "per_hour_count": self.per_hour,
        }
        return {name: _as_number(value) for name, value in given.items() if value is not None}

    def check(self) -> None:
        if self._currency is None and (self._given or self.clear):
            raise BadUsage("limits are per currency: give --currency")
        if self._given and self.clear:
            raise BadUsage("give either limits or --clear, not both")

    def execute_directly(self, context: Context) -> Result | None:
        if (change := self._find_change(context)) is not None:
            is_lowered = change.new is not None and store.lower_limits(
                context.connection, self.key, change.currency, change.new, by=context.operator, why=self.why
            )
            if not is_lowered:
                return None
        return self._show(context)

    def execute(self, context: Context) -> Result:
        if (change := self._find_change(context)) is not None:
            if change.new is None:
                store.delete_limits(context.connection, self.key, change.currency)
            else:
                store.write_limits(context.connection, self.key, change.currency, change.new)
            details = {
                "currency": change.currency,
                "before": change.old and _as_details(change.old),
                "after": change.new and _as_details(change.new),
            }
            context.record(WITHDRAWAL_LIMITS_CHANGED, _describe_scope(self.key), details)
        return self._show(context)

    def _find_change(self, context: Context) -> _LimitChange | None:
        """Return what the options change, or None if they change nothing."""
        context.require_shop(self.shop)
        currency = self._currency
        if currency is None or not (self._given or self.clear):
            return None
        old = store.find_limits(context.connection, self.key).get(currency)
        new = None if self.clear else replace(old or Limits(), **self._given)
        return None if new == old else _LimitChange(currency, old, new)

    def _show(self, context: Context) -> Result:
        data, text = self._read_limits(context)
        return Result(data=data, text=text, warning=self._warn_of_schedules(context))

    def _warn_of_schedules(self, context: Context) -> str | None:
        """Return a warning if the limits of the given currency allow no scheduled payout."""
        connection = context.connection
        currency = self._currency
        if currency is None or not find_scheduling_shops(connection, [self.shop]):
            return None
        key = SellerCurrency(self.shop, self.key.seller_id, currency)
        minimum_minor = find_conditions(connection, [key], now=context.now)[key].minimum_minor
        if allows_minimum(store.find_limits_of(connection, key), minimum_minor):
            return None
        smallest = money(max(minimum_minor, 1), currency)
        return f"no scheduled payout in {currency} can run: the smallest, {smallest}, is over a limit"

    def _read_limits(self, context: Context) -> tuple[Mapping[str, object], str | Table]:
        key = self.key
        by_currency = store.find_limits(context.connection, key)
        data = {
            "shop": key.shop_id,
            "of": key.scope,
            "seller": key.seller_id or None,
            "limits": {currency: _as_details(limits) for currency, limits in by_currency.items()},
        }
        rows = [
            (
                currency,
                _format_limit(limits.per_withdrawal_minor, currency),
                _format_limit(limits.per_day_minor, currency),
                _NONE if limits.per_hour_count is None else limits.per_hour_count,
            )
            for currency, limits in by_currency.items()
        ]
        table = Table(("currency", "per withdrawal#", "per day#", "per hour#"), rows, _describe_scope(key))
        return data, table if by_currency else f"{_describe_scope(key)}: no limits"


class ChangeShopLimits(_ChangeLimits):
    """
    Show or change the limits on a shop's total withdrawals, above which they need manual review.

    The per-seller limits of `holdfast seller limits` apply as well. Without options, shows the limits.
    """

    policy = Policy("shop limits", Approval.TWO_IN_PRODUCTION, area=Area.SETTINGS, remark=" to raise them")
    example = "acme --per-day '50000.00 EUR'"
    button = "change the shop's limits"
    review = Review(records=[read_shop])
    form = Form("Change a shop's withdrawal limits", _LIMITS_TEXT, figures=read_shop_limits)

    @property
    def key(self) -> store.LimitKey:
        return store.LimitKey(self.shop, "shop")


class ChangeSellerLimits(_ChangeLimits):
    """
    Show or change a seller's withdrawal limits, minimum withdrawal and holdback.

    A withdrawal above a limit needs manual review. A seller's own limits replace the default for all sellers
    in that currency.

    The holdback cannot be withdrawn: it is the larger of a fixed amount and a share of recent releases. The
    default minimum, amount and share each apply until a seller has their own: 0 exempts the seller, and
    'none' returns to the default. --clear does not change them. Without options, shows everything.

    Releases count after the fee, even if they repaid a debt or were clawed back. A new minimum or holdback
    does not affect pending or accepted withdrawals. The holdback also applies to a closing shop, and to
    operators' payouts for its sellers.
    """

    policy = Policy(
        "seller limits",
        Approval.TWO_IN_PRODUCTION,
        area=Area.SETTINGS,
        remark=" to raise a limit, or to lower a minimum or holdback",
    )
    example = "acme s-1 --per-withdrawal '1000.00 EUR'"
    button = "change the seller's limits"
    form = Form(
        "Change a seller's withdrawal limits",
        f"{_LIMITS_TEXT} The holdback cannot be withdrawn: it is the larger of the amount and the share."
        " For one seller, 0 replaces the shop's minimum or holdback, and “none” returns to it.",
        labels={"holdback_bps": "Holdback share (basis points)", "clear": "Clear the limits"},
        figures=read_seller_limits,
    )

    seller: Annotated[
        fields.Seller | None,
        Argument("[SELLER]", "A seller's id; omit it for the default of all the shop's sellers."),
    ] = None
    minimum: Annotated[_AmountLimit | None, fields.amount_option("Smallest withdrawal, or 'none'.")] = None
    holdback: Annotated[
        _AmountLimit | None, fields.amount_option("Fixed amount that cannot be withdrawn, or 'none'.")
    ] = None
    holdback_bps: Annotated[
        _Bps | None,
        Option(metavar="N", help="Share of recent releases that cannot be withdrawn (100 is 1%), or 'none'."),
    ] = None
    holdback_days: Annotated[
        _Days | None, Option(metavar="N", help="Number of days for which a release counts as recent.")
    ] = None

    @property
    def key(self) -> store.LimitKey:
        if self.seller is None:
            return store.LimitKey(self.shop, "sellers")
        return store.LimitKey(self.shop, "seller", self.seller)

    @property
    def _given_terms(self) -> dict[str, int | None]:
        return {name: _as_number(value) for name, value in self if name in _TERMS and value is not None}

    def check(self) -> None:
        super().check()
        if self._currency is None and self._given_terms:
            raise BadUsage("a minimum and a holdback are per currency: give --currency")

    def only_restricts(self, context: Context) -> bool:
        change = self._lock_terms(context)
        return change is not None and change.only_restricts and not (self._given or self.clear)

    def execute_directly(self, context: Context) -> Result | None:
        return None if self._given_terms else super().execute_directly(context)

    def execute(self, context: Context) -> Result:
        if (change := self._lock_terms(context)) is None:
            return super().execute(context)
        change.execute(context, _describe_scope(self.key))
        result = super().execute(context)
        warnings = filter(None, [change.find_warning(context.connection), result.warning])
        return replace(result, warning="; ".join(warnings) or None)

    def _lock_terms(self, context: Context) -> TermsChange | None:
        context.require_shop(self.shop)
        if self._currency is None or not self._given_terms:
            return None
        return lock_change(
            context.connection, self.shop, self.key.seller_id, self._currency, self._given_terms
        )

    def _show(self, context: Context) -> Result:
        data, text = self._read_limits(context)
        terms, tables = show_terms(context.connection, self.shop, self.key.seller_id)
        return Result({**data, "terms": terms}, [text, *tables], warning=self._warn_of_schedules(context))


def _format_limit(amount_minor: int | None, currency: str) -> str:
    return _NONE if amount_minor is None else money(amount_minor, currency)


def _describe_scope(key: store.LimitKey) -> str:
    match key.scope:
        case "shop":
            return f"shop {key.shop_id} as a whole"
        case "sellers":
            return f"each seller of {key.shop_id}"
        case _:
            return f"seller {key.shop_id}/{key.seller_id}"


def _as_details(limits: Limits) -> dict[str, int | None]:
    return {
        "per_withdrawal": limits.per_withdrawal_minor,
        "per_day": limits.per_day_minor,
        "per_hour": limits.per_hour_count,
    }
