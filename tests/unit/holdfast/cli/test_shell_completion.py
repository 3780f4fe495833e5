"""Shell completion offers commands, options, choices and event types."""

import pytest
from typer.testing import CliRunner

from holdfast.cli.app import build_app


def _completions(shell: str, line: str) -> set[str]:
    """Request completions as the function that `holdfast --show-completion` prints does."""
    arguments = line.split(" ")
    asking = {
        "bash": {"COMP_WORDS": line, "COMP_CWORD": str(len(arguments) - 1)},
        "zsh": {"_TYPER_COMPLETE_ARGS": line},
        "fish": {"_TYPER_COMPLETE_ARGS": line, "_TYPER_COMPLETE_FISH_ACTION": "get-args"},
    }[shell]
    ran = CliRunner().invoke(
        build_app(), prog_name="holdfast", env={"_HOLDFAST_COMPLETE": f"complete_{shell}", **asking}
    )
    assert ran.stderr == ""
    return set(ran.stdout.replace('"', " ").replace("\t", " ").replace(":", " ").split())


@pytest.mark.parametrize("shell", ["bash", "zsh", "fish"])
def test_commands_and_event_types_are_completed(shell: str) -> None:
    assert {"add", "list", "revoke"} <= _completions(shell, "holdfast shop key ")
    orders = _completions(shell, "holdfast contract schema order.")
    assert {"order.paid", "order.held"} <= orders
    assert "seller.enrolled" not in orders


def test_options_and_their_choices_are_completed() -> None:
    assert "--funding" in _completions("bash", "holdfast shop create acme --fu")
    assert _completions("bash", "holdfast shop create acme --funding ") == {"confirmed", "announced"}
