"""`python -m tools.commands_page`: generate the pages of commands and roles."""

from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Any

import typer.main

from accounting.actions.policy import Approval, Area, Policy, Role
from holdfast.approvals.catalogue import all_policies
from holdfast.cli import app as cli
from holdfast.command_names import released_name
from tools.generated_table import table, with_generated

PAGE = Path(__file__).parents[1] / "docs/reference/commands.md"
ROLES_PAGE = Path(__file__).parents[1] / "docs/finance/approvals.md"


def commands(group: Any = None, path: str = "") -> Iterator[tuple[str, Any]]:  # noqa: ANN401 - typer's own
    """Yield each `holdfast` command with its full name, such as `shop list`."""
    found: Any = group or typer.main.get_command(cli.build_app())
    for name, command in found.commands.items():
        words = f"{path} {name}".strip()
        if hasattr(command, "commands"):
            yield from commands(command, words)
        else:
            yield words, command


def _row(name: str, command: Any) -> tuple[str, str, str]:  # noqa: ANN401 - typer's own
    arguments = [(p.metavar or p.name).upper() for p in command.params if p.param_type_name == "argument"]
    summary = command.help.split("\n\n")[0]
    policy = all_policies().get(released_name(name))
    operators = policy.words if policy else ""
    return f"`{' '.join(['holdfast', name, *arguments])}`", summary, operators


def with_table(page: str) -> str:
    """Return the page with one row for each visible command: its summary and its approval policy."""
    rows = (_row(name, command) for name, command in sorted(commands()))
    return with_generated(page, "commands", table(("command", "purpose", "operators"), rows))


def with_roles(page: str) -> str:
    """Return the page with the commands that each role may run or approve."""
    visible = sorted(name for name, _ in commands())
    policies = {name: policy for name in visible if (policy := all_policies().get(released_name(name)))}
    # The database checks the role of a stop: `admin` for one of the settings, and otherwise none.
    stops = {name: policy for name, policy in policies.items() if policy.approval is Approval.STOP}
    open_stops = [name for name, policy in stops.items() if policy.area is not Area.SETTINGS]
    of_area: dict[Area, dict[str, Policy]] = {area: {} for area in Area}
    for name, policy in policies.items():
        if policy.is_queued or (name in stops and name not in open_stops):
            of_area[policy.area][name] = policy
    shared, settings = of_area.pop(Area.SENDERS), of_area.pop(Area.SETTINGS)
    [remaining] = of_area
    alone = {name: policy for name, policy in shared.items() if policy.approval is Approval.ONE}
    with_remarks = (f"`{name}`" + (f" ({one.words})" if one.remark else "") for name, one in alone.items())
    rows = (
        ("any", "stop, alone", _listed(open_stops)),
        (_roles(Area.SENDERS), "run alone", ", ".join(with_remarks)),
        (_roles(Area.SENDERS), "run and approve", _listed(name for name in shared if name not in alone)),
        (_roles(Area.SETTINGS), "run and approve", _listed(settings)),
        (_roles(remaining), "run and approve", "every other command that an operator's login can run"),
    )
    return with_generated(page, "roles", table(("role", "may", "commands"), rows))


def _roles(area: Area) -> str:
    return "any" if set(area.value) == set(Role) else _listed(area.value)


def _listed(names: Iterable[str]) -> str:
    return ", ".join(f"`{name}`" for name in names)


if __name__ == "__main__":
    for file, generate in ((PAGE, with_table), (ROLES_PAGE, with_roles)):
        file.write_text(generate(file.read_text()))
