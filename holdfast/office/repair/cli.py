"""`holdfast recover`: recovery after a database restore or failover."""

from collections.abc import Mapping, Sequence
from dataclasses import asdict
from datetime import datetime
from functools import partial
from pathlib import Path
from typing import Final

import typer

from accounting.actions.policy import Resource
from accounting.errors import FAILED, CommandFailed
from accounting.retention.erasure_list import read_erasures
from holdfast.cli.declarations import Group, subcommand
from holdfast.cli.options import JsonOption
from holdfast.cli.output import print_error, print_json, print_line, print_table
from holdfast.environment import Environment
from holdfast.office.repair.erasures import LostErasure, find_lost_erasures
from infra.postgres.states import LossState
from workers.ordering.lost_decision_store import CORRECTION_PROPOSED
from workers.recovery.data_loss_store import Loss, find_losses
from workers.recovery.decisions import Decision, DiscrepancyKind
from workers.recovery.release_pauses import remind_of_releases
from workers.recovery.restore_reconciliation import fetch_transfers, find_decisions
from workers.recovery.store import find_last_received
from workers.recovery.stream_gaps import REPUBLISH

RECOVER_GROUP = Group("recover", "Recover from data loss after a database restore or failover.")
RECOVER_IMPORT_GROUP = Group(
    "recover import", "Book transfers that the bank made but a database restore lost."
)


_STATES: Final[Mapping[LossState, str]] = {
    LossState.OPEN: "not replayed yet",
    LossState.REPLAYED: "replayed",
    LossState.ENDED: "ended",
}
_OF_EVENTS: Final = frozenset({DiscrepancyKind.EVENT_DISPLACED, DiscrepancyKind.PASSKEY_NOT_RESTORED})
# These have several lines, or a command to copy.
_LONG: Final = _OF_EVENTS | {DiscrepancyKind.DECISION_LOST, DiscrepancyKind.DECISION_OVERTAKEN}
_AFTER_REMEDY: Final = (
    "compare each lost event with the answer that its shop got: one that was rejected the first time too"
    " needs no remedy. If the shop does not recognize the newer event, treat its key as stolen. Holdfast"
    " cannot see that you have applied these remedies, so give `holdfast recover resume` the --override"
    " that it asks for"
)
_OF_PROPOSALS: Final[Mapping[str, str]] = {
    "refund_proposed": "propose each refund again: its sellers' shares wait for only one protection day",
    CORRECTION_PROPOSED: (
        "propose each correction again: its refund waits only until a day after `holdfast recover resume`"
    ),
}


@subcommand("recover report")
def report(*, json: JsonOption = False) -> None:
    """
    List what is still missing or inconsistent after a data loss; exits 1 if anything needs a decision.

    Compares all of the bank's transfers with those in the database, and prints each finding's remedy. Changes
    nothing.
    """
    environment = Environment(Resource.DATABASE)
    with environment.engine() as engine:
        listed, decisions = find_decisions(engine, partial(fetch_transfers, environment.settings))
    with environment.reading() as connection:
        losses = find_losses(connection)
        since = min((loss.since for loss in losses if loss.since), default=None)
        last_heard = find_last_received(connection, since)
        erasures = find_lost_erasures(connection, _read_erasures(environment.settings.archive_folder))
        paused = remind_of_releases(connection)
    if json:
        print_json(
            {
                "ok": not decisions,
                "forgotten": [asdict(loss) for loss in losses],
                "decisions": [asdict(decision) for decision in decisions],
                "last_heard": last_heard,
                "releases_paused": bool(paused),
                "lost_erasures": [asdict(erasure) for erasure in erasures],
            }
        )
    else:
        _print_text(losses, last_heard, decisions, listed)
        _print_erasures(erasures)
        for line in paused:
            print_line(line)
    if decisions:
        raise typer.Exit(FAILED)


def _read_erasures(archive_folder: Path | None) -> dict[str, datetime]:
    """Read retention's list of erasures; an unreadable one must not hold up a recovery."""
    try:
        return {} if archive_folder is None else read_erasures(archive_folder)
    except CommandFailed as error:
        print_error(f"warning: lost erasures may be missing from this report: {error}")
        return {}


def _print_text(
    losses: Sequence[Loss], last_heard: Mapping[str, datetime], decisions: Sequence[Decision], listed: int
) -> None:
    has_lost_events = any(decision.what in _OF_EVENTS for decision in decisions)
    states = {**_STATES, LossState.OPEN: "not replayed completely"} if has_lost_events else _STATES
    for loss in losses:
        print_line(f"data loss ({states[loss.state]}): {loss}")
        if loss.gap is not None:
            print_line(f"{loss.gap.warning}: {REPUBLISH}")
    if losses:
        print_table(("sender", "last message before the loss (UTC)"), list(last_heard.items()))
        if any(loss.state is LossState.OPEN for loss in losses) and not has_lost_events:
            print_line(
                "their messages from that period are lost: run `holdfast recover replay`, or ask each"
                " sender to resend"
            )
        _print_actions(losses)
    else:
        print_table(("sender", "last message (UTC)"), list(last_heard.items()))
        print_line(
            "no data loss is open; if you know of one that was not detected, ask each sender to resend its"
            " events from these times on"
        )
    if decisions:
        _print_decisions(decisions)
    else:
        print_line(f"nothing to decide: all {listed} of the bank's transfers are recorded with their outcome")
    if losses:
        print_line("then resume payouts with `holdfast recover resume`")


def _print_decisions(decisions: Sequence[Decision]) -> None:
    """Print each remedy once, and each lost event, outside the table, whose cells would cut them short."""
    remedies = list(dict.fromkeys(decision.remedy for decision in decisions))
    see = {remedy: f"see ({number})" for number, remedy in enumerate(remedies, start=1)}
    if others := [decision for decision in decisions if decision.what not in _LONG]:
        print_table(
            ("problem", "subject", "found", "what to do"),
            [(decision.what, decision.subject, decision.detail, see[decision.remedy]) for decision in others],
        )
    for decision in decisions:
        if decision.what in _LONG:
            print_line(f"{decision.what} {decision.subject}: {see[decision.remedy]}")
            for line in decision.detail.splitlines():
                print_line(f"  {line}")
    for number, remedy in enumerate(remedies, start=1):
        print_line(f"({number}) {remedy}")
    if any(decision.what in _OF_EVENTS for decision in decisions):
        print_line(_AFTER_REMEDY)


def _print_erasures(erasures: Sequence[LostErasure]) -> None:
    if erasures:
        print_table(
            ("lost erasure (UTC)", "shop", "seller"),
            [(erasure.erased_at, erasure.shop, erasure.seller) for erasure in erasures],
        )
        print_line("their data is back: run `holdfast seller erase` again once payouts are resumed")


def _print_actions(losses: Sequence[Loss]) -> None:
    """Print the lost operator actions, which a replay cannot restore."""
    gone = [action for loss in losses for action in loss.actions or ()]
    if gone:
        print_table(
            ("when (UTC)", "operator", "lost action", "subject"),
            [(action.at, action.operator, action.action, action.subject) for action in gone],
        )
        print_line("repeat those actions that still apply, starting with key revocations and pauses")
        for name, remedy in _OF_PROPOSALS.items():
            if any(action.action == name for action in gone):
                print_line(f"{name}: {remedy}")
    if any(loss.actions is None for loss in losses):
        print_line(
            "operator actions in that period are unknown: check shops, keys, limits, pauses, freezes,"
            " clawbacks, approvals, carry-overs and deposits. Ask shops for the events marked `by_operators`,"
            " and for the `seller.erased` events since the last run of retention"
        )
