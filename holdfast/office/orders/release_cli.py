"""`holdfast releases`: pause and resume the release of holds."""

from accounting.actions.policy import Resource
from accounting.actions.stops import EVERY_SHOP
from holdfast.cli.declarations import Group, subcommand
from holdfast.cli.options import JsonOption
from holdfast.cli.output import print_json, print_line, print_table
from holdfast.environment import Environment
from workers.escrow.interruptions.store import find_interruptions, find_outage_delay

RELEASES_GROUP = Group("releases", "Pause and resume the release of holds.")


@subcommand("releases status")
def status(*, json: JsonOption = False) -> None:
    """Show the pauses and outages that delay releases now, and until when."""
    with Environment(Resource.DATABASE).reading() as connection:
        interruptions = find_interruptions(connection)
        delay = find_outage_delay(connection)
    if json:
        print_json(interruptions)
    elif not interruptions:
        print_line("no pause or outage delays releases")
    else:
        print_table(
            ("cause", "shop", "since (UTC)", "ended (UTC)", "releases wait until (UTC)", "by", "why"),
            [
                (
                    interruption["cause"],
                    interruption["shop"] or EVERY_SHOP,
                    interruption["started_at"],
                    interruption["ended_at"],
                    interruption["waits_until"],
                    interruption["paused_by"],
                    interruption["reason"],
                )
                for interruption in interruptions
            ],
        )
        if delay:
            print_line(str(delay))
