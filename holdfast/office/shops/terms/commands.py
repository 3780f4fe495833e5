"""The operator commands that register a shop and set its terms, exposure limits and tolerances."""

from dataclasses import asdict, replace
from enum import Enum
from typing import Annotated, Any, Final

from pydantic import Field

from accounting.actions import fields
from accounting.actions.context import CommandSession, Context
from accounting.actions.fields import Option
from accounting.actions.form import Form
from accounting.actions.policy import Approval, Area, Policy, Resource
from accounting.actions.result import Result
from accounting.actions.review import Review
from accounting.actions.stops import EndsStop, Stop
from accounting.amounts import common_currency, money
from accounting.errors import BadUsage, CommandFailed, unknown
from accounting.journal.platform_balance import find_cost_limits
from holdfast.office.shared_records import read_shop
from holdfast.office.shops.actions import (
    SHOP_ADDED,
    SHOP_CREDIT_LIMIT_CHANGED,
    SHOP_EXPOSURE_CHANGED,
    SHOP_REFUND_ADVANCE_CHANGED,
    SHOP_RETURN_LIMIT_CHANGED,
    SHOP_TERMS_CHANGED,
    SHOP_TOLERANCE_CHANGED,
)
from holdfast.office.shops.collection.commands import (
    AccountOption,
    AddCollection,
    BankOption,
    GraceOption,
    PrefixOption,
    refuse_second_with_neither,
)
from holdfast.office.shops.terms.forms import read_terms
from holdfast.office.shops.terms.passkeys import set_passkey_term
from holdfast.office.shops.terms.stops import stop_of_terms
from holdfast.office.shops.terms.verification import Requirement, set_requirement
from infra.rabbitmq.declaring import declare_shop_queue
from infra.rabbitmq.topology import shop_queue
from infra.settings import Environment
from ledger.platform_balance import CostLimits
from ledger.protection_period import DEFAULT_POSTPONE_DAYS, MAX_POSTPONE_DAYS, PeriodStart
from schemas.fields import MAX_PROTECTION_DAYS, MIN_PROTECTION_DAYS
from workers.escrow.holds.decisions import Funding
from workers.escrow.holds.store import mark_unbacked
from workers.payout.identity.links.store import find_shops_with_page
from workers.shops import terms_store as store
from workers.shops.collection_store import lock_ownership
from workers.shops.store import is_shop
from workers.shops.terms_store import Terms

# What a new shop's request leaves out. Stored proposals rely on these: change a default in `CreateShop`.
_DEFAULT_TERMS: Final = Terms(protection_days=MAX_PROTECTION_DAYS, funding=Funding.CONFIRMED.value, fee_bps=0)
_MAX_FEE_BPS: Final = 10_000
_MAX_DELIVERY_DAYS: Final = 90
_MAX_REFUND_DAYS: Final = 3_650
MAX_RULE_DAYS: Final = 90
# Any one operator may give these options, if they lower the limits.
_LOWERING_OPTIONS: Final = frozenset(
    {
        "shop",
        "exposure",
        "tolerance",
        "refund_advance",
        "credit_limit",
        "return_limit",
        "currency",
        "refund_days",
        "scheduled_payouts",
    }
)


