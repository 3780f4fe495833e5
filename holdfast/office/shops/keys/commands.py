"""Operator commands for the signing keys of shops and bank connectors."""

from enum import StrEnum
from typing import Annotated, Final
from uuid import UUID

from pydantic import Field
from sqlalchemy import Connection

from accounting.actions import fields
from accounting.actions.command import Command
from accounting.actions.context import Context
from accounting.actions.fields import Argument, Option
from accounting.actions.form import Form
from accounting.actions.policy import Approval, Area, Policy, Resource
from accounting.actions.result import Result, Table
from accounting.actions.review import Review
from accounting.actions.stops import EndsStop, Stop
from accounting.errors import BadUsage, CommandFailed
from holdfast.office.shared_records import read_shop
from holdfast.office.shops.actions import BANK_ADDED, SHOP_API_KEY_ADDED
from holdfast.office.shops.keys.stops import KEY_ADDED, stop_of_keys
from holdfast.office.shops.keys.store import end_sender_key
from infra.crypto.signatures import InvalidKey, Scheme, parse_ed25519_public, parse_hmac_secret
from infra.keys.senders import SenderKind, TooManyKeys, add_sender_key, list_sender_keys
from infra.postgres.advisory_locks import lock_names
from workers.escrow.interruptions.reminders import remind_of_pause
from workers.escrow.interruptions.store import pause_releases
from workers.shops.store import ensure_bank

_WITH_VAULT: Final = Resource.DATABASE | Resource.VAULT
# Nobody has its private half, so an example that is run unchanged lets nobody sign.
_EXAMPLE_KEY: Final = "MNLCALxx4sfwRdKXwfeD8KLkP+6OXz0a0WrrXM9s0Dg="
_KeyArgument = Annotated[UUID, Argument("KEY_ID", "The key id, as `key list` shows it.")]


class Scope(StrEnum):
    """The scope of a shop's key."""

    ORDERS = "orders"
    SELLERS = "sellers"
    COMPLIANCE = "compliance"


def _time_option(meaning: str) -> Option:
    return Option(metavar="TIME", help=f"{meaning} (RFC 3339 or a date).")


class _KeyCommand(Command):
    """Base of the signing-key commands; each subclass combines an action with shops or with banks."""

    def require_sender(self, context: Context) -> tuple[SenderKind, str]:
        """Return the sender's kind and id; refuse one that is not registered."""
        raise NotImplementedError


class _OfShop(_KeyCommand):
    shop: fields.ShopArgument

    def require_sender(self, context: Context) -> tuple[SenderKind, str]:
        context.require_shop(self.shop)
        return "shop", self.shop


class _OfBank(_KeyCommand):
    bank: fields.BankArgument

    def require_sender(self, context: Context) -> tuple[SenderKind, str]:
        context.require_bank(self.bank)
        return "bank", self.bank


_PublicKeyOption = Annotated[
    str | None,
    Option(metavar="BASE64", help="The raw public key in base64, or - for stdin.", reads_stdin=True),
]
_NotBeforeOption = Annotated[fields.Instant | None, _time_option("Valid from this time")]
_NotAfterOption = Annotated[fields.Instant | None, _time_option("Valid until this time")]


class _AddKey(_KeyCommand, EndsStop):
    ed25519: _PublicKeyOption = None
    hmac_file: Annotated[
        fields.File | None,
        Option(metavar="FILE", help="A file with the HMAC secret (whsec_...), or - for stdin."),
    ] = None
    not_before: _NotBeforeOption = None
    not_after: _NotAfterOption = None

    def check(self) -> None:
        self.read_key()

    def read_key(self) -> tuple[Scheme, bytes]:
        """Parse whichever key is given. No error message contains key material."""
        try:
            if self.ed25519 is not None and self.hmac_file is None:
                return Scheme.ED25519, parse_ed25519_public(self.ed25519)
            if self.hmac_file is not None and self.ed25519 is None:
                return Scheme.HMAC_SHA256, parse_hmac_secret(self.hmac_file.text)
        except InvalidKey as error:
            raise BadUsage(str(error)) from None
        raise BadUsage("give one key: --ed25519 BASE64 or --hmac-file FILE")


