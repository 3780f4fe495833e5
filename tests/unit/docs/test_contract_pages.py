"""The tables of reasons, routes and test situations match the code."""

import ast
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


def test_sandbox_page_lists_the_expected_events_of_each_example_scenario():
    script = ast.parse((DOCS.parent / "examples/situations.py").read_text())
    page = (DOCS / "shops/test.md").read_text()
    rows = dict(re.findall(r"^\| `(\w+)` \|.*\|(.*)\|$", page, re.MULTILINE))
    situations = {
        node.name: ast.unparse(node)
        for node in script.body
        if isinstance(node, ast.FunctionDef) and ast.unparse(node.args) == "sandbox: Sandbox"
    }
    assert rows.keys() == situations.keys()
    for name, code in situations.items():
        expected = set(re.findall(r"'(.+?)'", "".join(re.findall(r"\.expect\((.*)\)", code))))
        row = re.sub(r"as for `(\w+)`", lambda other: rows[other[1]], rows[name])
        assert expected <= {"order.held", "order.funded", *re.findall(r"`(.+?)`", row)}, name