class SetTerms(EndsStop):
    """The options of a shop's terms, and how `shop create` and `shop update` store them."""

    review = Review(records=[read_shop])

    shop: fields.ShopArgument
    protection_days: Annotated[
        int | None,
        Field(ge=MIN_PROTECTION_DAYS, le=MAX_PROTECTION_DAYS),
        Option(
            help="Days that money stays in escrow, unless the order specifies them.",
            show_default=str(_DEFAULT_TERMS.protection_days),
        ),
    ] = None
    funding: Annotated[
        Funding | None,
        Option(
            help="Release only once the bank reports the payment (confirmed), or without that (announced).",
            show_default="confirmed",
        ),
    ] = None
    fee_bps: Annotated[
        int | None,
        Field(ge=0, le=_MAX_FEE_BPS),
        Option(help="The shop's commission, in basis points (100 is 1%).", show_default="0"),
    ] = None
    prefix: PrefixOption = None
    account: AccountOption = None
    bank: BankOption = None
    grace_days: GraceOption = None
    exposure: Annotated[
        fields.AmountOrZero | None,
        fields.amount_option(
            "With --funding announced: the most that may be released before the bank confirms it."
        ),
    ] = None
    tolerance: Annotated[
        fields.AmountOrZero | None,
        fields.amount_option(
            "The largest underpayment to accept automatically; it is taken from the shop's fees."
        ),
    ] = None
    refund_advance: Annotated[
        fields.AmountOrZero | None,
        fields.amount_option(
            "The most that the shop may have outstanding for refunds that exceed a seller's balance."
        ),
    ] = None
    credit_limit: Annotated[
        fields.AmountOrZero | None,
        fields.amount_option("The most that the shop's credit requests may give to sellers in a UTC day."),
    ] = None
    currency: fields.AmountCurrencyOption = None
    period_starts: Annotated[
        PeriodStart | None,
        Option(
            help="Start the protection period when the shop reports the order (payment), when the buyer's"
            " transfer arrives (funding), or at delivery.",
        ),
    ] = None
    delivery_days: Annotated[
        int | None,
        Field(ge=1, le=_MAX_DELIVERY_DAYS),
        Option(
            help="With --period-starts delivery: days after which a delivery is overdue.",
            show_default=str(_DEFAULT_TERMS.delivery_days),
        ),
    ] = None
    postpone_days: Annotated[
        int | None,
        Field(ge=0, le=MAX_POSTPONE_DAYS),
        Option(
            help="With --period-starts delivery: days beyond --delivery-days to which the shop may postpone a"
            " delivery, also of money that is already in escrow.",
            show_default=str(DEFAULT_POSTPONE_DAYS),
        ),
    ] = None
    release_undelivered: Annotated[
        bool | None,
        Option(
            "--release-undelivered/--no-release-undelivered",
            help="With --period-starts delivery: start the period when a delivery is overdue, so that a"
            " seller is paid without one.",
            show_default="no",
        ),
    ] = None
    refund_days: Annotated[
        int | None,
        Field(ge=0, le=_MAX_REFUND_DAYS),
        Option(help="Days after a release in which refunds are still accepted.", show_default="0"),
    ] = None
    verification: Annotated[
        Requirement | None,
        Option(help="Pay only sellers whose identity is verified (required), or all.", show_default="off"),
    ] = None
    require_passkey: Annotated[
        bool | None,
        Option(
            "--require-passkey/--no-require-passkey",
            help="Let sellers add a bank account only with a passkey, on the seller page.",
            show_default="no",
        ),
    ] = None
    scheduled_payouts: Annotated[
        bool | None,
        Option(
            "--scheduled-payouts/--no-scheduled-payouts",
            help="Let sellers set daily, weekly or monthly payouts.",
            show_default="no",
        ),
    ] = None
    accept_overpayments: Annotated[
        bool | None,
        Option(
            "--accept-overpayments/--no-accept-overpayments",
            help="Let a larger transfer, or several that add up, fund the order whose reference they have.",
            show_default="no",
        ),
    ] = None
    return_after_days: Annotated[
        int | None,
        Field(ge=0, le=MAX_RULE_DAYS),
        Option(
            help="Days after which a surplus, a duplicate or a transfer for a cancelled order goes back to"
            " its payer; 0 is never.",
            show_default="0",
        ),
    ] = None
    return_limit: Annotated[
        fields.AmountOrZero | None,
        fields.amount_option("The most that is returned to payers automatically in a UTC day."),
    ] = None
    unpaid_days: Annotated[
        int | None,
        Field(ge=0, le=MAX_RULE_DAYS),
        Option(help="Days after which an unpaid transfer order is cancelled; 0 is never.", show_default="0"),
    ] = None

    @property
    def stop(self) -> Stop:
        return stop_of_terms(self.shop, self.encode().keys(), self._currency)

    @property
    def _limits(self) -> dict[str, int]:
        """The given limits in minor units, by option."""
        given = {"exposure": self.exposure, "tolerance": self.tolerance}
        given |= {"refund-advance": self.refund_advance, "credit-limit": self.credit_limit}
        given |= {"return-limit": self.return_limit}
        return {name: amount.minor for name, amount in given.items() if amount is not None}

    @property
    def _currency(self) -> str:
        """The currency of the limits; empty only if none is given."""
        amounts = (self.exposure, self.tolerance, self.refund_advance, self.credit_limit, self.return_limit)
        return common_currency(self.currency, *amounts) or ""

    def _collection(self) -> AddCollection | None:
        if self.prefix is None and self.account is None and self.bank is None and self.grace_days is None:
            return None
        return AddCollection(
            shop=self.shop,
            prefix=self.prefix,
            account=self.account,
            bank=self.bank,
            grace_days=self.grace_days,
        )

    def check(self) -> None:
        if not self._currency and self._limits:
            raise BadUsage(f"--{next(iter(self._limits))} needs a --currency")
        # Building it checks its options.
        self._collection()

    def prepare(self, session: CommandSession) -> None:
        is_production = session.settings.environment is Environment.PRODUCTION
        if is_production and self.funding is Funding.ANNOUNCED and self.exposure is None:
            with session.engine.connect() as connection:
                if not store.has_exposure_limit(connection, self.shop):
                    raise BadUsage("--funding announced needs --exposure AMOUNT --currency C in production")
        # Declare the queue first, so that a registered shop never misses an event.
        declare_shop_queue(str(session.settings.broker_url), self.shop)

    def required_approval(self, context: Context) -> str | None:
        if self.verification is Requirement.OFF:
            lock_ownership(context.connection)
            if store.lock_requires_verification(context.connection, self.shop):
                return "turning verification off"
        if self.require_passkey is False:
            lock_ownership(context.connection)
            if store.lock_requires_passkey(context.connection, self.shop):
                return "ending the passkey requirement"
        return super().required_approval(context)

    def only_restricts(self, context: Context) -> bool:
        connection = context.connection
        may_lower = self._limits or self.refund_days is not None or self.scheduled_payouts is False
        if not may_lower or self.scheduled_payouts or self.encode().keys() - _LOWERING_OPTIONS:
            return False
        lock_ownership(connection)
        terms = store.lock_terms(connection, self.shop)
        if terms is None or (self.refund_days or 0) > terms.refund_days:
            return False
        costs = find_cost_limits(connection, self.shop, self._currency)
        before = {
            "refund-advance": costs.refund_advance_minor,
            "credit-limit": costs.credit_limit_minor,
            "return-limit": store.find_return_limits(connection, self.shop).get(self._currency, 0),
            # An exposure limit that is not set may mean 0: see `exposure_store`.
            "exposure": store.lock_exposure_limit(connection, self.shop, self._currency) or 0,
            "tolerance": store.lock_tolerance(connection, self.shop, self._currency),
        }
        return all(limit_minor <= before[name] for name, limit_minor in self._limits.items())

    def execute(self, context: Context) -> Result:
        lock_ownership(context.connection)
        recorded = len(context.session.actions)
        before = store.lock_terms(context.connection, self.shop)
        terms = self._write_terms(context, before)
        if self.exposure is not None:
            self._write_exposure_limit(context, self.exposure.minor)
        if self.tolerance is not None:
            self._write_tolerance(context, self.tolerance.minor)
        self._write_cost_limits(context)
        self._write_return_limit(context)
        warnings: list[str | None] = []
        if (collection := self._collection()) is not None:
            collection.register(context, is_new_shop=before is None)
        elif before is None:
            warnings.append(self._check_unidentified(context))
        required, as_text = (
            set_requirement(context, self.shop, self.verification) if self.verification else ({}, "")
        )
        requirements = [as_text] if as_text else []
        if self.require_passkey is not None:
            requirements.append(set_passkey_term(context, self.shop, is_required=self.require_passkey))
            required |= {"require_passkey": self.require_passkey}
        warnings += self._warn_without_page(context)
        changed = len(context.session.actions) > recorded
        what = "is registered" if before is None else "has new terms" if changed else "is unchanged"
        described = _describe(terms)
        described += [
            f"{name} {money(limit_minor, self._currency)}" for name, limit_minor in self._limits.items()
        ]
        described += requirements
        queue = shop_queue(self.shop)[0].name
        return Result(
            {"shop": self.shop, **terms.reported(), **required, "queue": queue},
            f"shop {self.shop} {what}: {', '.join(described)}; its events are in {queue}",
            warning="; ".join(filter(None, warnings)) or None,
        )

    def _warn_without_page(self, context: Context) -> list[str]:
        enable = f"`holdfast shop page enable {self.shop} --name NAME`"
        warnings = []
        if self.scheduled_payouts:
            warnings.append(f"schedules are rejected until {enable} registers the key that signs their runs")
        if self.require_passkey:
            warnings.append(f"sellers can add no account until {enable} lets them register passkeys")
        return [] if not warnings or self._will_have_page(context) else warnings

    def _will_have_page(self, context: Context) -> bool:
        return bool(find_shops_with_page(context.connection, [self.shop]))

    def _override(self, known: Terms) -> Terms:
        """Return the terms with the given options in their place. Each term has an option of its name."""
        given: dict[str, Any] = {}
        for name in asdict(known):
            option = getattr(self, name)
            if option is not None:
                given[name] = option.value if isinstance(option, Enum) else option
        return replace(known, **given)

    def _write_terms(self, context: Context, before: Terms | None) -> Terms:
        """Store the current or default terms, overridden by the given options, and return them."""
        terms = self._override(before or _DEFAULT_TERMS)
        _check_terms(terms)
        if before is None:
            if not store.insert_shop(context.connection, self.shop, terms):
                raise CommandFailed(
                    f"shop {self.shop} was just registered by another operator; check its terms and try again"
                )
            context.record(SHOP_ADDED, self.shop, {"after": terms.reported(), "before": None})
        elif before != terms:
            store.change_terms(context.connection, self.shop, terms)
            context.record(
                SHOP_TERMS_CHANGED, self.shop, {"after": terms.reported(), "before": before.reported()}
            )
        return terms

    def _write_exposure_limit(self, context: Context, limit_minor: int) -> None:
        connection = context.connection
        currency = self._currency
        before = store.lock_exposure_limit(connection, self.shop, currency)
        if before != limit_minor:
            store.write_exposure_limit(connection, self.shop, currency, limit_minor)
            details = {"currency": currency, "before": before, "after": limit_minor}
            context.record(SHOP_EXPOSURE_CHANGED, self.shop, details)
        if before is None:
            # Earlier releases without a credit count against the first limit.
            mark_unbacked(connection, self.shop, currency)

    def _write_tolerance(self, context: Context, tolerance_minor: int) -> None:
        connection = context.connection
        currency = self._currency
        before = store.lock_tolerance(connection, self.shop, currency)
        if before != tolerance_minor:
            store.write_tolerance(connection, self.shop, currency, tolerance_minor)
            details = {"currency": currency, "before": before, "after": tolerance_minor}
            context.record(SHOP_TOLERANCE_CHANGED, self.shop, details)

    def _write_cost_limits(self, context: Context) -> None:
        if self.refund_advance is None and self.credit_limit is None:
            return
        connection = context.connection
        currency = self._currency
        before = find_cost_limits(connection, self.shop, currency)
        after = CostLimits(
            self._limits.get("refund-advance", before.refund_advance_minor),
            self._limits.get("credit-limit", before.credit_limit_minor),
        )
        if after != before:
            store.write_cost_limits(connection, self.shop, currency, after)
        for action, old, new in (
            (SHOP_REFUND_ADVANCE_CHANGED, before.refund_advance_minor, after.refund_advance_minor),
            (SHOP_CREDIT_LIMIT_CHANGED, before.credit_limit_minor, after.credit_limit_minor),
        ):
            if old != new:
                context.record(action, self.shop, {"currency": currency, "before": old, "after": new})

    def _write_return_limit(self, context: Context) -> None:
        limits = store.find_return_limits(context.connection, self.shop)
        currency = self._currency
        before = limits.get(currency, 0)
        after = self._limits.get("return-limit", before)
        if after != before:
            store.write_return_limit(context.connection, self.shop, currency, after)
            details = {"currency": currency, "before": before, "after": after}
            context.record(SHOP_RETURN_LIMIT_CHANGED, self.shop, details)
        if self.return_after_days and not any((limits | {currency: after}).values()):
            raise CommandFailed(
                "--return-after-days returns nothing without a daily limit: add --return-limit '200.00 EUR'"
            )

    def _check_unidentified(self, context: Context) -> str | None:
        """Refuse a second shop with neither a prefix nor an account; outside production, return a warning."""
        try:
            refuse_second_with_neither(context.connection, self.shop)
        except CommandFailed:
            if context.settings.environment is Environment.PRODUCTION or context.is_production:
                raise
            return (
                f"shop {self.shop} and another have neither a reference prefix nor a collection account,"
                " which production refuses. A credit that fits orders of several such shops stays in"
                f" suspense; see `holdfast shop collection add {self.shop}`"
            )
        return None


