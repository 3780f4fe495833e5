"""
Ties a request that ends or loosens a stop to the stop that its author saw.

Ada and Ben each propose to resume payouts, and Ada's proposal is approved. Days later, payouts are paused for
a theft. Ben's proposal must not end that pause, so it closed when the first one ended. A second pause of what
is already paused closes a proposal too, and so does a data loss, which may have erased such a pause.
"""

from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass
from datetime import datetime
from typing import Final

from sqlalchemy import Connection

from accounting.actions.command import Command, Rule
from accounting.actions.context import CommandSession
from accounting.actions.kinds import ActionKind
from accounting.actions.result import Result, moment
from accounting.actions.stop_store import PauseKind, find_later_data_losses, find_later_pauses
from accounting.actions.store import LoggedAction, find_later_actions
from accounting.errors import CommandFailed
from infra.postgres.engine import read_now

# How messages and the subjects of actions name `ALL_SHOPS`.
EVERY_SHOP: Final = "all shops"


@dataclass(frozen=True, slots=True)
class StopChange:
    """Something that started or ended a stop; `what` follows the name in `by`, as in "paused payouts"."""

    at: datetime
    by: str
    what: str
    reason: str = ""

    def __str__(self) -> str:
        reason = f" ({self.reason})" if self.reason else ""
        return f"{self.by} {self.what} at {moment(self.at)} UTC{reason}"


@dataclass(frozen=True, slots=True)
class Stop:
    """What a command ends, by the records that start and end it."""

    subject: str
    """Its subject in the action log."""
    actions: Mapping[ActionKind, str]
    """The operator actions that start or end it, each with its `StopChange.what`."""
    pauses: Collection[tuple[PauseKind, str]] = ()
    """The pauses that stop the same money, each with its shop or `ALL_SHOPS`. Workers start them too."""
    currency: str | None = None
    """For a limit: actions that name another currency do not concern it."""

    def select(self, actions: Sequence[LoggedAction]) -> list[LoggedAction]:
        """Return those of the later `actions` that concern this stop."""
        return [
            action for action in actions if action.details.get("currency", self.currency) == self.currency
        ]

    def require_unchanged(self, connection: Connection, proposal_id: int, proposed_at: datetime) -> None:
        """Refuse a request with the latest change of this stop that it has not made itself, if any."""
        changes = list(self._find_changes(connection, proposal_id, proposed_at))
        # A record from a clock that has since been set back would refuse every request until its time.
        now = read_now(connection)
        past = [change for change in changes if change.at <= now]
        latest = max(past, key=lambda change: change.at, default=None)
        if latest is not None:
            raise CommandFailed(
                f"nothing was done, because {latest}, after this was proposed. If it is still right, propose"
                " it again"
            )

    def _find_changes(
        self, connection: Connection, proposal_id: int, since: datetime
    ) -> Iterator[StopChange]:
        what = {kind.name: text for kind, text in self.actions.items()}
        later = find_later_actions(connection, self.subject, what.keys(), since=since)
        of_others = [action for action in later if action.proposal_id != proposal_id]
        for action in self.select(of_others):
            yield StopChange(action.acted_at, action.operator, what[action.action], action.reason)

        for pause in find_later_pauses(connection, self.pauses, since=since):
            yield StopChange(pause.paused_at, pause.paused_by, pause.kind.as_event, pause.reason)

        for found_at in find_later_data_losses(connection, since=since):
            yield StopChange(found_at, "holdfast", "recorded a data loss")


class EndsStop(Command):
    """
    A command that ends or loosens a stop. Its request fails if that stop has ended or begun again since.

    The check follows `execute`, in its transaction. So whatever starts the stop must take a lock that
    `execute` takes too, and leave a record, even if the stop is already in force. Then either the check sees
    it, or it starts after the commit.
    """

    @property
    def stop(self) -> Stop:
        raise NotImplementedError

    def run(
        self, session: CommandSession, *, within: Connection | None = None, rule: Rule | None = None
    ) -> Result:
        result = super().run(session, within=within, rule=rule)
        if session.request is not None and within is not None:
            self.stop.require_unchanged(within, session.request.proposal_id, session.request.proposed_at)
        return result
