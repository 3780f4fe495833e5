"""Replay or discard recorded messages, a page at a time."""

from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import closing
from dataclasses import replace
from enum import StrEnum
from typing import Annotated, Final
from uuid import UUID

from sqlalchemy import Connection

from accounting.actions import fields
from accounting.actions.command import PagedCommand
from accounting.actions.context import CommandSession, Context
from accounting.actions.fields import Argument, Option
from accounting.actions.form import Form
from accounting.actions.policy import Approval, Area, Policy, Resource
from accounting.actions.result import Result, Table
from accounting.actions.review import Review
from accounting.errors import ApprovalRequired, BadUsage, CommandFailed
from holdfast.office.repair.actions import MESSAGE_DISCARDED, MESSAGE_REPLAYED
from holdfast.office.repair.quarantine import store
from holdfast.office.repair.quarantine.records import read_messages
from holdfast.office.repair.quarantine.republishing import NotReplayable, replayed_message
from holdfast.office.repair.quarantine.store import Record, RecordFilter
from infra.messaging.recorded_messages import close_records
from infra.postgres.states import RecordState
from infra.rabbitmq.messages import Outgoing, PublishOutcome
from infra.rabbitmq.publisher import Publisher, UnencodableMessage
from infra.settings import Settings

# The batch size. It bounds the rows locked and the bodies (up to 1 MB each) held in memory.
_PAGE: Final = 64
_MAX_LISTED: Final = 1_000_000
# The headings of a list of records, and their keys.
_COLUMNS: Final = {
    "id": "id",
    "kind": "kind",
    "queue": "queue",
    "routing key": "routing_key",
    "reason": "reason",
    "detail": "detail",
    "state": "state",
    "seen#": "times_seen",
    "last seen (UTC)": "last_seen_at",
    "bytes#": "bytes",
}


class RecordKind(StrEnum):
    """Why a message was recorded: it was not authentic, failed too often, or its queue was missing."""

    QUARANTINE = "quarantine"
    DEAD_LETTER = "dead_letter"
    ORPHAN = "orphan"


def as_table(rows: Sequence[Mapping[str, object]]) -> Table:
    """Return the summaries of records as a table."""
    return Table(list(_COLUMNS), [[row[key] for key in _COLUMNS.values()] for row in rows])


class _OnRecords(PagedCommand):
    ids: Annotated[tuple[UUID, ...], Argument("[ID]...", "Record ids, as `quarantine list` shows them.")] = ()
    reason: Annotated[str | None, Option(help="Select all open messages with this reason.")] = None
    kind: Annotated[RecordKind | None, Option(help="Only of this kind.")] = None
    dry_run: Annotated[bool, Option(help="Only list the selected messages.")] = False
    why: fields.RequiredWhyOption

    def check(self) -> None:
        if bool(self.ids) == (self.reason is not None):
            raise BadUsage("select messages by one or more ids, or by --reason")
        if len(set(self.ids)) > _PAGE and not self.dry_run:
            raise BadUsage(f"give at most {_PAGE} ids, or select by --reason")

    def execute_directly(self, context: Context) -> Result | None:
        return self._list(context) if self.dry_run else None

    def execute(self, session: CommandSession) -> Result:
        if not self.dry_run:
            return self._close_selected(session)
        with session.transaction() as context:
            return self._list(context)

    def _close_selected(self, session: CommandSession) -> Result:
        raise NotImplementedError

    def _selection(self, session: CommandSession) -> RecordFilter:  # noqa: ARG002 - for `DiscardMessages`
        return RecordFilter(tuple(sorted(set(self.ids))), self.reason, self.kind)

    def _list(self, context: Context) -> Result:
        selection = self._selection(context.session)
        rows = store.find_records(context.connection, selection, state=RecordState.OPEN, limit=_MAX_LISTED)
        return Result(rows, [as_table(rows), f"{len(rows)} messages; nothing was done"])

    def _each_page(
        self, session: CommandSession, handle: Callable[[Context, Sequence[Record]], bool]
    ) -> None:
        """Pass the selected records to `handle`, a locked page per transaction, until it returns False."""
        selection = self._selection(session)
        after = None
        while True:
            with session.transaction() as context:
                records = store.lock_open(context.connection, selection, after=after, limit=_PAGE)
                if after is None:
                    _refuse_missing(context.connection, selection, records)
                if not records or not handle(context, records):
                    return
            after = records[-1].record_id