class UpdateShop(SetTerms):
    """
    Change a shop's terms.

    Only the given options change, and money already in escrow keeps its terms. A prefix or collection account
    is added to those that the shop has.
    """

    policy = Policy(
        "shop update",
        Approval.TWO_IN_PRODUCTION,
        area=Area.SETTINGS,
        uses=Resource.DATABASE | Resource.BROKER,
        remark="; one to lower `--exposure`, `--tolerance`, `--refund-advance`, `--credit-limit`,"
        " `--return-limit` or `--refund-days`, or to stop scheduled payouts; always two for"
        " `--verification off` or `--no-require-passkey`",
    )
    example = "acme --protection-days 5 --fee-bps 250"
    button = "change the shop's terms"
    form = Form(
        "Change a shop's terms",
        "An empty field keeps its value, and money already in escrow keeps its terms.",
        name="shop-terms",
        omit=("prefix", "account", "bank", "grace_days"),
        figures=read_terms,
    )

    def prepare(self, session: CommandSession) -> None:
        # A mistyped id must not get a queue.
        with session.engine.connect() as connection:
            if not is_shop(connection, self.shop):
                raise unknown("shop", self.shop)
        super().prepare(session)

    def execute(self, context: Context) -> Result:
        context.require_shop(self.shop)
        return super().execute(context)


