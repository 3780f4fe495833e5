"""What approving each command does, for a proposal's title and the approver's button."""

from accounting.actions.context import Effect
from holdfast.approvals.catalogue import find_command
from holdfast.command_names import current_name


def _button(command: str) -> str:
    kind = find_command(command)
    return kind.button if kind else ""


def effect_of(command: str) -> str:
    """Return what approving a command does; any other is a proposal only because its author lacks a role."""
    return _button(command) or f"run {current_name(command)}"


def title_of(command: str, effect: Effect | None) -> str:
    """Return what a request asks for. A stored `shop add` registers a shop or changes its terms."""
    title = _button(command) or current_name(command)
    if command == "shop add" and effect:
        is_new = any(action["action"] == "shop_added" for action in effect)
        title = "register the shop" if is_new else "change the shop's terms"
    return title[:1].upper() + title[1:]
