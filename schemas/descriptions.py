"""
The descriptions of fields: the docstring below a field, or else that of its type (`schemas.shared_fields`).

Pydantic can read such docstrings too, but would parse the source whenever a process imports a model. Here
only the generation of a JSON Schema does.
"""

import ast
import inspect
import sys
from functools import cache
from itertools import pairwise
from typing import override

from pydantic import BaseModel
from pydantic.json_schema import GenerateJsonSchema, JsonSchemaValue
from pydantic_core.core_schema import ModelSchema


class DescribedSchema(GenerateJsonSchema):
    """Generates JSON Schemas in which a field's docstring is its `description`."""

    @override
    def model_schema(self, schema: ModelSchema) -> JsonSchemaValue:
        generated = super().model_schema(schema)
        model: type[BaseModel] = schema["cls"]
        docstrings = field_docstrings(model)
        for name, field in model.model_fields.items():
            if name in docstrings:
                generated["properties"][field.alias or name]["description"] = docstrings[name]
        return generated


def field_docstrings(model: type[BaseModel]) -> dict[str, str]:
    """Return the docstrings by field name. A field without one inherits that of its base class."""
    docstrings: dict[str, str] = {}
    for base in reversed(model.__mro__):
        if issubclass(base, BaseModel) and base is not BaseModel:
            docstrings |= _read_module(base.__module__).get(base.__name__, {})
    return docstrings


@cache
def _read_module(name: str) -> dict[str, dict[str, str]]:
    """Return the fields' docstrings for each class of a module."""
    module = ast.parse(inspect.getsource(sys.modules[name]))
    return {node.name: _read_class(node) for node in module.body if isinstance(node, ast.ClassDef)}


def _read_class(definition: ast.ClassDef) -> dict[str, str]:
    docstrings = {}
    for pair in pairwise(definition.body):
        match pair:
            case ast.AnnAssign(target=ast.Name(id=name)), ast.Expr(value=ast.Constant(value=str(text))):
                docstrings[name] = " ".join(text.split())
    return docstrings
