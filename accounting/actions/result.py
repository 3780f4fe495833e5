"""What a command returns. `holdfast.rendering` turns it into text or JSON."""

import shlex
from collections.abc import Sequence
from dataclasses import KW_ONLY, dataclass
from datetime import UTC, datetime

from accounting.errors import FAILED
from schemas.fields import format_rfc3339


@dataclass(frozen=True, slots=True)
class Table:
    """A table of text output; columns whose name ends in `#` are right-aligned numbers."""

    columns: Sequence[str]
    rows: Sequence[Sequence[object]]
    title: str | None = None


@dataclass(frozen=True, slots=True)
class Result:
    """A command's outcome. It is stored with the proposal, so it must hold no secret."""

    data: object
    """The JSON output: a dataclass, a mapping or a list of them."""
    text: str | Table | Sequence[str | Table]
    """The output for people; each string is one line."""
    _: KW_ONLY
    warning: str | None = None
    """A problem that does not fail the command. An approver sees it too."""
    failure: str | None = None
    """Why the command exits with 1 although its changes are committed."""
    not_before: datetime | None = None
    """The end of a proposal's notice period; its lifetime counts from then."""

    @property
    def exit_code(self) -> int:
        return 0 if self.failure is None else FAILED

    @property
    def message(self) -> str:
        """The line for standard error; empty if there is none."""
        return self.failure or (f"warning: {self.warning}" if self.warning else "")


def moment(instant: datetime | None) -> str:
    """Format a time in UTC at full precision, so that the order of events stays visible."""
    return (
        "" if instant is None else format_rfc3339(instant.astimezone(UTC)).replace("T", " ").replace("Z", "")
    )


def utc(instant: datetime) -> str:
    """Format a time to the second."""
    return f"{instant.astimezone(UTC):%Y-%m-%d %H:%M:%S} UTC"


def command_line(command: str, *arguments: object, **options: object) -> str:
    """Return a command line that a shell runs as printed, even if an id has spaces or begins with `-`."""
    words = [str(argument) for argument in arguments]
    option_words: list[str] = []
    for name, value in options.items():
        option_words += [f"--{name.replace('_', '-')}", str(value)]
    if any(word.startswith("-") for word in words):
        rest = [*option_words, "--", *words]
    else:
        rest = [*words, *option_words]
    return shlex.join(["holdfast", *command.split(), *rest])
