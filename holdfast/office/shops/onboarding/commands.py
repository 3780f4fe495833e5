"""The operator command that registers a new shop with its key and its way of receiving events."""

from collections.abc import Iterator
from dataclasses import replace
from typing import Annotated, ClassVar, Final, cast
from urllib.parse import urlsplit

from pydantic import AfterValidator, Field, ValidationInfo, model_validator

from accounting.actions import fields
from accounting.actions.command import Command, Content
from accounting.actions.context import Context
from accounting.actions.fields import Option
from accounting.actions.form import Form
from accounting.actions.policy import Approval, Area, Policy, Resource
from accounting.actions.result import Result
from accounting.errors import BadUsage, CommandFailed
from holdfast.office.cards.commands import AddProvider
from holdfast.office.shops.collection.commands import PrefixOption
from holdfast.office.shops.keys.commands import AddShopApiKey, AddShopKey, Scope
from holdfast.office.shops.onboarding.connection import CONNECTION_OPTIONS
from holdfast.office.shops.seller_page_commands import EnablePage
from holdfast.office.shops.terms.commands import MAX_RULE_DAYS, SetTerms
from holdfast.office.shops.webhook_commands import SetWebhook, read_secret
from infra.settings import Environment
from ledger.ids import ShopId
from ledger.protection_period import DEFAULT_POSTPONE_DAYS, PeriodStart
from schemas.provider_settled import ReportFormat
from workers.shops.collection_store import lock_ownership
from workers.shops.store import is_shop
from workers.shops.terms_store import Terms, lock_terms
from workers.webhooks.decisions import check_url


def _check_broker_url(url: str) -> str:
    try:
        parts = urlsplit(url)
        is_valid = parts.scheme in {"amqp", "amqps"} and parts.hostname and parts.port != 0 and parts.path[1:]
    except ValueError:
        is_valid = False
    if not is_valid or "@" in url or " " in url or not url.isprintable():
        raise ValueError("must have the form amqps://HOST:PORT/VHOST, without a user name or password")
    return url


def already_registered(shop: ShopId) -> CommandFailed:
    """Refuse an existing shop: a mistyped id would give its orders and events to somebody else."""
    return CommandFailed(
        f"shop {shop} is already registered: choose another id, or change this shop with `shop update`,"
        " `shop key add`, `shop api-key add` and `shop webhook set`"
    )


def own_key_required(shop: ShopId) -> BadUsage:
    return BadUsage(
        "in production no operator may hold a shop's key: have the shop run `python -m holdfast_client keygen"
        f" --bearer {shop}` (for AMQP, `keygen {shop}.key`), and give its public half with --ed25519"
    )


_HttpUrl = Annotated[str, AfterValidator(check_url)]
_PUBLIC_KEY: Final = Option(
    metavar="BASE64",
    help="The public half of the shop's API key or, for AMQP, of its signing key; - for stdin.",
    reads_stdin=True,
)
_PERIOD_STARTS: Final = {
    PeriodStart.PAYMENT: "the order is reported, even if its transfer comes later",
    PeriodStart.FUNDING: "the buyer's transfer arrives, or after a card payment",
    PeriodStart.DELIVERY: "delivery",
}
# So much of a shop's id fits into the names of its provider and its page.
_MAX_NAME_LENGTH: Final = 58


