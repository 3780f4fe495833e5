"""Command failures: a one-line message for the operator and an exit code for scripts."""

from typing import Final

FAILED: Final = 1
BAD_USAGE: Final = 2


class CommandFailed(Exception):
    """The command is refused and rolled back; the message gives the cause and the next step, if any."""

    def __init__(self, message: str, *, exit_code: int = FAILED) -> None:
        super().__init__(message)
        self.exit_code = exit_code


class BadUsage(CommandFailed):
    """The command's arguments or settings are invalid."""

    def __init__(self, message: str) -> None:
        super().__init__(message, exit_code=BAD_USAGE)


class NotYet(CommandFailed):
    """The command is refused for now. If it was run as an approval, the proposal stays open."""


class Deferred(Exception):
    """A queued command has asked another process. `approvals` turns to other requests, and comes back."""


class ApprovalRequired(BadUsage):
    """
    The request needs two operators, and only one has made it.

    The `approvals` process turns it into a proposal, so only the owner's commands show the message.
    """

    def __init__(self, what: str) -> None:
        super().__init__(f"{what} needs two operators: give --second-operator")


def unknown(kind: str, sender_id: str) -> CommandFailed:
    """Build the refusal for a sender that is not registered."""
    remedy = "holdfast shop create" if kind == "shop" else "holdfast bank key add"
    return CommandFailed(f"{kind} {sender_id} is not registered; register it with `{remedy}`")


def one_line(error: BaseException) -> str:
    """Return the first line of an error's message, or its class name if the message is empty."""
    lines = [line.strip() for line in str(error).splitlines() if line.strip()]
    return lines[0] if lines else type(error).__name__
