"""`holdfast recover replay`: replay the inbound messages that a restored database has lost."""

import time
from dataclasses import asdict
from datetime import datetime
from typing import Annotated

import typer

from accounting.actions.policy import Resource
from accounting.actions.result import Result
from accounting.errors import FAILED, CommandFailed
from holdfast.cli.command_line import example
from holdfast.cli.declarations import subcommand
from holdfast.cli.options import JsonOption, RequiredReasonOption, parse_instant
from holdfast.cli.output import print_json, print_line
from holdfast.cli.running import OperatorOption, print_result, submitting
from holdfast.environment import Environment
from holdfast.office.repair.commands import RequestReplay
from ledger.states import ReplayState
from workers.recovery.release_pauses import remind_of_releases
from workers.recovery.replay.coverage import find_gap
from workers.recovery.replay.store import (
    Replay,
    find_newest_replay,
)
from workers.recovery.stream_gaps import REPUBLISH, Gap

_POLL_SECONDS = 0.5
_CANNOT_COME_BACK = (
    "operator actions since then cannot be replayed (shops, keys, limits, clawbacks,"
    " approvals); `holdfast recover report` lists those that are known"
)

SinceOption = Annotated[
    datetime | None,
    typer.Option(
        "--since",
        help=(
            "The restore point (RFC 3339 or a date); default: the start of the detected loss. The"
            " replay also covers the minute before, and earlier messages that the database does"
            " not have."
        ),
        parser=parse_instant,
        metavar="TIME",
    ),
]
WaitOption = Annotated[bool, typer.Option("--wait/--no-wait", help="Show progress until the replay ends.")]
GiveUpOption = Annotated[
    bool, typer.Option("--cancel", help="Cancel the running replay, and pause releases.")
]


@subcommand("recover replay")
@example("--since 2026-12-01T00:00:00Z --why 'ticket 4711'")
def replay(
    why: RequiredReasonOption,
    operator: OperatorOption = None,
    *,
    since: SinceOption = None,
    wait: WaitOption = True,
    give_up: GiveUpOption = False,
    json: JsonOption = False,
) -> None:
    """
    Reprocess the shops' and banks' events that the database lost in a restore or failover.

    The relay process reads them from the copy that RabbitMQ keeps in a stream. Events that the database
    already has are skipped, so it is safe to repeat. Exits 1 if the stream does not reach back far enough or
    may have a gap, both of which pause releases, or if some events were displaced or not accepted.

    Expect about a minute for a few seconds of lost traffic, and longer if disputes, refunds or one seller's
    requests are frequent. The relay logs its progress as `replay_window_done` and `replay_wait_done`.
    """
    command = RequestReplay(since=since, give_up=give_up, why=why)
    with submitting(command) as me:
        requested = me.submit(command, name=operator)
    if isinstance(requested, Result) and (give_up or not json):
        print_result(requested, as_json=False)
    if give_up:
        return
    environment = Environment(Resource.DATABASE)
    done = _watch(environment, aloud=not json) if wait else _newest(environment)
    with environment.reading() as connection:
        gap = find_gap(connection)
        paused = remind_of_releases(connection)
    if json:
        print_json(asdict(done) | {"gap": gap and asdict(gap), "releases_paused": bool(paused)})
    elif done.state is ReplayState.FINISHED:
        _print_outcome(done, gap)
        for line in paused:
            print_line(line)
    if done.state is ReplayState.FINISHED and not (done.is_complete and done.not_taken == done.withheld == 0):
        raise typer.Exit(FAILED)


def _watch(environment: Environment, *, aloud: bool) -> Replay:
    """Poll until the newest replay finishes and return it; with `aloud`, print each change of progress."""
    told = ""
    while True:
        now = _newest(environment)
        line = now.progress
        if aloud and line != told:
            print_line(line)
        told = line
        if now.state is ReplayState.FINISHED:
            return now
        time.sleep(_POLL_SECONDS)


def _newest(environment: Environment) -> Replay:
    with environment.reading() as connection:
        found = find_newest_replay(connection)
    if found is None:
        raise CommandFailed(
            "the replay's record is gone, so the database has lost data again: check that only one server"
            " accepts writes, and run `holdfast recover replay` again"
        )
    return found


def _print_outcome(done: Replay, gap: Gap | None) -> None:
    print_line(f"{done.published} lost messages were replayed")
    if gap is not None:
        print_line(f"{gap.warning}: {REPUBLISH}. Payouts stay paused until `holdfast recover resume`")
    elif not done.is_complete:
        print_line(
            "the stream does not reach back far enough: ask shops to resend their events since"
            f" {done.since.isoformat()}, and banks their statements"
        )
    if done.not_taken:
        print_line(
            f"{done.not_taken} events were not accepted: see `holdfast recover report` for those that a"
            " newer event has displaced, and `holdfast quarantine list` for others"
        )
    if done.withheld:
        print_line(
            f"{done.withheld} withdrawals are withheld for insufficient funds: the relay's log"
            " lists them, and `holdfast recover report` shows which of them the bank has paid. Once their"
            " money is released or carried over again, repeat this command with the restore point as --since"
        )
    print_line(_CANNOT_COME_BACK)
