"""The guides' Python snippets pass mypy, and their example test passes on the sample events."""

import shutil
import subprocess
import sys

import pytest

from tests.workflow.python_shop import python_blocks
from tests.workflow_support.system import CHECKOUT

_GUIDES = CHECKOUT / "docs/shops"


def test_example_test_in_the_guide_passes_on_the_sample_events(tmp_path, monkeypatch):
    (tmp_path / "samples").symlink_to(CHECKOUT / "docs/examples")
    monkeypatch.chdir(tmp_path)
    block = python_blocks(_GUIDES / "integrate.md")[-1]
    names = {}
    exec(block, names)  # noqa: S102
    names["test_a_repeated_release_counts_once"]()


@pytest.mark.system
def test_snippets_pass_mypy(tmp_path):
    first = _GUIDES / "integrate.md"
    readme = CHECKOUT / "clients/python/README.md"
    # A page continues the program of the guide's first page, unless it is listed here.
    continues = {"integrate": [], "sellers": [readme]}
    for page in filter(python_blocks, _GUIDES.glob("*.md")):
        blocks = [
            block
            for source_page in (*continues.get(page.stem, [first]), page)
            for block in python_blocks(source_page)
        ]
        (tmp_path / f"page_{page.stem.replace('-', '_')}.py").write_text("".join(blocks))
    # Without the client's dependencies, which take many times as long to check.
    shutil.copytree(CHECKOUT / "clients/python/src/holdfast_client", tmp_path / "holdfast_client")
    options = ["--strict", "--no-site-packages", "--ignore-missing-imports", "--follow-imports=silent"]
    command = [sys.executable, "-m", "mypy", *options, *tmp_path.glob("page_*.py")]
    checked = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=False)
    assert checked.returncode == 0, checked.stdout + checked.stderr
