"""The commands that docs/operate/deploying.md shows, and a bank profile to run them with."""

import re
from pathlib import Path

from tests.workflow_support import iso_files

PAGE = Path(__file__).parents[4] / "docs/operate/deploying.md"
PROFILE = f"""
[bank]
id = "hausbank"
time_zone = "UTC"
[[accounts]]
id = "{iso_files.OURS}"
currency = "EUR"
holder = "The House"
[payments]
initiating_party = "The House"
every_seconds = 1
[statements]
every_business_day = false
[folders]
settle_seconds = 0
"""


def commands_under(heading: str) -> list[str]:
    """Return the commands of a section's first block, each on one line."""
    section = PAGE.read_text(encoding="utf-8").partition(f"## {heading}\n")[2]
    block = re.search(r"```console\n(.*?)```", section, re.DOTALL)[1]
    return [line.removeprefix("$ ") for line in re.sub(r"\\\n\s*", "", block).splitlines()]
