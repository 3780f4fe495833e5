"""docs/reference/settings.md is generated from the fields of `Settings`."""

import pytest

from tools.settings_page import PAGE, with_table


def test_the_table_of_settings_is_up_to_date():
    page = PAGE.read_text()
    assert with_table(page) == page, "run `make contract` and commit what it writes"
    assert "| `HOLDFAST_ENVIRONMENT` | `development` | `production` enables" in page


def test_generating_the_settings_table_fails_if_the_page_lacks_its_markers():
    with pytest.raises(ValueError, match="one pair of 'settings' markers"):
        with_table("# Settings\n")
