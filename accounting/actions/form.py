"""What an operator command declares about its form in the console; its options are the fields."""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import KW_ONLY, dataclass, field

from sqlalchemy import Connection

# What a form's link gave, or what was typed into it, by field. Nothing in it has been validated.
Values = Mapping[str, str]


@dataclass(frozen=True, slots=True)
class Figures:
    """What the database holds for a form. An unknown record is left for the command to refuse."""

    # Labels and their values, shown after those of the records that the form names.
    facts: Sequence[tuple[str, str]] = ()
    _: KW_ONLY
    # Whether to leave those records' facts out.
    is_complete: bool = False
    # The currency of the form's amounts, if a record determines it.
    currency: str = ""
    # By field, the values that it offers, each with a label.
    choices: Mapping[str, Sequence[tuple[str, str]]] = field(default_factory=dict)


type ReadFigures = Callable[[Connection, Values], Figures]


@dataclass(frozen=True)
class Form:
    """A command's form. Without `text`, the command's help explains it."""

    title: str
    text: str = ""
    _: KW_ONLY
    # The last part of its URL; by default the command's name, with hyphens.
    name: str = ""
    labels: Mapping[str, str] = field(default_factory=dict)
    # Options that the form does not offer.
    omit: tuple[str, ...] = ()
    # Options that cannot be edited if the link gives them, besides the ids of the record.
    fixed: tuple[str, ...] = ()
    # Options of which the command takes one. If the link gives one, the form omits the others.
    either: tuple[str, ...] = ()
    figures: ReadFigures | None = None
    # The page that shows its effect; by default, or if this gives "", that of a record that the form names.
    page: str | Callable[[Values], str] = ""


def list_lines(text: str) -> list[str]:
    """Return the distinct values of a field that takes one on each line; an id keeps its spaces."""
    return [*dict.fromkeys(filter(None, text.splitlines()))]
