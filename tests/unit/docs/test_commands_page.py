"""docs/reference/commands.md lists every command, and each follows the conventions that the page states."""

from pathlib import Path
from typing import Any

from accounting.actions.policy import Approval
from holdfast.approvals.catalogue import all_policies
from holdfast.command_names import current_name
from tests.workflow_support.dual_control import RETIRED
from tools.commands_page import ROLES_PAGE, commands, with_roles, with_table

PAGE = Path(__file__).parents[3] / "docs/reference/commands.md"

# These print only a status message; all other commands print data and take --json.
WITHOUT_JSON = {
    "contract write",
    "database roles",
    "console",
    "demo",
    "down",
    "migrate",
    "run",
    "topology apply",
    "up",
    "worker",
}


COMMANDS = dict(commands())
BY_CURRENT_NAME = {
    current_name(name): policy for name, policy in all_policies().items() if name not in RETIRED
}


def _options(command: Any) -> set[str]:
    return {option for parameter in command.params for option in parameter.opts}


def test_the_table_of_commands_is_up_to_date() -> None:
    page = PAGE.read_text()
    assert with_table(page) == page, "run `make contract` and commit what it writes"
    assert "| `holdfast doctor` |" in page
    assert BY_CURRENT_NAME.keys() <= COMMANDS.keys(), "run `make contract`"


def test_the_table_of_roles_is_up_to_date() -> None:
    page = ROLES_PAGE.read_text()
    assert with_roles(page) == page, "run `make contract` and commit what it writes"
    assert "| any | run and approve | `seller erase`," in page


def test_every_writing_command_declares_its_approval_policy() -> None:
    """A command counts as writing if it takes `--why`, or both `--operator` and `--by`."""
    options = {name: _options(command) for name, command in COMMANDS.items()}
    writing = {name for name, given in options.items() if "--why" in given or {"--operator", "--by"} <= given}
    of_servers = {
        name
        for name, policy in BY_CURRENT_NAME.items()
        if policy.approval in {Approval.OWNER, Approval.BROKER}
    }
    assert writing <= BY_CURRENT_NAME.keys(), "make each a `Command` in its subject's commands.py"
    assert BY_CURRENT_NAME.keys() - of_servers <= writing


def test_every_command_has_a_json_option_unless_exempted() -> None:
    assert {name for name, command in COMMANDS.items() if "--json" not in _options(command)} <= WITHOUT_JSON


def test_every_commands_help_shows_an_example(capsys) -> None:
    def help_of(name: str, command: Any) -> str:
        returned = command.get_help(command.context_class(command, info_name=f"holdfast {name}"))
        return returned + capsys.readouterr().out

    lacking = [
        name for name, command in COMMANDS.items() if "Example: holdfast" not in help_of(name, command)
    ]
    assert lacking == [], "give each an `example`"


def test_every_command_and_option_has_help_text() -> None:
    assert [name for name, command in COMMANDS.items() if not command.help] == []
    assert [
        (name, parameter.name)
        for name, command in COMMANDS.items()
        for parameter in command.params
        if parameter.param_type_name == "option" and not parameter.help
    ] == []


def test_commands_that_take_a_reason_also_take_an_operator() -> None:
    with_reason = {
        name: _options(command) for name, command in COMMANDS.items() if "--why" in _options(command)
    }
    assert with_reason
    assert [name for name, options in with_reason.items() if "--operator" not in options] == []
