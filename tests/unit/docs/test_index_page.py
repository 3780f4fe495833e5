"""docs/index.md lists the site's navigation, for readers of the repository."""

import re

from tools.index_page import DOCS, PAGE, with_index


def test_the_index_equals_the_one_generated_from_the_navigation():
    page = PAGE.read_text()
    assert with_index(page) == page, "run `make contract`"


def test_the_generated_index_links_every_other_page_once():
    index = with_index("<!-- pages: begin -->\n<!-- pages: end -->")
    linked = [DOCS / target for target in re.findall(r"\]\((.+?)\)", index)]
    assert sorted([PAGE, *linked]) == sorted(DOCS.rglob("*.md"))
