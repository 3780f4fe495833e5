"""`holdfast payouts`: list, pause and resume submissions to the bank."""

from dataclasses import asdict

from accounting.actions.policy import Resource
from accounting.actions.stops import EVERY_SHOP
from accounting.amounts import money
from holdfast.cli.command_line import example
from holdfast.cli.declarations import Group, subcommand
from holdfast.cli.listing import require_shop
from holdfast.cli.options import JsonOption, OptionalShopOption, SellerOption
from holdfast.cli.output import print_json, print_line, print_table
from holdfast.environment import Environment
from workers.payout.gate.decisions import GateReason
from workers.payout.gate.reports import is_unsent
from workers.payout.gate.store import find_open_transfers
from workers.payout.pauses.store import PayoutPause, find_data_loss_stops, find_pauses

PAYOUTS_GROUP = Group("payouts", "Pause and resume the submission of payouts and refunds to the bank.")


@subcommand("payouts list")
@example("--shop acme")
def list_unsent(
    shop: OptionalShopOption = None, seller: SellerOption = None, *, json: JsonOption = False
) -> None:
    """List the payouts and refunds that the bank does not have yet, oldest first, and what holds each."""
    with Environment(Resource.DATABASE).reading() as connection:
        require_shop(connection, shop)
        unsent = [
            transfer for transfer in find_open_transfers(connection, shop, seller) if is_unsent(transfer)
        ]
    if json:
        print_json(
            [
                {name: value for name, value in asdict(transfer).items() if name != "key"}
                for transfer in unsent
            ]
        )
    elif not unsent:
        print_line("nothing is unsent")
    else:
        print_table(
            ("since (UTC)", "kind", "shop", "id", "seller", "amount#", "stage", "verdict"),
            [
                (
                    transfer.since,
                    transfer.kind,
                    transfer.shop,
                    transfer.reference,
                    transfer.seller,
                    money(transfer.amount, transfer.currency),
                    transfer.stage,
                    f"{transfer.verdict} ({transfer.reason})" if transfer.reason else transfer.verdict,
                )
                for transfer in unsent
            ],
        )


@subcommand("payouts status")
def status(*, json: JsonOption = False) -> None:
    """Show what stops payouts: for which shops, since when, by whom and why, and how to end it."""
    with Environment(Resource.DATABASE).reading() as connection:
        pauses = [(pause, GateReason.PAUSED) for pause in find_pauses(connection)]
        for stop in find_data_loss_stops(connection):
            pause = PayoutPause(shop=None, paused_at=stop.since, paused_by="holdfast", reason=str(stop))
            pauses.append((pause, GateReason.DATA_LOSS))
    if json:
        print_json([asdict(pause) | {"stop": cause} for pause, cause in pauses])
    elif not pauses:
        print_line("nothing is paused")
    else:
        print_table(
            ("paused", "since (UTC)", "by", "why"),
            [
                (pause.shop or EVERY_SHOP, pause.paused_at, pause.paused_by, pause.reason)
                for pause, _ in pauses
            ],
        )
        for pause, cause in pauses:
            if cause is GateReason.PAUSED:
                whose = "for the shortfall" if pause.is_shortfall else f"of {pause.shop or EVERY_SHOP}"
                print_line(f"to end the pause {whose}: {pause.resume_command} --why TEXT")
