"""`holdfast/index.json` lists every command and page, wherever its file is."""

from copy import copy
from importlib import import_module

import pytest

from accounting.actions.command import Command
from accounting.actions.policy import Approval, Policy
from holdfast import index as stored
from holdfast.office.cards.actions import LOSS_DISMISSED
from holdfast.office.cards.todo import UNNAMED_LOSSES
from tools import index


def declare(monkeypatch, name):
    """Define a command in a module whose name does not say that it has commands."""
    module = import_module("holdfast.office.sellers.figures")
    body = {"policy": Policy(name, Approval.TWO), "__module__": module.__name__}
    monkeypatch.setattr(module, "Added", type("Added", (Command,), body), raising=False)


def test_index_is_up_to_date():
    assert index.render(index.build_index()) == stored.PATH.read_text(), "run `make contract`"


def test_command_is_found_in_any_file_of_the_back_office(monkeypatch):
    declare(monkeypatch, "seller greet")
    assert index.build_index()["subcommands"]["seller greet"] == "holdfast.office.sellers.figures:Added"


@pytest.mark.parametrize(
    ("name", "message"),
    [
        ("seller freeze", "is declared twice"),
        ("seller letter send", "has no group"),
        ("greet", "is in no section"),
    ],
)
def test_command_without_a_place_of_its_own_is_refused(monkeypatch, name, message):
    declare(monkeypatch, name)
    with pytest.raises(SystemExit, match=message):
        index.build_index()


@pytest.mark.parametrize(("kind", "home"), [(LOSS_DISMISSED, "actions.py"), (UNNAMED_LOSSES, "todo.py")])
def test_kind_outside_its_module_is_refused(monkeypatch, kind, home):
    monkeypatch.setattr("holdfast.office.sellers.figures.ADDED", copy(kind), raising=False)
    with pytest.raises(SystemExit, match=f"figures:ADDED .* `{home}`"):
        index.build_index()
