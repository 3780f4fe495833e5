"""`python -m tools.quick_start`: runs the commands in docs/start/quick-start.md and saves their output.

Run it after `make clean`; it leaves the installation stopped. A command followed by a comment is shown but
not run.
"""

import re
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import IO, cast

CHECKOUT = Path(__file__).parents[1]
PAGE = CHECKOUT / "docs/start/quick-start.md"
# What the commands leave in the checkout beside `.local/`.
_LEFT = "acme.holdfast.json"
_PART = re.compile(r"^```console\n(?P<block>.*?)^```", re.DOTALL | re.MULTILINE)
_COMMAND = re.compile(r"^\$ (?:.*\\\n)*.*$", re.MULTILINE)
_END = "-- end of output: "
# Exit codes for success or a negative result; any other code is a failure.
_ANSWERS = {"0", "1"}


class Shell:
    """One shell for the whole page, so that sourced variables persist."""

    def __init__(self) -> None:
        bash = subprocess.Popen(
            ["/bin/bash", "--noprofile", "--norc"],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            text=True,
            cwd=CHECKOUT,
        )
        self._commands, self._printed = cast("IO[str]", bash.stdin), cast("IO[str]", bash.stdout)

    def give(self, command: str) -> Iterator[str]:
        """Run a command and yield its output lines."""
        self._commands.write(f'{command}\necho "{_END}$?"\n')
        self._commands.flush()
        for line in self._printed:
            printed, ended, status = line.partition(_END)
            if ended:
                if status.strip() not in _ANSWERS:
                    raise SystemExit(f"the page is left as it was: `{command}` has failed")
                if printed:
                    yield f"{printed}\n"
                return
            yield line


def main() -> None:
    """Run the page's commands in order, and rewrite the page with their output."""
    shell = Shell()

    def run(part: re.Match[str]) -> str:
        shown = []
        for command in _COMMAND.findall(part["block"]):
            shown.append(f"{command}\n")
            if "  # " not in command:
                shown += shell.give(command.removeprefix("$ "))
        return f"```console\n{''.join(shown)}```"

    try:
        page = _PART.sub(run, PAGE.read_text())
    finally:
        list(shell.give("make down"))
        (CHECKOUT / _LEFT).unlink(missing_ok=True)
    # The performance page has this figure.
    PAGE.write_text(re.sub(r"ready after [\d.]+ s", "ready after … s", page))


if __name__ == "__main__":
    main()
