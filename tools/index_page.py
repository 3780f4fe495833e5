"""`python -m tools.index_page`: writes the list of all pages in docs/index.md from the site's navigation."""

import re
from pathlib import Path

import yaml

from tools.generated_table import with_generated

CHECKOUT = Path(__file__).parents[1]
DOCS = CHECKOUT / "docs"
PAGE = DOCS / "index.md"

# An entry of a tab in mkdocs.yml: a page's path, or one title with a page's path or a group's paths.
_Entry = str | dict[str, str | list[str]]


def _link(path: str) -> str:
    heading = re.search(r"^# (.+)$", (DOCS / path).read_text(), flags=re.MULTILINE)
    if heading is None:
        raise ValueError(f"docs/{path} has no title: begin it with '# '")
    return f"[{heading[1]}]({path})"


def _item(entry: _Entry) -> str:
    if isinstance(entry, str):
        return f"- {_link(entry)}\n"
    [(title, target)] = entry.items()
    if isinstance(target, str):
        return "" if DOCS / target == PAGE else f"- [{title}]({target})\n"
    links = " ·\n  ".join(map(_link, target))
    return f"- **{title}:**\n  {links}\n"


def with_index(page: str) -> str:
    """
    Return the page with a section for each tab of the navigation.

    Raises:
        ValueError: a page has no title.
    """
    navigation = yaml.safe_load((CHECKOUT / "mkdocs.yml").read_text())["nav"]
    sections = []
    for tab in navigation:
        [(title, entries)] = tab.items()
        sections.append(f"### {title}\n\n{''.join(map(_item, entries))}")
    return with_generated(page, "pages", "\n".join(sections))


if __name__ == "__main__":
    PAGE.write_text(with_index(PAGE.read_text()))