def _check_terms(terms: Terms) -> None:
    """Refuse terms that contradict each other."""
    if terms.period_starts == PeriodStart.FUNDING and terms.funding == Funding.ANNOUNCED:
        raise CommandFailed(
            "--period-starts funding needs the bank's credit, and --funding announced releases"
            " without one: use --funding confirmed, or another --period-starts"
        )


def _describe(terms: Terms) -> list[str]:
    described = [f"{terms.protection_days} days", f"funding {terms.funding}", f"fee {terms.fee_bps} bps"]
    if terms.period_starts == PeriodStart.DELIVERY:
        described.append(f"period from delivery, which is due within {terms.delivery_days} days")
    if terms.release_undelivered:
        described.append("sellers are paid without a delivery")
    if terms.postpone_days:
        described.append(f"deliveries can be postponed by {terms.postpone_days} days")
    if terms.period_starts == PeriodStart.FUNDING:
        described.append("period from funding")
    if terms.refund_days:
        described.append(f"refunds for {terms.refund_days} days after release")
    if terms.scheduled_payouts:
        described.append("scheduled payouts")
    if terms.accept_overpayments:
        described.append("overpayments accepted")
    if terms.return_after_days:
        described.append(f"returns after {terms.return_after_days} days")
    if terms.unpaid_days:
        described.append(f"unpaid orders cancelled after {terms.unpaid_days} days")
    return described
