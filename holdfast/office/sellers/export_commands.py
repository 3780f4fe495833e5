"""Operator actions by which an operator without the encryption key exports a seller."""

from collections.abc import Mapping
from datetime import timedelta
from typing import Annotated

from sqlalchemy import Connection

from accounting.actions import fields
from accounting.actions.command import Command, Facts
from accounting.actions.context import Context
from accounting.actions.disclosure import Disclosure
from accounting.actions.fields import Option
from accounting.actions.form import Form
from accounting.actions.policy import Approval, Area, Policy, Resource
from accounting.actions.result import Result, command_line
from accounting.actions.store import find_actions
from accounting.errors import BadUsage
from holdfast.office.sellers.actions import SELLER_EXPORT_APPROVED, SELLER_EXPORTED
from holdfast.office.sellers.export import ENCRYPTED_SECTIONS, read_section, require_seller
from workers.payout.identity.destinations.store import list_destinations


class RequestExport(Command):
    """
    Ask to export a seller without the encryption key.

    After the approval the requester, and nobody else, can run `holdfast seller export` for three days.
    """

    policy = Policy("seller request-export", Approval.TWO, "exporting a seller", area=Area.SETTINGS)
    example = "acme s-1 --why 'ticket 4711'"
    button = "let the requester export the seller"
    form = Form("Ask to export a seller")

    shop: fields.ShopArgument
    seller: fields.SellerArgument
    why: fields.RequiredReasonOption

    def facts(self, connection: Connection) -> Facts:
        accounts = list_destinations(connection, self.shop, self.seller)
        return [
            ("Reveals", "the seller's whole account numbers, names and addresses"),
            *(("Account", f"{account.destination_id}: {account.destination}") for account in accounts),
        ]

    def execute(self, context: Context) -> Result:
        require_seller(context.connection, self.shop, self.seller)
        context.record(SELLER_EXPORT_APPROVED, f"{self.shop}/{self.seller}", {"reader": context.operator})
        until = context.now + timedelta(seconds=context.settings.proposal_seconds)
        return Result(
            {"shop": self.shop, "seller": self.seller, "reader": context.operator, "until": until},
            f"until {until:%Y-%m-%d %H:%M} UTC, {context.operator} can run:"
            f" {command_line('seller export', self.shop, self.seller)}",
        )


class DecryptExport(Disclosure):
    """Decrypt a seller's accounts and names for the operator whose export was approved."""

    policy = Policy(
        "seller export decrypt", Approval.ONE, area=Area.SENDERS, uses=Resource.DATABASE | Resource.VAULT
    )
    has_subcommand = False

    shop: fields.ShopArgument
    seller: fields.SellerArgument
    internal: Annotated[bool, Option(help="Include what is not for the seller.")] = False

    def disclose(self, context: Context) -> Mapping[str, object]:
        connection = context.connection
        subject = f"{self.shop}/{self.seller}"
        request = context.session.request
        require_seller(connection, self.shop, self.seller)
        since = context.now - timedelta(seconds=context.settings.proposal_seconds)
        approvals = find_actions(
            connection,
            operator=context.operator,
            action=SELLER_EXPORT_APPROVED.name,
            subject=subject,
            since=since,
            limit=1,
        )
        if request is None or [approval.database_login for approval in approvals] != [request.login]:
            ask = command_line("seller request-export", self.shop, self.seller, why="REASON")
            raise BadUsage(
                f"HOLDFAST_ENCRYPTION_KEY is not set, and {context.operator} has no approved export of this"
                f" seller: run `{ask}`"
            )
        context.record(SELLER_EXPORTED, subject, {"approved_in_proposal": approvals[0].proposal_id})
        vault = context.session.vault
        return {
            name: [*read_section(connection, vault, self.shop, self.seller, name, internal=self.internal)]
            for name in ENCRYPTED_SECTIONS
        }
