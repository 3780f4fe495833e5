"""Reads what the nouns and the commands declare about a proposal; see accounting/actions/review.py."""

from collections.abc import Iterator
from datetime import datetime
from pkgutil import resolve_name

from sqlalchemy import Connection

from accounting.actions.command import BaseCommand, Content
from accounting.actions.context import Effect
from accounting.actions.review import MOST_SHOWN, Proposed, Record, Review, make_record
from holdfast.approvals import store
from holdfast.approvals.catalogue import find_command
from holdfast.index import read_index
from infra.postgres.states import ProposalState


def review_of(command: str) -> Review:
    """Return what a stored request's command adds to its page; nothing if this release lacks the command."""
    return (find_command(command) or BaseCommand).review


def read_records(
    connection: Connection, *, command: str, content: Content, proposed_at: datetime, effect: Effect | None
) -> list[Record]:
    """Return the records of a proposal that `approvals` has validated; unknown ones are left out."""
    kind = find_command(command) or BaseCommand
    about = Proposed(connection=connection, options=content, proposed_at=proposed_at, effect=effect or ())
    named: list[Record] = []
    for record in _read_named(about, kind):
        if record not in named:
            named.append(record)
    if len(named) > MOST_SHOWN:
        named[MOST_SHOWN:] = [make_record("More", ("Not shown", f"{len(named) - MOST_SHOWN} records"))]
    return [*named, *(record for read in kind.review.records for record in read(about))]


def _read_named(about: Proposed, kind: type[BaseCommand]) -> Iterator[Record]:
    """Yield the records that the options name, in the order in which the command declares them."""
    readers = read_index()["records"]
    for option in kind.model_fields:
        for value in about.values(option) if option in readers else ():
            yield from resolve_name(readers[option])(about, value)


def find_done(
    connection: Connection, number: int, *, command: str, state: str, content: Content
) -> Effect | None:
    """Return an executed batch's action, or no action if it approved nothing. None for any other proposal."""
    option = review_of(command).result_subject if state == ProposalState.DONE else ""
    return store.find_logged_actions(connection, number, content[option]) if option else None
