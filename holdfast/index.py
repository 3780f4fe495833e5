"""
Where each command and page is declared, so that a program imports only those that it uses.

`make contract` writes `index.json` from the declarations (`tools/index.py`). A target has the form
`package.module:name`.
"""

import json
from functools import cache
from pathlib import Path
from typing import Final, TypedDict

PATH: Final = Path(__file__).with_suffix(".json")


class Index(TypedDict):
    """The content of `index.json`. A subcommand or group is named by its words, such as `shop key add`."""

    sections: dict[str, list[str]]
    """The top-level words, by their heading in `holdfast --help`."""
    summaries: dict[str, str]
    """The first paragraph of each top-level command's help."""
    groups: dict[str, str]
    """The help of each group."""
    subcommands: dict[str, str]
    """The target of each subcommand: a function, an operator command or a `CustomCommand`."""
    commands: dict[str, str]
    """The target of each operator command, by the name that stored requests use."""
    actions: list[str]
    """The modules that declare kinds of action."""
    records: dict[str, str]
    """By the name of an option, the target that reads its record for a proposal's approver."""
    pages: list[str]
    """The target of each tuple of the console's routes."""
    displays: list[str]
    """The target of what each noun adds to the console's shared parts."""
    todo: dict[str, str]
    """The target of each kind of to-do item, by its name."""


@cache
def read_index() -> Index:
    """Return the index; callers must not change it."""
    index: Index = json.loads(PATH.read_bytes())
    return index