def _register(context: Context, command: _AddKey | AddShopApiKey, scopes: list[str]) -> Result:
    """Register the command's key and log the action; a key that is already registered keeps its id."""
    kind, sender_id = command.require_sender(context)
    scheme, material = command.read_key()
    is_bearer = isinstance(command, AddShopApiKey)
    try:
        key_id = add_sender_key(
            context.connection,
            context.session.vault,
            kind=kind,
            sender_id=sender_id,
            scheme=scheme,
            material=material,
            scopes=scopes,
            not_before=command.not_before,
            not_after=command.not_after,
            is_bearer=is_bearer,
        )
    except (TooManyKeys, ValueError) as error:
        raise CommandFailed(str(error)) from error
    key = {"key_id": key_id, "scheme": scheme.value, "scopes": scopes}
    validity = {"not_before": command.not_before, "not_after": command.not_after}
    context.record(SHOP_API_KEY_ADDED if is_bearer else KEY_ADDED[kind], sender_id, {**key, **validity})
    what = "API key" if is_bearer else "key"
    return Result({kind: sender_id, **key}, f"{kind} {sender_id} has the {what} {key_id}")


class _ExpireKey(_KeyCommand):
    key_id: _KeyArgument
    at: Annotated[fields.Instant, _time_option("Valid until this time")]

    def execute(self, context: Context) -> Result:
        kind, sender_id = self.require_sender(context)
        if not end_sender_key(
            context.connection, kind, sender_id, self.key_id, until=self.at, by=context.operator, why=self.why
        ):
            raise CommandFailed(
                f"{kind} {sender_id} has no active key {self.key_id} that can expire at that time; `key"
                " revoke` ends a key now"
            )
        return Result(
            {kind: sender_id, "key_id": self.key_id, "not_after": self.at},
            f"key {self.key_id} of {kind} {sender_id} is valid until {self.at.isoformat()}",
        )


class _RevokeKey(_KeyCommand):
    key_id: _KeyArgument

    def execute(self, context: Context) -> Result:
        kind, sender_id = self.require_sender(context)
        if not end_sender_key(
            context.connection, kind, sender_id, self.key_id, until=None, by=context.operator, why=self.why
        ):
            raise CommandFailed(f"{kind} {sender_id} has no unrevoked key {self.key_id}")
        data = {kind: sender_id, "key_id": self.key_id, "revoked": True}
        revoked = f"key {self.key_id} of {kind} {sender_id} is revoked"
        if paused := self._pause_if_last(context):
            return Result(data | {"releases_paused": True}, [revoked, *paused])
        return Result(data, revoked)

    def _pause_if_last(self, context: Context) -> list[str]:  # noqa: ARG002 - for subclasses
        """Pause releases if the sender can no longer dispute, and return the lines that say so."""
        return []


class AddShopKey(_AddKey, _OfShop):
    """Register a signing key. Several keys can be active at once, for rotation."""

    policy = Policy("shop key add", Approval.TWO_IN_PRODUCTION, area=Area.SETTINGS, uses=_WITH_VAULT)
    example = f"acme --scope orders --ed25519 {_EXAMPLE_KEY}"
    button = "add the shop's key"
    review = Review(records=[read_shop])
    form = Form("Add a shop's signing key")

    scope: Annotated[
        tuple[Scope, ...],
        Field(min_length=1),
        Option(help="Let the key sign order events, seller events or KYC verdicts; repeatable."),
    ]

    @property
    def stop(self) -> Stop:
        return stop_of_keys("shop", self.shop)

    def execute(self, context: Context) -> Result:
        return _register(context, self, sorted({scope.value for scope in self.scope}))


class AddShopApiKey(_OfShop, EndsStop):
    """
    Register a key for the HTTP API. Outside production, generate it and print it once.

    Only the public half is stored. In production the shop generates the key, and gives you that half for
    --ed25519. `shop key list`, `expire` and `revoke` manage API keys too.
    """

    policy = Policy("shop api-key add", Approval.TWO_IN_PRODUCTION, area=Area.SETTINGS, uses=_WITH_VAULT)
    example = "acme --scope orders --scope sellers"
    button = "add the shop's API key"
    review = Review(records=[read_shop])
    form = Form("Add a shop's API key", "The shop generates the key, and gives you its public half.")

    scope: Annotated[
        tuple[Scope, ...],
        Field(min_length=1),
        Option(help="Let the key send and read about orders or sellers, or send KYC verdicts; repeatable."),
    ]
    ed25519: _PublicKeyOption = None
    not_before: _NotBeforeOption = None
    not_after: _NotAfterOption = None

    @property
    def stop(self) -> Stop:
        return stop_of_keys("shop", self.shop)

    def check(self) -> None:
        if self.ed25519 is not None:
            self.read_key()

    def read_key(self) -> tuple[Scheme, bytes]:
        """Parse the public key. No error message contains key material."""
        if self.ed25519 is None:
            raise BadUsage(
                "give the public half of the shop's API key with --ed25519; the shop generates it with"
                f" `python -m holdfast_client keygen --bearer {self.shop}`"
            )
        try:
            return Scheme.ED25519, parse_ed25519_public(self.ed25519)
        except InvalidKey as error:
            raise BadUsage(str(error)) from None

    def execute(self, context: Context) -> Result:
        return _register(context, self, sorted({scope.value for scope in self.scope}))


