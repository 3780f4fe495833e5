"""The commands that the pages of docs/operate/ show, and a bank profile to run them with."""

import re
from pathlib import Path

from tests.workflow_support import iso_files

PAGES = Path(__file__).parents[4] / "docs/operate"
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


def read_page(page: str, heading: str = "") -> str:
    """Return the text of a page, or of one of its main sections."""
    text = (PAGES / page).read_text()
    return text.split(f"\n## {heading}\n")[1].partition("\n## ")[0] if heading else text


def commands_under(heading: str) -> list[str]:
    """Return the commands of a section's first block, each on one line."""
    pages = "".join(page.read_text() for page in PAGES.glob("*.md"))
    _, section = pages.split(f"# {heading}\n")
    block = re.search(r"```console\n(.*?)```", section, re.DOTALL)[1]
    return [line.removeprefix("$ ") for line in re.sub(r"\\\n\s*", "", block).splitlines()]
