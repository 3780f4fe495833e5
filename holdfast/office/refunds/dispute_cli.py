"""`holdfast dispute list`: disputes, and what each freezes."""

from collections.abc import Mapping
from enum import StrEnum
from typing import Annotated

import typer

from accounting.actions.policy import Resource
from accounting.amounts import money
from holdfast.cli.command_line import example
from holdfast.cli.declarations import Group, subcommand
from holdfast.cli.listing import OffsetOption, print_paging_hint, require_shop, with_reason
from holdfast.cli.options import (
    JsonOption,
    LimitOption,
    OptionalShopOption,
    OrderOption,
)
from holdfast.cli.output import print_json, print_table
from holdfast.environment import Environment
from ledger.ids import SellerId
from workers.query.listing.lists import ByTime, ListFilter
from workers.query.records.disputes import DISPUTES, Dispute

DISPUTE_GROUP = Group("dispute", "List disputes, and resolve them for a shop.")


class DisputeChoice(StrEnum):
    """The values of `dispute list --state`."""

    OPEN = "open"
    RESOLVED = "resolved"
    REJECTED = "rejected"
    CANCELLED = "cancelled"
    ALL = "all"


@subcommand("dispute list")
@example("--shop acme --overdue")
def list_disputes(
    shop: OptionalShopOption = None,
    order: OrderOption = None,
    *,
    state: Annotated[DisputeChoice, typer.Option(help="Only in this state.")] = DisputeChoice.OPEN,
    overdue: Annotated[
        bool,
        typer.Option("--overdue", help="Only disputes open for longer than HOLDFAST_DISPUTE_ALARM_SECONDS."),
    ] = False,
    limit: LimitOption = 100,
    offset: OffsetOption = 0,
    json: JsonOption = False,
) -> None:
    """List open disputes with their frozen amounts, oldest first; other states are listed newest first."""
    environment = Environment(Resource.DATABASE)
    with environment.reading() as connection:
        require_shop(connection, shop)
        only = ListFilter(
            shop,
            order=order,
            state=None if state is DisputeChoice.ALL else state.value,
            shown="overdue" if overdue else None,
            overdue_seconds=environment.settings.dispute_alarm_seconds,
            limit=limit,
            offset=offset,
        )
        sort = ByTime(oldest="opened_at" if state is DisputeChoice.OPEN else None)
        rows = [*DISPUTES.read(connection, only, sort)]
    if json:
        print_json([_describe_dispute(row) for row in rows])
        return
    print_table(
        ("opened (UTC)", "shop", "dispute", "order", "state", "frozen", "complaint"),
        [
            (
                row.opened_at,
                row.shop_id,
                row.dispute_id,
                row.order_id,
                with_reason(row.state, "overdue" if row.is_overdue else row.reason),
                _format_frozen(row.frozen, row.currency or ""),
                with_reason(row.complaint, _explain_freeze(row)),
            )
            for row in rows
        ],
    )
    print_paging_hint(len(rows), limit=limit, offset=offset)


def _explain_freeze(dispute: Dispute) -> str | None:
    if dispute.awaits_sellers:
        return "names no seller"
    if dispute.has_deduction:
        return "the booked lines do not cover it"
    return "awaits its line" if dispute.awaits_line_since else None


def _describe_dispute(dispute: Dispute) -> dict[str, object]:
    return {
        "shop": dispute.shop_id,
        "dispute": dispute.dispute_id,
        "order": dispute.order_id,
        "state": dispute.state,
        "reason": dispute.reason,
        "complaint": dispute.complaint,
        "case": dispute.case_id,
        "awaits_line_since": dispute.awaits_line_since,
        "awaits_sellers": dispute.awaits_sellers,
        "opened_at": dispute.opened_at,
        "resolved_at": dispute.resolved_at,
        "overdue": dispute.is_overdue,
        "frozen": dispute.frozen,
        "currency": dispute.currency,
    }


def _format_frozen(frozen_minor: Mapping[SellerId, int], currency: str) -> str:
    return ", ".join(
        f"{seller}: {money(amount_minor, currency)}" for seller, amount_minor in frozen_minor.items()
    )
