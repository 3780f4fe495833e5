"""What a noun adds to the console's shared parts. It declares that as `DISPLAY` in its `display.py`."""

from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from functools import cache
from pkgutil import resolve_name

from sqlalchemy import Connection

from accounting.actions.form import Values
from holdfast.index import read_index


@dataclass(frozen=True, slots=True, kw_only=True)
class Subject:
    """A kind of record that the fields of any command's form may name."""

    rank: int
    """Where a form names several records, the lowest has the first facts, and the page to return to."""
    named_by: tuple[str, ...]
    """The fields that name such a record. `facts` and `page` apply if one of them is filled in."""
    fixed: tuple[str, ...] = ()
    """The fields that say which record a form is about, and so cannot be edited if its link gives them."""
    facts: Callable[[Connection, Values], Iterable[tuple[str, str]]] | None = None
    page: Callable[[Values], str] | None = None
    if_empty: str = ""
    """What it means to leave the field empty, if that widens the action."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Display:
    """A noun's words, links and helpers for templates."""

    labels: Mapping[str, Mapping[str, str]] = field(default_factory=dict)
    """By kind of record, the stored states and names that do not read well as words."""
    paths: Mapping[str, tuple[str, str]] = field(default_factory=dict)
    """By kind of record, its page and its owner's parameter there; `link_to` assumes `/KIND` and `shop`."""
    filters: Sequence[Callable[..., object]] = ()
    constants: Mapping[str, object] = field(default_factory=dict)
    subjects: Sequence[Subject] = ()
    confirmation: str = ""
    """A template that every form's confirmation page includes."""


@cache
def all_displays() -> Sequence[Display]:
    return [*map(resolve_name, read_index()["displays"])]
