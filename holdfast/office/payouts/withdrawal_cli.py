"""`holdfast withdrawal list`: withdrawals, and what each waits for."""

from enum import StrEnum
from typing import Annotated

import typer

from accounting.actions.policy import Resource
from accounting.amounts import money
from holdfast.cli.command_line import example
from holdfast.cli.declarations import Group, subcommand
from holdfast.cli.listing import OffsetOption, print_paging_hint, with_reason
from holdfast.cli.options import (
    JsonOption,
    OptionalShopOption,
    SellerOption,
)
from holdfast.cli.output import print_json, print_line, print_table
from holdfast.environment import Environment
from infra.postgres.engine import lift_time_outs
from schemas.reasons import Reason
from workers.payout.withdrawals.reviews.decisions import NEEDS_THE_KEY, NOT_CHECKED
from workers.query.listing.lists import ByTime, ListFilter
from workers.query.records.status import WithdrawalStatus
from workers.query.records.withdrawals import WITHDRAWALS

WITHDRAWAL_GROUP = Group("withdrawal", "List, review and resolve sellers' withdrawals.")


class WithdrawalChoice(StrEnum):
    """The values of `withdrawal list --state`: the states that `trace` shows, or all."""

    CHECKING = "checking"
    PENDING = "pending"
    REJECTED = "rejected"
    ACCEPTED = "accepted"
    UNKNOWN = "unknown"
    SUBMITTED = "submitted"
    SETTLED = "settled"
    FAILED = "failed"
    RETURNED = "returned"
    ALL = "all"


@subcommand("withdrawal list")
@example("--shop acme --seller s-1 --state settled")
def list_withdrawals(
    shop: OptionalShopOption = None,
    seller: SellerOption = None,
    *,
    state: Annotated[WithdrawalChoice, typer.Option(help="Only in this state.")] = WithdrawalChoice.PENDING,
    limit: Annotated[
        int | None,
        typer.Option(min=1, max=10_000, help="Maximum number of rows.", show_default="all pending, else 100"),
    ] = None,
    offset: OffsetOption = 0,
    json: JsonOption = False,
) -> None:
    """List pending withdrawals, oldest first; other states are listed newest first."""
    pending = state is WithdrawalChoice.PENDING
    if limit is None and not pending:
        limit = 100
    with Environment(Resource.DATABASE).reading() as connection:
        # Final states have no index.
        lift_time_outs(connection)
        wanted = None if state is WithdrawalChoice.ALL else state.value
        only = ListFilter(shop, seller, wanted, limit=limit, offset=offset, for_operators=True)
        rows = [*WITHDRAWALS.read(connection, only, ByTime(oldest="reserved_at" if pending else None))]
    if json:
        print_json([_describe_withdrawal(row) for row in rows])
    elif not rows:
        print_line(
            "no withdrawal is pending; --state all shows the others" if pending else "no withdrawal matches"
        )
    else:
        _print_withdrawals(rows, pending=pending)
        if any(row.warnings is not None for row in rows):
            print_line(f"not checked here: {NEEDS_THE_KEY}. The first `withdrawal approve` checks these")
        print_paging_hint(len(rows), limit=limit, offset=offset)


def _describe_withdrawal(withdrawal: WithdrawalStatus) -> dict[str, object]:
    return {
        "shop": withdrawal.shop_id,
        "withdrawal": withdrawal.withdrawal_id,
        "seller": withdrawal.seller_id,
        "amount": withdrawal.amount_minor,
        "currency": withdrawal.currency,
        "destination_id": withdrawal.destination_id,
        "destination": withdrawal.destination,
        "state": withdrawal.state,
        "reason": withdrawal.pending_reason or withdrawal.reason,
        "over_limit": withdrawal.over_limit,
        "name_mismatch": withdrawal.name_mismatch,
        "frozen": withdrawal.awaits_unfreezing,
        "until": withdrawal.until,
        "requested_at": withdrawal.requested_at,
        "since": withdrawal.reserved_at,
        "proposed": withdrawal.proposed,
        "proposed_by": withdrawal.proposed_by,
        "proposed_why": withdrawal.proposed_why,
        "warnings": [warning.cause for warning in withdrawal.warnings or ()],
        "not_checked": [] if withdrawal.warnings is None else NOT_CHECKED,
    }


def _print_withdrawals(rows: list[WithdrawalStatus], *, pending: bool) -> None:
    def status(row: WithdrawalStatus) -> tuple[str, ...]:
        if pending:
            return _waits_for(row), f"{row.proposed_by}: {row.proposed}" if row.proposed else ""
        return (with_reason(row.state, _causes(row) or row.pending_reason or row.reason),)

    print_table(
        (
            "since (UTC)" if pending else "requested (UTC)",
            "shop",
            "withdrawal",
            "seller",
            "amount#",
            "to",
            *(("waits for", "first decision") if pending else ("state",)),
        ),
        [
            (
                row.reserved_at if pending else row.requested_at,
                row.shop_id,
                row.withdrawal_id,
                row.seller_id,
                money(row.amount_minor, row.currency),
                row.destination,
                *status(row),
            )
            for row in rows
        ],
    )


def _waits_for(row: WithdrawalStatus) -> str:
    if row.awaits_unfreezing:
        what = "the end of the seller's freeze"
    else:
        what = "review" if row.pending_reason == Reason.OVER_LIMIT else f"{row.until:%Y-%m-%d %H:%M:%S} UTC"
    return with_reason(what, _causes(row))


def _causes(row: WithdrawalStatus) -> str:
    return ", ".join(warning.cause for warning in row.warnings or ())
