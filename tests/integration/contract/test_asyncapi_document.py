"""The AsyncAPI document validates against AsyncAPI's official schema package for Node."""

import json
from pathlib import Path

from jsonschema import Draft7Validator

from tests.workflow_support.system import CHECKOUT


def test_committed_document_is_valid_under_the_official_asyncapi_schema(node_modules: Path) -> None:
    document = json.loads((CHECKOUT / "docs" / "asyncapi.json").read_text())
    schemas = node_modules / "@asyncapi" / "specs" / "schemas"
    schema = json.loads((schemas / f"{document['asyncapi']}-without-$id.json").read_text())
    validator = Draft7Validator(schema)
    assert [
        f"{list(error.absolute_path)}: {error.message[:200]}" for error in validator.iter_errors(document)
    ] == []
    # The check can fail: malformed channels and another version are refused.
    assert not validator.is_valid(document | {"channels": []})
    assert not validator.is_valid(document | {"asyncapi": "2.6.0"})