class CreateShop(SetTerms):
    """
    Register a shop (a marketplace) with the recommended terms, and write the file that its client needs.

    On a local installation it needs only --period-starts: it makes the shop's keys, enables its seller page,
    and adds the card provider SHOP-cards. In production the shop makes its own key, and you give the public
    half with --ed25519. That shop uses HTTP, or AMQP if you give --broker-url.
    """

    policy = Policy(
        "shop create",
        Approval.TWO_IN_PRODUCTION,
        area=Area.SETTINGS,
        uses=Resource.DATABASE | Resource.BROKER | Resource.VAULT,
    )
    example = "acme --period-starts delivery"
    button = "register the shop"
    form = Form(
        "Add a shop",
        "An empty field gets the recommended term. Holdfast tells shops' incoming transfers apart by their"
        " reference prefix or collection account. Add the shop's key afterwards, on its page.",
        labels={"prefix": "Reference prefix", "account": "Collection account"},
        omit=("grace_days", "terms_only", *CONNECTION_OPTIONS),
    )
    stored_defaults: ClassVar[Content] = {"period_starts": PeriodStart.FUNDING}
    """What a request of 0.12.0 or earlier means by an option that it leaves out."""

    prefix: Annotated[
        PrefixOption,
        Option(
            "--reference-prefix",
            metavar="P",
            help="The prefix of the shop's payment references.",
            show_default="from the shop's id",
        ),
    ] = None
    period_starts: Annotated[
        PeriodStart,
        Option(
            help="When the buyer's protection period starts: `delivery` for parcels and other goods that come"
            " later; `funding` for what the buyer gets on paying, such as a download; `payment` for a shop"
            " with --funding announced."
        ),
    ]
    accept_overpayments: Annotated[
        bool | None,
        Option(
            "--accept-overpayments/--no-accept-overpayments",
            help="Let a larger transfer, or several that add up, fund their order.",
            show_default="yes",
        ),
    ] = True
    unpaid_days: Annotated[
        int,
        Field(ge=0, le=MAX_RULE_DAYS),
        Option(help="Days after which an unpaid transfer order is cancelled; 0 is never."),
    ] = 14
    ed25519: Annotated[str | None, _PUBLIC_KEY] = None
    scope: Annotated[
        tuple[Scope, ...],
        Option(help="What the key may send; repeatable.", show_default="orders and sellers"),
    ] = ()
    api_url: Annotated[
        _HttpUrl | None,
        Option(metavar="URL", help="The address of the HTTP API, for the shop's file; with AMQP too."),
    ] = None
    page_url: Annotated[
        _HttpUrl | None,
        Option(
            metavar="URL",
            help="The address of the seller page, for the shop's file.",
            show_default="HOLDFAST_SELLERS_URL",
        ),
    ] = None
    webhook_url: Annotated[
        _HttpUrl | None,
        Option(metavar="URL", help="The shop's endpoint for events. Operators can read it."),
    ] = None
    facts_only: Annotated[bool, Option(help="Send no webhooks for events that are `reply_only`.")] = False
    webhook_secret_file: Annotated[
        fields.File | None,
        Option(
            metavar="FILE", help="A file with the webhook's secret (whsec_...).", show_default="a new one"
        ),
    ] = None
    broker_url: Annotated[
        Annotated[str, AfterValidator(_check_broker_url)] | None,
        Option(metavar="URL", help="Use AMQP, at amqps://HOST:PORT/VHOST as the shop reaches it."),
    ] = None
    out: Annotated[
        str | None,
        Option(metavar="FILE", help="Where to write the shop's file.", show_default="SHOP.holdfast.json"),
    ] = None
    http: Annotated[bool, Option(help="Use only HTTP, and keep the shop's event queue empty.")] = False
    terms_only: Annotated[
        bool, Option(help="Register only the terms: add no key, choose no prefix and write no file.")
    ] = False
    generated_key: str | None = None
    """No option: the public half of the signing key that the CLI made. `ed25519` is then the API key's."""

    @model_validator(mode="before")
    @classmethod
    def _add_defaults(cls, options: Content, info: ValidationInfo) -> Content:
        """Make a new request state its --postpone-days, since a stored one without them means 0."""
        if info.context is not None and info.context.is_stored:
            return {**cls.stored_defaults, **options}
        if options.get("period_starts") == PeriodStart.DELIVERY:
            return {"postpone_days": DEFAULT_POSTPONE_DAYS, **options}
        return options

    @property
    def scopes(self) -> tuple[Scope, ...]:
        return tuple(sorted(set(self.scope))) or (Scope.ORDERS, Scope.SELLERS)

    @property
    def uses_amqp(self) -> bool:
        return self.broker_url is not None or not (
            self.generated_key is None or self.http or self.webhook_url
        )

    def _key(self) -> Command:
        is_signing_key = (
            self.broker_url is not None and self.ed25519 is not None and self.generated_key is None
        )
        kind = AddShopKey if is_signing_key else AddShopApiKey
        return kind(shop=self.shop, scope=self.scopes, ed25519=self.ed25519)

    def _delivery(self) -> list[Command]:
        if self.uses_amqp:
            return []
        if self.webhook_url is None:
            # Nobody else would empty the queue of a shop that only polls.
            return [SetWebhook(shop=self.shop, discard=True)]
        return [
            SetWebhook(
                shop=self.shop,
                url=self.webhook_url,
                facts_only=self.facts_only,
                secret_file=self.webhook_secret_file,
            )
        ]

    def check(self) -> None:
        super().check()
        if self.terms_only and (given := [name for name in CONNECTION_OPTIONS if getattr(self, name)]):
            raise BadUsage(f"--terms-only sets up no connection: omit it, or --{given[0].replace('_', '-')}")
        if self.http and self.broker_url is not None:
            raise BadUsage("a shop uses either AMQP or HTTP: give --broker-url or --http")
        if self.broker_url is not None and self.webhook_url:
            raise BadUsage("a shop's events come by either AMQP or HTTP: give --broker-url or --webhook-url")
        if self.webhook_secret_file is not None and self.webhook_url is None:
            raise BadUsage("--webhook-secret-file needs --webhook-url")
        if self.facts_only and self.webhook_url is None:
            raise BadUsage("--facts-only needs --webhook-url")
        if self.webhook_secret_file is not None:
            read_secret(self.webhook_secret_file, option="--webhook-secret-file")
        # Building them checks their options.
        self._key()
        self._delivery()

    def only_restricts(self, context: Context) -> bool:  # noqa: ARG002 - a new key never does
        return False

    def required_approval(self, context: Context) -> str | None:
        others = (part.required_approval(context) for part in (self._key(), *self._delivery()))
        return super().required_approval(context) or next(filter(None, others), None)

    def _local_parts(self, context: Context) -> list[Command]:
        if self.generated_key is None:
            return []
        if context.settings.environment is Environment.PRODUCTION or context.is_production:
            raise own_key_required(self.shop)
        name = self.shop[:_MAX_NAME_LENGTH]
        parts: list[Command] = [
            AddShopKey(shop=self.shop, scope=self.scopes, ed25519=self.generated_key),
            AddProvider(name=f"{name}-cards", shop=self.shop, format=ReportFormat.GENERIC),
        ]
        if context.settings.sellers_public_key is not None:
            parts.append(EnablePage(shop=self.shop, name=name))
        return parts

    def _will_have_page(self, context: Context) -> bool:
        return any(isinstance(part, EnablePage) for part in self._local_parts(context))

    def execute(self, context: Context) -> Result:
        lock_ownership(context.connection)
        if is_shop(context.connection, self.shop):
            raise already_registered(self.shop)
        registered = super().execute(context)
        terms = cast("Terms", lock_terms(context.connection, self.shop))
        lines = [str(registered.text), *(f"  {line}" for line in self._explain(terms))]
        if self.ed25519 is None:
            return replace(registered, text=lines)
        key = self._key().execute(context)
        delivery = [part.execute(context) for part in self._delivery()]
        local = [part.execute(context) for part in self._local_parts(context)]
        return Result(
            {
                **cast("dict[str, object]", registered.data),
                "key": key.data,
                "webhook": delivery[0].data if delivery else None,
            },
            [*lines, *(str(result.text) for result in (key, *delivery, *local))],
            # The webhook's warning is about existing clients, and a new shop has none.
            warning=registered.warning,
        )

    def _explain(self, terms: Terms) -> Iterator[str]:
        start = _PERIOD_STARTS[self.period_starts]
        yield f"Money is held for {terms.protection_days} days after {start}."
        yield f"The shop's commission is {terms.fee_bps / 100:g}%."
        if self.prefix is not None:
            yield f"Payment references have the prefix {self.prefix}."
        if terms.accept_overpayments:
            yield "A larger transfer, or several that add up, fund their order."
        if terms.unpaid_days:
            yield f"An order that no transfer has paid after {terms.unpaid_days} days is cancelled."
        if self.require_passkey:
            yield "Sellers add a bank account only with a passkey, on the seller page."
        if not terms.return_after_days:
            yield "Operators must return each surplus, until you set a return limit:"
            yield f"`holdfast shop update {self.shop} --return-after-days 3 --return-limit '200.00 EUR'`"
