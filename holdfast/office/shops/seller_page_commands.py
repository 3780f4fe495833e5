"""Operator commands that enable and disable a shop's seller page."""

import base64
from typing import Annotated, Final
from uuid import UUID

from pydantic import AfterValidator

from accounting.actions import fields
from accounting.actions.command import Command
from accounting.actions.context import Context
from accounting.actions.fields import Option
from accounting.actions.form import Form
from accounting.actions.policy import Approval, Area, Policy, Resource
from accounting.actions.result import Result
from accounting.actions.review import Review
from accounting.actions.stops import EndsStop, Stop
from accounting.errors import BadUsage, CommandFailed
from holdfast.office.shared_records import read_shop
from holdfast.office.shops.actions import SHOP_KEY_REVOKED, SHOP_PAGE_ENABLED
from holdfast.office.shops.keys.store import end_sender_key
from infra.crypto.signatures import InvalidKey, Scheme, parse_ed25519_public
from infra.keys.senders import TooManyKeys, add_sender_key, list_sender_keys
from ledger.ids import ShopId
from schemas.event_data import AGENT_SCOPE
from schemas.unicode_text import is_one_line
from workers.shops import page_store as store

_MAX_NAME_CHARACTERS: Final = 60


def _check_name(name: str) -> str:
    name = name.strip()
    if not (0 < len(name) <= _MAX_NAME_CHARACTERS and is_one_line(name)):
        raise ValueError(f"must be one line of 1 to {_MAX_NAME_CHARACTERS} characters")
    return name


def _parse_key(text: str, source: str) -> bytes:
    try:
        return parse_ed25519_public(text)
    except InvalidKey as error:
        raise BadUsage(f"{source}: {error}") from None


def _find_page_keys(context: Context, shop: ShopId) -> list[UUID]:
    """Return the unrevoked keys, with expired ones: those still verify requests that arrived in time."""
    keys = list_sender_keys(context.connection, "shop", shop)
    return [key["key_id"] for key in keys if AGENT_SCOPE in key["scopes"] and key["revoked_at"] is None]


class EnablePage(EndsStop):
    """
    Let the seller page act for a shop's sellers, or change the name that it shows.

    This registers the public key of the `sellers` process for the shop, with the scope `agent`.
    """

    policy = Policy(
        "shop page enable",
        Approval.TWO_IN_PRODUCTION,
        area=Area.SETTINGS,
        uses=Resource.DATABASE | Resource.VAULT,
    )
    example = "acme --name 'Acme Market'"
    button = "enable the shop's seller page"
    review = Review(records=[read_shop])
    form = Form(
        "Enable a shop's seller page",
        "The page can then send the requests of sellers to whom the shop has given a link.",
    )

    shop: fields.ShopArgument
    name: Annotated[str, AfterValidator(_check_name), Option(help="The shop's name, as sellers know it.")]
    ed25519: Annotated[
        str | None,
        Option(metavar="BASE64", help="The page's public key. Default: HOLDFAST_SELLERS_PUBLIC_KEY."),
    ] = None

    @property
    def stop(self) -> Stop:
        actions = {
            SHOP_PAGE_ENABLED: "enabled the page",
            SHOP_KEY_REVOKED: "disabled the page or revoked another key of the shop",
        }
        return Stop(self.shop, actions)

    def check(self) -> None:
        if self.ed25519 is not None:
            _parse_key(self.ed25519, "--ed25519")

    def execute(self, context: Context) -> Result:
        connection = context.connection
        context.require_shop(self.shop)
        material = self._choose_key(context)
        known = _find_page_keys(context, self.shop)
        try:
            key_id = add_sender_key(
                connection,
                context.session.vault,
                kind="shop",
                sender_id=self.shop,
                scheme=Scheme.ED25519,
                material=material,
                scopes=[AGENT_SCOPE],
            )
        except (TooManyKeys, ValueError) as error:
            raise CommandFailed(str(error)) from error
        before = store.find_page_name(connection, self.shop)
        page = {"name": self.name, "public_key": base64.b64encode(material).decode(), "key_id": key_id}
        if before != self.name or key_id not in known:
            store.set_page_name(connection, self.shop, self.name)
            context.record(SHOP_PAGE_ENABLED, self.shop, {**page, "name_before": before})
        return Result({"shop": self.shop, **page}, f"shop {self.shop} has a seller page, named {self.name}")

    def _choose_key(self, context: Context) -> bytes:
        if self.ed25519 is not None:
            return _parse_key(self.ed25519, "--ed25519")
        if context.settings.sellers_public_key is None:
            raise CommandFailed(
                "the page's public key is unknown: give --ed25519, or set HOLDFAST_SELLERS_PUBLIC_KEY for the"
                " `approvals` process, as `holdfast init` does"
            )
        return _parse_key(context.settings.sellers_public_key, "HOLDFAST_SELLERS_PUBLIC_KEY")


class DisablePage(Command):
    """
    Revoke the seller page's key for a shop, which ends its sellers' links and stops its scheduled payouts.

    All running workers reject the key within a second.
    """

    policy = Policy("shop page disable", Approval.STOP)
    example = "acme"
    form = Form("Disable a shop's seller page", "Its links end at once, and scheduled payouts stop.")

    shop: fields.ShopArgument

    def execute(self, context: Context) -> Result:
        context.require_shop(self.shop)
        revoked = [
            key_id
            for key_id in _find_page_keys(context, self.shop)
            if end_sender_key(
                context.connection, "shop", self.shop, key_id, until=None, by=context.operator, why=self.why
            )
        ]
        state = "is disabled" if revoked else "was not enabled"
        return Result({"shop": self.shop, "revoked": revoked}, f"the seller page of shop {self.shop} {state}")
