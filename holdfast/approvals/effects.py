"""What approving each command does, for a proposal's title and the approver's button."""

from accounting.actions.context import Effect
from holdfast.approvals.catalogue import find_command
from holdfast.approvals.records import review_of
from holdfast.command_names import current_name


def _button(command: str) -> str:
    kind = find_command(command)
    return kind.button if kind else ""


def effect_of(command: str) -> str:
    """Return what approving a command does; any other is a proposal only because its author lacks a role."""
    return _button(command) or f"run {current_name(command)}"


def title_of(command: str, effect: Effect | None) -> str:
    """Return what a request asks for."""
    find_title = review_of(command).title
    title = find_title(effect) if find_title and effect else _button(command) or current_name(command)
    return title[:1].upper() + title[1:]
