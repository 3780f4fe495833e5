"""The tables of reasons and routes match the code."""

import re
from unittest.mock import Mock

import pytest

from holdfast.gateway.app import create_app
from tools.contract_pages import DOCS, PAGES


@pytest.mark.parametrize("path", PAGES, ids=lambda path: path.name)
def test_the_generated_table_is_up_to_date(path):
    page = path.read_text()
    assert page == PAGES[path](page), "run `make contract` and commit what it writes"


def test_the_table_of_routes_has_every_route_of_the_server():
    app = create_app(Mock(), proxies=(), sandbox={})
    served = {f"{method} {route.path}" for route in app.routes for method in route.methods - {"HEAD"}}
    page = (DOCS / "reference/http.md").read_text()
    assert sorted(re.findall(r"^\| \[?`(\w+ /v1/\S+?)`", page, re.MULTILINE)) == sorted(served)
