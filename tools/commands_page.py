"""`python -m tools.commands_page`: generate docs/reference/commands.md and the `--help` summaries."""

import json
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import typer.main

from holdfast.approvals.catalogue import all_policies
from holdfast.cli import app as cli
from holdfast.command_names import released_name
from tools.generated_table import table, with_generated

PAGE = Path(__file__).parents[1] / "docs/reference/commands.md"


def commands(group: Any = None, path: str = "") -> Iterator[tuple[str, Any]]:  # noqa: ANN401 - typer's own
    """Yield each visible `holdfast` command with its full name, such as `shop add`."""
    found: Any = group or typer.main.get_command(cli.build_app())
    for name, command in found.commands.items():
        if command.hidden:
            continue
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


def summaries() -> str:
    """Return the first paragraph of each top-level command's help, as JSON."""
    root: Any = typer.main.get_command(cli.build_app())
    found = {name: one.help.split("\n\n")[0] for name, one in root.commands.items() if not one.hidden}
    return json.dumps(found, indent=1, sort_keys=True) + "\n"


if __name__ == "__main__":
    cli.SUMMARIES.write_text(summaries(), encoding="utf-8")
    PAGE.write_text(with_table(PAGE.read_text(encoding="utf-8")), encoding="utf-8")
