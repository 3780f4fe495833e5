"""
What an approver is shown of a proposal, besides its dry run and the command's `facts`.

A dry run says what a command changes. Records say what it is about, so that an approver can tell the wrong
entry or order from the right one. An option such as `order` brings its record with it (`shown_for`), and a
command adds its own in its `Review`. They are read from the stored options, which need not decode.
"""

from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass
from datetime import datetime
from typing import TYPE_CHECKING, Any, Final, Protocol

from sqlalchemy import Row, Table

from accounting.actions.result import utc
from accounting.actions.store import select_equal
from accounting.amounts import money
from ledger.ids import ShopId

if TYPE_CHECKING:
    # A dataclass would load a lazy import for its annotation, and `--help` builds a `Review`.
    from sqlalchemy import Connection

    from accounting.actions.context import Effect

# The most items of one list that are shown; the rest are counted.
MOST_SHOWN: Final = 20


@dataclass(frozen=True, slots=True)
class Record:
    """One thing that a proposal is about, with its labels and values."""

    title: str
    facts: list[tuple[str, str]]


def make_record(title: str, *facts: tuple[str, object]) -> Record:
    """Build a record without its empty facts."""
    return Record(
        title,
        [(name, utc(value) if isinstance(value, datetime) else str(value)) for name, value in facts if value],
    )


def in_words(name: str | None) -> str:
    return (name or "").replace("_", " ")


def nonzero(amount_minor: int | None, currency: str) -> str:
    """Format an amount; as nothing if it is 0, so that its fact is left out."""
    return money(amount_minor, currency) if amount_minor else ""


@dataclass(frozen=True, slots=True)
class Proposed:
    """A stored proposal, with the connection on which its records are read."""

    connection: Connection
    options: Mapping[str, Any]
    proposed_at: datetime
    effect: Effect

    @property
    def shop(self) -> ShopId:
        return ShopId(self.options.get("shop", ""))

    def values(self, name: str) -> list[str]:
        """Return the text that was given for an option, which may be repeatable. A flag has none."""
        given = self.options.get(name)
        return [value for value in (given if isinstance(given, list) else [given]) if isinstance(value, str)]

    def rows(self, table: Table, **equal: object) -> list[Row[Any]]:
        return [*self.connection.execute(select_equal(table, equal))]


OptionReader = Callable[[Proposed, str], Iterable[Record]]


def shown_for(*options: str) -> Callable[[OptionReader], OptionReader]:
    """Have a function read the records of each value of these options, whichever command has them."""

    def declare(read: OptionReader) -> OptionReader:
        vars(read)["shown_for"] = options
        return read

    return declare


class ProposalList(Protocol):
    """A proposal's items, which are too many for its page and can be downloaded."""

    @property
    def shop(self) -> ShopId: ...

    def export(self, connection: Connection) -> Any:  # noqa: ANN401 - `Export` is in a higher layer
        """Return the items as an `Export`."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Review:
    """What a command adds to the page of its proposals, and to `holdfast proposal show`."""

    records: Sequence[Callable[[Proposed], Iterable[Record]]] = ()
    """Its own records. They follow those of its options, and are never shortened."""
    title: Callable[[Effect], str] | None = None
    """What approving does, if that depends on the dry run; otherwise it is the command's `button`."""
    is_rejection: bool = False
    """Whether approving the proposal rejects something."""
    template: str = ""
    """Its own part of the proposal's page."""
    has_template: Callable[[Proposed], bool] | None = None
    """Whether that part applies to this proposal; by default it always does."""
    next_step: str = ""
    """What to do before approving on the command line. `{show}` is the command that shows the proposal."""
    caution: str = ""
    """A warning above the approver's button."""
    has_account: bool = False
    """Whether its `file` is a payout account, which the approver may have decrypted. Others are secrets."""
    result_subject: str = ""
    """
    For a batch, which can shrink at its approval: the option that is the subject of its action.

    Its executed proposals then show what was logged.
    """
    find_list: Callable[[Effect, Effect | None], ProposalList | None] | None = None
    """Returns its list, given the dry run's actions and any that `result_subject` has found."""
