"""A console or a seller page on each module's database, and one browser for all modules."""

import pytest

from tests.console.browser import chromium
from tests.integration.holdfast.console.office import open_office
from tests.workflow_support.running_system import system
from tests.workflow_support.seller_page import running_page

__all__ = ["system"]


@pytest.fixture(scope="module")
def office(database_url):
    with open_office(database_url) as office:
        yield office


@pytest.fixture(scope="module")
def page(system, tmp_path_factory):
    with running_page(system, tmp_path_factory.mktemp("sellers")) as page:
        page.accept_passkeys()
        yield page


@pytest.fixture(scope="module")
def open_tab():
    """A process can run only one Playwright at a time, and the next file may start its own."""
    with chromium() as open_tab:
        yield open_tab
