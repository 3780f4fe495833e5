"""Every field of the published documents has a description."""

import json
from pathlib import Path

import pytest

from holdfast.gateway.resources import ListedOrder, SellerProfile
from schemas.json_schemas import schema_of
from schemas.outgoing import RefundRejected, SellerDebtPaid
from schemas.questions import StatementRequested

# test_generated_contract.py checks that these files are up to date.
DOCS = Path(__file__).parents[3] / "docs"


def find_fields(node, path=""):
    """Yield the path and the description of each property and parameter."""
    if isinstance(node, list):
        node = dict(enumerate(node))
    if not isinstance(node, dict):
        return
    for name, field in node.get("properties", {}).items():
        yield f"{path}/{name}", field.get("description")
    if node.get("in") in ("query", "header"):
        yield f"{path}/{node['name']}", node.get("description")
    for name, child in node.items():
        yield from find_fields(child, f"{path}/{name}")


@pytest.mark.parametrize("pattern", ["openapi.json", "asyncapi.json", "schemas/*.json"])
def test_every_field_has_a_description(pattern):
    documents = {file.name: json.loads(file.read_text()) for file in DOCS.glob(pattern)}
    fields = dict(find_fields(documents))
    assert len(fields) > 1_000
    undescribed = [path for path, description in fields.items() if not description]
    assert undescribed == [], "write a docstring below the field, or use a type of schemas/shared_fields.py"


def describe(model, field):
    return schema_of(model, refuse_unknown=False)[0]["properties"][field]["description"]


def test_required_and_optional_fields_get_their_types_description():
    assert describe(ListedOrder, "order_id") == "The shop's id of the order."
    assert describe(RefundRejected, "order_id") == "The shop's id of the order."


def test_docstring_describes_its_field():
    assert describe(SellerDebtPaid, "amount") == "What was repaid."
    assert describe(SellerProfile, "accounts") == "The seller's bank accounts."


def test_redeclared_field_inherits_its_docstring():
    assert describe(ListedOrder, "state") == "The current state."


def test_field_with_an_alias_is_described():
    assert describe(StatementRequested, "from") == "The start of the period."
