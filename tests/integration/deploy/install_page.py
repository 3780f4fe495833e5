"""The commands that docs/deploying.md shows."""

import re
from pathlib import Path

PAGE = Path(__file__).parents[3] / "docs" / "deploying.md"


def commands_under(heading: str) -> list[str]:
    """Return the commands of a section's first block, each on one line."""
    section = PAGE.read_text(encoding="utf-8").partition(f"## {heading}\n")[2]
    block = re.search(r"```console\n(.*?)```", section, re.DOTALL)[1]
    return [line.removeprefix("$ ") for line in re.sub(r"\\\n\s*", "", block).splitlines()]
