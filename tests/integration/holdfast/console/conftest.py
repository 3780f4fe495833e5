"""A console on each module's database, and a logged-in client for each operator."""

import pytest

from tests.integration.holdfast.console.office import open_office


@pytest.fixture(scope="module")
def office(database_url):
    with open_office(database_url) as office:
        yield office


@pytest.fixture(scope="module")
def ada(office):
    with office.logged_in(office.ada) as browser:
        yield browser


@pytest.fixture(scope="module")
def ben(office):
    with office.logged_in(office.ben) as browser:
        yield browser


@pytest.fixture(scope="module")
def sam(office):
    with office.logged_in(office.sam) as browser:
        yield browser
