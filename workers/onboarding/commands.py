"""The operator command that registers a new shop with its key and its way of receiving events."""

from typing import Annotated, cast
from urllib.parse import urlsplit

from pydantic import AfterValidator

from accounting.actions import fields
from accounting.actions.command import Command
from accounting.actions.context import Context
from accounting.actions.errors import BadUsage, CommandFailed
from accounting.actions.fields import Option
from accounting.actions.policy import Approval, Area, Policy, Resource
from accounting.actions.result import Result
from ledger.ids import ShopId
from workers.shops.collection.store import lock_ownership
from workers.shops.keys.commands import AddShopApiKey, AddShopKey, Scope
from workers.shops.store import is_shop
from workers.shops.terms.commands import AddShop
from workers.webhooks.commands import SetWebhook, read_secret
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
        f"shop {shop} is already registered: choose another id, or change this shop with `shop add`,"
        " `shop key add`, `shop api-key add` and `shop webhook set`"
    )


_HttpUrl = Annotated[str, AfterValidator(check_url)]


class OnboardShop(AddShop):
    """
    Register a new shop with its terms, key and webhook in one proposal, and write a file to give to the shop.

    The shop makes its own key, and sends you the public half. It uses the HTTP API, or AMQP if you give
    --broker-url. An HTTP shop without --webhook-url polls the feed of events. For AMQP, a second file holds
    the shop's broker user, which RabbitMQ's administrator imports.
    """

    policy = Policy(
        "shop onboard",
        Approval.TWO_IN_PRODUCTION,
        area=Area.SETTINGS,
        uses=Resource.DATABASE | Resource.BROKER | Resource.VAULT,
    )
    example = "acme --reference-prefix ACME --ed25519 6kpsY+KcUgq+9VB7Ey7F+ZVHdq6+vnuSQh7qaRRG0iw="
    button = "register the shop and its key"

    ed25519: Annotated[
        str,
        Option(
            metavar="BASE64",
            help="The public half of the shop's API key or, for AMQP, of its signing key; - for stdin.",
            reads_stdin=True,
        ),
    ]
    scope: Annotated[
        tuple[Scope, ...],
        Option(help="What the key may send; repeatable.", show_default="orders and sellers"),
    ] = ()
    api_url: Annotated[
        _HttpUrl | None, Option(metavar="URL", help="The address of the HTTP API, for the shop's file.")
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

    @property
    def scopes(self) -> tuple[Scope, ...]:
        return tuple(sorted(set(self.scope))) or (Scope.ORDERS, Scope.SELLERS)

    def _key(self) -> Command:
        kind = AddShopApiKey if self.broker_url is None else AddShopKey
        return kind(shop=self.shop, scope=self.scopes, ed25519=self.ed25519)

    def _delivery(self) -> list[Command]:
        if self.broker_url is not None:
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
        if self.broker_url is not None and (self.webhook_url or self.api_url):
            raise BadUsage(
                "a shop uses either AMQP or HTTP: give --broker-url, or --api-url and --webhook-url"
            )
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

    def execute(self, context: Context) -> Result:
        lock_ownership(context.connection)
        if is_shop(context.connection, self.shop):
            raise already_registered(self.shop)
        terms, key = super().execute(context), self._key().execute(context)
        delivery = [part.execute(context) for part in self._delivery()]
        results = (terms, key, *delivery)
        return Result(
            {
                **cast("dict[str, object]", terms.data),
                "key": key.data,
                "webhook": delivery[0].data if delivery else None,
            },
            [str(result.text) for result in results],
            warning="; ".join(result.warning for result in results if result.warning) or None,
        )
