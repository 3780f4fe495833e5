"""Every path below docs/ that the product prints, writes into a file or names in a comment exists."""

import re
from pathlib import Path

from tests.workflow_support.sources import PACKAGES

CHECKOUT = Path(__file__).parents[3]
_SUFFIXES = {
    ".py",
    ".sql",
    ".j2",
    ".yaml",
    ".yml",
    ".toml",
    ".html",
    ".js",
    ".json",
    ".md",
    ".service",
    ".sh",
}
_PATH = re.compile(rb"(?<![\w/.-])docs/[\w/.-]*\w")


def test_every_docs_path_mentioned_in_the_source_code_exists():
    files = [
        file
        for folder in (*PACKAGES, "examples", "clients/python/src", "tools", "bench", "one-machine")
        for file in (CHECKOUT / folder).rglob("*")
        if file.suffix in _SUFFIXES and "node_modules" not in file.parts
    ]
    named = {(file, path.decode()) for file in files for path in _PATH.findall(file.read_bytes())}
    assert len(named) > 50
    assert sorted((file, path) for file, path in named if not (CHECKOUT / path).exists()) == []


def test_every_anchor_that_the_machines_scripts_print_exists():
    scripts = "".join(file.read_text() for file in (CHECKOUT / "one-machine").glob("*.sh"))
    links = re.findall(r"(docs/[\w/-]+\.md)#([\w-]+)", scripts)
    assert links
    for page, anchor in links:
        headings = re.findall(r"(?m)^#+ (.*)", (CHECKOUT / page).read_text())
        anchors = [re.sub(r"[^\w -]", "", heading).lower().replace(" ", "-") for heading in headings]
        assert anchor in anchors
