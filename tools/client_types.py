"""Writes the Python client's event types from the JSON Schemas: `python -m tools.client_types`."""

import keyword
from pathlib import Path
from typing import Final

from schemas.inbound import INBOUND
from schemas.json_schemas import JsonSchema, data_schema
from schemas.outgoing import OUTGOING
from schemas.questions import Question

MODULE: Final = Path(__file__).parent.parent / "clients/python/src/holdfast_client/event_types.py"
_SCALARS: Final = {"string": "str", "integer": "int", "boolean": "bool"}
_FIRST_LINES: Final = '''\
# Made by `make contract` from the JSON Schemas. Change schemas/, not this file.
# ruff: noqa: E501
# fmt: off
"""
The `data` of each event that Holdfast sends. Amounts are in minor units, and times are RFC 3339 text.

Annotate an event as `AnyEvent`, and a type checker knows `event.data` after a test of `event.type`.
Nothing is validated at run time, so the types, fields and values of a later release arrive too.
"""

from typing import Literal, NotRequired, TypedDict

from holdfast_client.events import TypedEvent
'''


def render() -> str:
    """Return the module's text."""
    classes: dict[str, str] = {}
    for type_ in sorted(OUTGOING):
        data, definitions = data_schema(type_, refer_to="")
        _add_class(_class_name(type_), data, definitions, classes)
    members = "\n    | ".join(f'TypedEvent[Literal["{one}"], {_class_name(one)}]' for one in sorted(OUTGOING))
    queries = "".join(f'    "{one}",\n' for one in sorted(INBOUND) if issubclass(INBOUND[one], Question))
    subjects = "".join(
        f'    "{one}": "{INBOUND[one].SUBJECT}",\n' for one in sorted(INBOUND) if INBOUND[one].SCOPE
    )
    last_lines = (
        f"type AnyEvent = (\n    {members}\n)\n\n"
        f"# The events that need a `request_id`.\nQUERIES = frozenset({{\n{queries}}})\n\n"
        f"# The id without which an event cannot be answered.\nSUBJECTS = {{\n{subjects}}}\n"
    )
    return "\n\n".join([_FIRST_LINES, *classes.values(), last_lines])


def _class_name(type_: str) -> str:
    return type_.replace(".", "_").title().replace("_", "")


def _add_class(
    name: str, schema: JsonSchema, definitions: dict[str, JsonSchema], classes: dict[str, str]
) -> None:
    """Add an object's `TypedDict` to `classes`, after those of its parts."""

    def annotate(part: JsonSchema) -> str:
        if referred := part.get("$ref"):
            if "properties" not in definitions[referred]:
                return annotate(definitions[referred])
            _add_class(referred, definitions[referred], definitions, classes)
            return str(referred)
        if "enum" in part:
            return "Literal[" + ", ".join(f'"{value}"' for value in part["enum"]) + "]"
        return f"list[{annotate(part['items'])}]" if part["type"] == "array" else _SCALARS[part["type"]]

    fields = {
        field: annotate(part) if field in schema["required"] else f"NotRequired[{annotate(part)}]"
        for field, part in schema["properties"].items()
    }
    if any(map(keyword.iskeyword, fields)):
        lines = "".join(f'    "{field}": {annotation},\n' for field, annotation in fields.items())
        text = f'{name} = TypedDict("{name}", {{\n{lines}}})\n'
    else:
        lines = "".join(f"    {field}: {annotation}\n" for field, annotation in fields.items())
        text = f"class {name}(TypedDict):\n{lines}"
    if classes.setdefault(name, text) != text:
        raise ValueError(f"two different objects are named {name}: rename one in schemas/")


if __name__ == "__main__":
    MODULE.write_text(render())
