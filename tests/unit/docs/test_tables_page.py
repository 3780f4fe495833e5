"""docs/reference/tables.md describes every table, from the comment above it."""

import re

import pytest

from infra.postgres.tables import metadata
from tools.tables_page import PAGE, describe_tables, with_tables


def test_the_page_is_up_to_date_and_has_every_table():
    page = PAGE.read_text()
    assert with_tables(page) == page, "run `make contract`"
    assert sorted(re.findall(r"^\| `(\w+)` \|", page, re.MULTILINE)) == sorted(metadata.tables)


def test_a_table_without_a_comment_is_refused():
    with pytest.raises(ValueError, match="the table b has no description"):
        describe_tables('# The first.\na = Table("a")\n\nb = Table(\n    "b",\n)\n')
