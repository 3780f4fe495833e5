"""The documentation builds as a site, strictly, and every page has its place in it."""

import json
import os
import re
import subprocess
import sys
from html import unescape
from pathlib import Path
from typing import Any

import pytest
import yaml

pytestmark = pytest.mark.system

CHECKOUT = Path(__file__).parents[3]
DOCS = CHECKOUT / "docs"


class _Loader(yaml.SafeLoader):
    """Reads mkdocs.yml, whose own tags name Python objects; here they are only text."""


_Loader.add_multi_constructor("tag:yaml.org,2002:python/", lambda _loader, suffix, _node: suffix)


def _pages(entry: Any) -> list[str]:
    if isinstance(entry, str):
        return [entry]
    parts = entry.values() if isinstance(entry, dict) else entry
    return [page for part in parts for page in _pages(part)]


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The site, built strictly: a broken link, a missing anchor or an unknown page fails the build."""
    folder = tmp_path_factory.mktemp("site")
    ran = subprocess.run(
        [sys.executable, "-m", "mkdocs", "build", "--strict", "--quiet", "--site-dir", str(folder)],
        cwd=CHECKOUT,
        env={**os.environ, "NO_MKDOCS_2_WARNING": "1"},
        capture_output=True,
        text=True,
        check=False,
    )
    assert ran.returncode == 0, ran.stdout + ran.stderr
    return folder


def test_site_loads_no_external_resources_and_can_search_offline(site: Path) -> None:
    index_page = (site / "index.html").read_text()
    loaded = re.findall(r"<(?:script|link|img)[^>]+(?:src|href)=\"?(https?://[^\s\">]+)", index_page)
    assert loaded == []
    assert "iframe-worker" in index_page
    assert (site / "search" / "search_index.js").is_file()


def test_site_contains_no_python_files(site: Path) -> None:
    assert [path.name for path in site.rglob("*") if path.name == "__pycache__" or path.suffix == ".py"] == []


def test_copy_button_copies_commands_without_their_output(site: Path) -> None:
    pages = "".join((site / name).read_text() for name in ("start/quick-start.html", "shops/http.html"))
    copied = [unescape(attribute) for attribute in re.findall(r'data-copy="([^"]*)"', pages)]
    assert {"HOLDFAST_PROTECTION_DAY_SECONDS=3 make up", "python examples/first_payout.py"} <= set(copied)
    curl = next(command for command in copied if "/v1/order.paid" in command)
    assert "buyer_id" in curl, "a command goes on behind a backslash"


def test_the_site_shows_the_changelog_and_the_upgrade_page_links_to_it(site: Path) -> None:
    changelog = (site / "operate/upgrade-notes.html").read_text()
    assert 'id="before-you-upgrade"' in changelog
    assert 'href="../reference/systems.html#python"' in changelog.split("<article")[1]
    upgrade = (site / "operate/upgrade.html").read_text()
    assert '<a href="upgrade-notes.html">changelog</a>' in upgrade


def test_every_page_has_a_place_in_the_navigation() -> None:
    nav = yaml.load((CHECKOUT / "mkdocs.yml").read_text(), Loader=_Loader)["nav"]  # noqa: S506
    placed = set(_pages(nav))
    written = {str(page.relative_to(DOCS)) for page in DOCS.rglob("*.md")}
    assert written == placed, "give each new page of docs/ a line under `nav` in mkdocs.yml"


def search_entries(site):
    index = json.loads((site / "search/search_index.json").read_text())
    return {entry["location"]: entry for entry in index["docs"]}


def test_search_leaves_out_the_changelog(site):
    pages = {location.partition("#")[0] for location in search_entries(site)}
    assert "operate/upgrade.html" in pages
    assert "operate/upgrade-notes.html" not in pages


def test_search_weights_reference_and_internals_below_the_guides(site):
    entries = search_entries(site)
    assert entries["reference/contract.html"]["boost"] == 0.2
    assert entries["internals/decisions.html"]["boost"] == 0.2
    assert "boost" not in entries["shops/refunds.html"]
