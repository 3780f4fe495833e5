"""Every page, anchor and heading of the manual that the product prints or names in a comment exists."""

import functools
import re
from pathlib import Path

import pytest

from tests.workflow_support.sources import PACKAGES
from tools.runbook_page import anchor_of

CHECKOUT = Path(__file__).parents[3]
_FOLDERS = (*PACKAGES, "examples", "clients/python", "tools", "bench", "one-machine")
_SKIPPED = {"node_modules", "__pycache__"}
_RUNBOOK = "docs/runbook.md"

_PATH = re.compile(r"(?<![\w/.-])(docs/[\w/.-]*\w)(?:#([\w-]+))?")
_TITLE_IN_PAGE = re.compile(r'\\?"([A-Z][^"\\]+)\\?" (?:in|of) (docs/[\w/-]+\.md|the runbook)')
_TITLE_IN_RUNBOOK = re.compile(r"\(runbook: ([A-Z]\w*\s[^)]+)\)")
# Between the parts of a string that continues on the next line.
_CONTINUATION = re.compile(r"""(["'])\n\s*f?\1""")


@pytest.fixture(scope="module")
def sources():
    files = (file for folder in _FOLDERS for file in (CHECKOUT / folder).rglob("*"))
    return {
        str(file.relative_to(CHECKOUT)): _CONTINUATION.sub("", file.read_text(errors="replace"))
        for file in files
        if file.is_file() and _SKIPPED.isdisjoint(file.parts)
    }


@functools.cache
def headings_of(page):
    prose = re.sub(r"(?ms)^ *```.*?^ *```", "", (CHECKOUT / page).read_text())
    return re.findall(r"(?m)^#+ (.*)", prose)


def anchors_of(page):
    return [anchor_of(heading) for heading in headings_of(page)]


def find_links(sources):
    return {(file, path, anchor) for file, text in sources.items() for path, anchor in _PATH.findall(text)}


def test_every_path_exists(sources):
    links = find_links(sources)
    assert len(links) > 50
    assert sorted((file, path) for file, path, _ in links if not (CHECKOUT / path).exists()) == []


def test_every_anchor_exists(sources):
    links = [(file, page, anchor) for file, page, anchor in find_links(sources) if anchor]
    assert links
    assert (
        sorted((file, page, anchor) for file, page, anchor in links if anchor not in anchors_of(page)) == []
    )


def test_every_quoted_heading_exists(sources):
    quoted = set()
    for file, source in sources.items():
        text = " ".join(source.split())
        for title, page in _TITLE_IN_PAGE.findall(text):
            quoted.add((file, _RUNBOOK if page == "the runbook" else page, title))
        quoted.update((file, _RUNBOOK, title) for title in _TITLE_IN_RUNBOOK.findall(text))
    assert len(quoted) > 10
    assert sorted((file, page, title) for file, page, title in quoted if title not in headings_of(page)) == []