class AddBankKey(_AddKey, _OfBank):
    """Register a signing key, and the bank if it is new."""

    policy = Policy("bank key add", Approval.TWO_IN_PRODUCTION, area=Area.SETTINGS, uses=_WITH_VAULT)
    example = f"house --ed25519 {_EXAMPLE_KEY}"
    button = "add the bank's key"

    @property
    def stop(self) -> Stop:
        return stop_of_keys("bank", self.bank)

    def execute(self, context: Context) -> Result:
        if ensure_bank(context.connection, self.bank):
            context.record(BANK_ADDED, self.bank)
        return _register(context, self, [])


class ExpireShopKey(_ExpireKey, _OfShop):
    """Set when a signing key expires. To rotate keys, add the new one first, then expire the old one."""

    policy = Policy("shop key expire", Approval.STOP)
    example = "acme 01a214cf-6e49-7ce5-b037-620522cf80c7 --at 2035-01-01T00:00:00Z"
    form = Form("Expire a shop's signing key", labels={"at": "Valid until"})


class ExpireBankKey(_ExpireKey, _OfBank):
    """Set when a signing key expires. To rotate keys, add the new one first, then expire the old one."""

    policy = Policy("bank key expire", Approval.STOP)
    example = "house 01a214cf-6e49-7ce5-b037-620522cf80c7 --at 2035-01-01T00:00:00Z"


class RevokeShopKey(_RevokeKey, _OfShop):
    """
    Revoke a key. All running workers reject it within a second.

    Without a valid key for `orders` the shop cannot dispute, so revoking the last one also pauses its
    releases, until `releases resume`.
    """

    policy = Policy("shop key revoke", Approval.STOP)
    example = "acme 01a214cf-6e49-7ce5-b037-620522cf80c7"
    form = Form("Revoke a shop's signing key", "Revoking its last key for orders also pauses its releases.")

    def _pause_if_last(self, context: Context) -> list[str]:
        connection = context.connection
        # Otherwise two revocations could each count on the other's key.
        lock_names(connection, "orders keys", [self.shop])
        keys = [
            key for key in list_sender_keys(connection, "shop", self.shop) if Scope.ORDERS in key["scopes"]
        ]
        was_for_orders = any(key["key_id"] == self.key_id for key in keys)
        if not was_for_orders or any(key["active"] for key in keys):
            return []
        pause_releases(connection, self.shop, by=context.operator, why="its last key for orders was revoked")
        return remind_of_pause(connection, self.shop, until="the shop has a new key for orders")


class RevokeBankKey(_RevokeKey, _OfBank):
    """Revoke a key. All running workers reject it within a second."""

    policy = Policy("bank key revoke", Approval.STOP)
    example = "house 01a214cf-6e49-7ce5-b037-620522cf80c7"


def describe_keys(
    connection: Connection, kind: SenderKind, sender_id: str, *, fingerprint: str | None = None
) -> Result:
    """List a sender's keys without their secrets, oldest first; with `fingerprint`, only that key."""
    keys = list_sender_keys(connection, kind, sender_id)
    if fingerprint is not None:
        keys = [key for key in keys if key["fingerprint"] == fingerprint]
        if not keys:
            raise CommandFailed(f"{kind} {sender_id} has no key with the fingerprint {fingerprint}")
    rows = [
        (
            key["key_id"],
            key["scheme"],
            " ".join(key["scopes"]),
            key["active"],
            key["not_before"],
            key["not_after"],
            key["revoked_at"],
            key["fingerprint"],
            key["is_bearer"],
        )
        for key in keys
    ]
    columns = ("key id", "scheme", "scopes", "active", "not before", "not after", "revoked", "fingerprint")
    # Only for senders that have one, so that the table of all others keeps its columns.
    if any(key["is_bearer"] for key in keys):
        return Result(keys, Table((*columns, "API key"), rows))
    return Result(keys, Table(columns, [row[:-1] for row in rows]))
