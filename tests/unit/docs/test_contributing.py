"""The operator command that CONTRIBUTING.md shows is the real one."""

import re

from tests.workflow_support.sources import ROOT


def test_each_line_of_the_example_is_in_the_file_that_it_names():
    section = (ROOT / "CONTRIBUTING.md").read_text().partition("### An operator command\n")[2]
    excerpts = re.findall(r"^\d\. `(\w+\.py)`.*?```python\n(.*?)```", section, re.DOTALL | re.MULTILINE)
    assert len(excerpts) == 3
    for file, excerpt in excerpts:
        source = (ROOT / "holdfast/office/cards" / file).read_text()
        assert [line for line in excerpt.splitlines() if line.strip() not in source] == []
