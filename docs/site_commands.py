"""
MkDocs hooks: the site includes the changelog, search prefers the guides, and names in code stay whole.

Of a block that shows a terminal, the copy button copies what was typed, and not what came back.
"""

import posixpath
import re
from html import escape, unescape
from pathlib import Path
from typing import Any

from mkdocs.structure.pages import Page

_CHANGELOG = Path(__file__).parents[1] / "CHANGELOG.md"
# In the checkout this page only links to the changelog, which is outside of docs/.
_CHANGELOG_PAGE = "operate/upgrade-notes.md"
_CHANGELOG_LINK = re.compile(r"(?<=\]\()(?:\.\./)+CHANGELOG\.md")
# These pages repeat a word far more often than the guide that answers the reader's question.
_LOOK_UP_FOLDERS = ("reference/", "internals/")
_LOOK_UP_BOOST = 0.2
_CONSOLE = re.compile(r'<div class="language-console highlight"(>.*?</div>)', re.DOTALL)
_INLINE = re.compile(r"<code>([^<]+)</code>")
# Longer ones would not fit a phone.
_NAME = re.compile(r"\S*[-./_]\S{1,36}")
_WHOLE = r'<span class="name">\g<0></span>'
_TAG = re.compile(r"<[^>]+>")


def on_page_markdown(markdown: str, page: Page, **_: Any) -> str:  # noqa: ANN401 - MkDocs passes further arguments
    """Weight the page for search, show the changelog as a page, and lead other pages' links to that page."""
    if page.file.src_uri.startswith(_LOOK_UP_FOLDERS):
        page.meta["search"] = {"boost": _LOOK_UP_BOOST}
    if page.file.src_uri == _CHANGELOG_PAGE:
        page.meta["search"] = {"exclude": True}
        return _CHANGELOG.read_text().replace("](docs/", "](../")
    folder = posixpath.dirname(page.file.src_uri) or "."
    return _CHANGELOG_LINK.sub(posixpath.relpath(_CHANGELOG_PAGE, folder), markdown)


def on_page_content(html: str, **_: Any) -> str:  # noqa: ANN401 - MkDocs passes further arguments
    """Mark names that may not be broken, and put the commands of a block where the theme looks for them."""
    html = _INLINE.sub(lambda code: f"<code>{_NAME.sub(_WHOLE, code[1])}</code>", html)
    return _CONSOLE.sub(
        lambda block: (
            f'<div class="language-console highlight"'
            f' data-copy="{escape(_commands(unescape(_TAG.sub("", block[1][1:]))))}"{block[1]}'
        ),
        html,
    )


def _commands(shown: str) -> str:
    """Return the lines that follow a prompt, with their continuation lines."""
    commands: list[str] = []
    for line in shown.splitlines():
        if line.startswith("$ "):
            commands.append(line[2:])
        elif commands and commands[-1].endswith("\\"):
            commands.append(line)
    return "\n".join(commands)
