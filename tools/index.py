"""`python -m tools.index`: write `holdfast/index.json` from the declarations of commands and pages."""

import inspect
import json
from collections.abc import Iterator, Mapping
from importlib import import_module
from pkgutil import walk_packages
from typing import Final

from accounting.actions.command import BaseCommand
from accounting.actions.kinds import ActionKind
from holdfast.cli.declarations import CustomCommand, Group
from holdfast.command_names import current_name
from holdfast.index import PATH, Index
from holdfast.office.todo_list import TodoKind

_PACKAGES: Final = ("holdfast.approvals", "holdfast.cli.commands", "holdfast.office")
# The table of contents of `holdfast --help`.
_SECTIONS: Final = {
    "Try it locally": "demo up down status sandbox",
    "Get started": "init deploy migrate topology run worker doctor contract",
    "Daily finance work": "console suspense reconcile safeguarding withdrawal proposal",
    "Inspect": "todo balances statement report order trace audit chain actions",
    "Money": "payouts releases refund dispute loss clawback book",
    "Shops and banks": "shop seller bank provider events",
    "Administration": "operator limit keys database quarantine retention recover",
}


def _find_declarations() -> Iterator[tuple[str, object]]:
    """Yield the target and the value of each name that a module defines, whatever its file is called."""
    for package in _PACKAGES:
        for found in walk_packages(import_module(package).__path__, f"{package}."):
            for name, value in vars(import_module(found.name)).items():
                is_definition = inspect.isclass(value) or inspect.isfunction(value)
                if not is_definition or value.__module__ == found.name:
                    yield f"{found.name}:{name}", value


def _add_once(table: dict[str, str], words: str, value: str) -> None:
    if table.setdefault(words, value) != value:
        raise SystemExit(f"`{words}` is declared twice: as {table[words]}, and as {value}")


def _empty_index() -> Index:
    sections = {heading: words.split() for heading, words in _SECTIONS.items()}
    return Index(
        sections=sections,
        summaries={},
        groups={},
        subcommands={},
        commands={},
        actions=[],
        records={},
        pages=[],
        displays=[],
        todo={},
    )


def build_index() -> Index:
    """Import every module that may declare something, and list what it declares."""
    index = _empty_index()
    plain_commands = {}
    declarations = dict(_find_declarations())
    _check_home(declarations, ActionKind, "actions")
    _check_home(declarations, TodoKind, "todo")
    index["actions"] = _find_action_modules(declarations)
    index["records"] = _find_record_readers(declarations)
    for target, value in declarations.items():
        if isinstance(value, Group):
            _add_once(index["groups"], value.words, value.help)
        elif isinstance(value, CustomCommand):
            _add_once(index["subcommands"], current_name(value.kind.policy.name), target)
        elif inspect.isfunction(value) and (words := vars(value).get("words")):
            _add_once(index["subcommands"], words, target)
            if " " not in words:
                index["summaries"][words] = (inspect.getdoc(value) or "").split("\n\n")[0]
        elif inspect.isclass(value) and issubclass(value, BaseCommand) and "policy" in vars(value):
            _add_once(index["commands"], value.policy.name, target)
            if value.has_subcommand:
                plain_commands[current_name(value.policy.name)] = target
        else:
            _add_to_console(index, target, value)
    for words, target in plain_commands.items():
        index["subcommands"].setdefault(words, target)
    _check_places(index)
    return index


def _add_to_console(index: Index, target: str, value: object) -> None:
    if target.endswith(":ROUTES"):
        index["pages"].append(target)
    elif target.endswith(".display:DISPLAY"):
        index["displays"].append(target)
    elif isinstance(value, TodoKind) and ".todo:" in target:
        _add_once(index["todo"], value.name, target)


def _check_home(declarations: Mapping[str, object], kind: type, module: str) -> None:
    """Refuse a value that no module of this name has. Other modules import it, so its place decides."""
    declared = {target: value for target, value in declarations.items() if isinstance(value, kind)}
    at_home = {id(value) for target, value in declared.items() if f".{module}:" in target}
    for target, value in declared.items():
        if id(value) not in at_home:
            raise SystemExit(f"{target} would not be registered: declare it in `{module}.py`")


def _find_action_modules(declarations: Mapping[str, object]) -> list[str]:
    targets = (target for target, value in declarations.items() if isinstance(value, ActionKind))
    modules = {target.partition(":")[0] for target in targets}
    return sorted(module for module in modules if module.endswith(".actions"))


def _find_record_readers(declarations: Mapping[str, object]) -> dict[str, str]:
    readers: dict[str, str] = {}
    for target, value in declarations.items():
        for option in vars(value).get("shown_for", ()) if inspect.isfunction(value) else ():
            if readers.setdefault(option, target) != target:
                raise SystemExit(f"the option `{option}` has two readers: {readers[option]} and {target}")
    return readers


def _check_places(index: Index) -> None:
    listed = {word for words in index["sections"].values() for word in words}
    for words in (*index["subcommands"], *index["groups"]):
        group = words.rpartition(" ")[0]
        if group and group not in index["groups"]:
            raise SystemExit(f"`holdfast {words}` has no group: declare `Group({group!r}, …)` beside it")
        if not group and words not in listed:
            raise SystemExit(f"`holdfast {words}` is in no section of the help: add it in {__file__}")


def render(index: Index) -> str:
    """Return the content of `index.json`."""
    return json.dumps(index, indent=1) + "\n"


if __name__ == "__main__":
    # The console reads the index while it is imported, and the stored one may name what is gone.
    PATH.write_text(render(_empty_index()))
    PATH.write_text(render(build_index()))