class ReplayMessages(_OnRecords):
    """
    Send quarantined or dead-lettered messages for processing again, after you have fixed the cause.

    A message that fails again returns to the quarantine, and its record is reopened.
    """

    policy = Policy(
        "quarantine replay", Approval.ONE, area=Area.SENDERS, uses=Resource.DATABASE | Resource.BROKER
    )
    example = "--reason bad_signature --why 'ticket 4711'"
    form = Form(
        "Replay a message",
        "It is published again, unchanged. If it fails again, it returns to the quarantine.",
        name="replay",
        omit=("reason", "kind", "dry_run"),
    )

    def _close_selected(self, session: CommandSession) -> Result:
        replayed = 0
        left_open = 0
        problems: set[str] = set()

        def replay(context: Context, records: Sequence[Record]) -> bool:
            nonlocal replayed, left_open
            outgoing = list(_composed(records, problems))
            accepted = _publish(session.settings, publisher, outgoing, problems)
            _close(context, accepted, RecordState.REPLAYED)
            replayed += len(accepted)
            left_open += len(records) - len(accepted)
            # If the broker is unavailable or lacks the topology, the next page would fail too.
            return bool(accepted or not outgoing)

        with closing(Publisher(str(session.settings.broker_url), name="holdfast-ops")) as publisher:
            self._each_page(session, replay)
        return Result(
            {"replayed": replayed, "left_open": left_open, "problems": sorted(problems)},
            f"{replayed} replayed, {left_open} left open",
            failure=f"{left_open} messages were not replayed: {'; '.join(sorted(problems))}"
            if left_open
            else None,
        )


class DiscardMessages(_OnRecords):
    """
    Discard quarantined or dead-lettered messages without processing them. Their records are kept.

    A message that a bank signed may report a credit or debit, so discarding it needs two operators.
    """

    policy = Policy(
        "quarantine discard",
        Approval.ONE,
        "discarding a message that a bank signed",
        area=Area.SENDERS,
        remark=", two for a bank's message",
    )
    example = "--reason bad_signature --why 'ticket 4711'"
    button = "discard the messages"
    review = Review(records=[read_messages])
    form = Form(
        "Discard a message",
        "It is closed without being processed. Discarding a bank's message needs two operators.",
        name="discard",
        omit=("reason", "kind", "dry_run"),
    )

    def _selection(self, session: CommandSession) -> RecordFilter:
        # An approval does not cover messages that arrived after the request.
        until = None if session.request is None else session.request.proposed_at
        return replace(super()._selection(session), until=until)

    def required_approval(self, context: Context) -> str | None:
        from_banks = store.count_from_banks(context.connection, self._selection(context.session))
        return self.policy.what if from_banks and not self.dry_run else None

    def _close_selected(self, session: CommandSession) -> Result:
        def discard(context: Context, records: Sequence[Record]) -> bool:
            # Again under the locks: a bank's message may have been recorded since.
            page = RecordFilter(tuple(record.record_id for record in records))
            if context.approver is None and store.count_from_banks(context.connection, page):
                raise ApprovalRequired(self.policy.what)
            _close(context, records, RecordState.DISCARDED)
            return True

        self._each_page(session, discard)
        return Result({"discarded": len(session.actions)}, f"{len(session.actions)} discarded")


def _refuse_missing(connection: Connection, selection: RecordFilter, records: Sequence[Record]) -> None:
    """Refuse the whole command if any id is not an open record."""
    for record_id in sorted({*selection.record_ids} - {record.record_id for record in records}):
        row = store.find_record(connection, record_id)
        state = "unknown" if row is None else f"{row['state']}, not open"
        if row is not None and row["state"] == RecordState.OPEN:
            state = f"of kind {row['kind']}"
        raise CommandFailed(f"{record_id} is {state}; nothing was done")


def _close(context: Context, records: Sequence[Record], state: RecordState) -> None:
    if records:
        close_records(context.connection, [record.record_id for record in records], state=state)
        action = MESSAGE_REPLAYED if state is RecordState.REPLAYED else MESSAGE_DISCARDED
        context.record_each(action, [(str(record.record_id), record.details) for record in records])


def _composed(records: Sequence[Record], problems: set[str]) -> Iterator[tuple[Record, Outgoing]]:
    for record in records:
        try:
            yield record, replayed_message(record)
        except NotReplayable as error:
            problems.add(f"{record.record_id}: {error}")


def _publish(
    settings: Settings,
    publisher: Publisher,
    outgoing: Sequence[tuple[Record, Outgoing]],
    problems: set[str],
) -> list[Record]:
    """Publish with confirms; return the records that the broker confirmed."""
    accepted: list[Record] = []
    try:
        outcomes = publisher.publish(
            [message for _, message in outgoing],
            timeout_s=settings.publish_timeout_seconds,
        )
    except UnencodableMessage as error:
        # Their properties are untrusted: publish one by one to find the invalid message.
        outcomes = []
        for _, message in outgoing:
            try:
                outcomes += publisher.publish([message], timeout_s=settings.publish_timeout_seconds)
            except UnencodableMessage:
                outcomes.append(PublishOutcome.UNKNOWN)
        problems.add(f"properties that are invalid in AMQP ({error})")
    for (record, message), outcome in zip(outgoing, outcomes, strict=True):
        match outcome:
            case PublishOutcome.CONFIRMED:
                accepted.append(record)
            case PublishOutcome.UNKNOWN:
                problems.add(f"no publisher confirm from the broker at {settings.broker_place}")
            case PublishOutcome.REFUSED:
                problems.add(f"the queue bound to {message.routing_key} is full")
            case PublishOutcome.FORBIDDEN:
                problems.add(f"the user of HOLDFAST_BROKER_URL may not publish to {message.exchange}")
            case PublishOutcome.UNROUTABLE | PublishOutcome.MISSING:
                problems.add(f"no queue is bound to {message.routing_key}: run `holdfast topology apply`")
    return accepted
