"""A JSON Schema's fields as a Markdown table, for the event reference."""

from collections.abc import Iterator

from schemas.fields import EXTERNAL_ID_PATTERN
from schemas.json_schemas import JsonSchema

_FORMATS = {"date-time": "time", "date": "date"}
_PATTERNS = {EXTERNAL_ID_PATTERN: "id", "^[A-Z]{3}$": "currency code"}
_RANGES = (
    ("minimum", "maximum", ""),
    ("minLength", "maxLength", " characters"),
    ("minItems", "maxItems", " items"),
)


def field_table(schema: JsonSchema, definitions: JsonSchema) -> list[str]:
    """Return the table's lines and a blank one. Nested fields are named by their path."""
    # The variants of a union repeat the fields that they share.
    rows = dict.fromkeys(_rows(schema, definitions, prefix=""))
    return ["| field | required | value |", "| --- | --- | --- |", *rows, ""]


def _rows(schema: JsonSchema, definitions: JsonSchema, prefix: str, required: str = "yes") -> Iterator[str]:
    for name, declared in schema.get("properties", {}).items():
        field = _resolve(declared, definitions)
        is_required = required if name in schema.get("required", ()) else "no"
        yield f"| `{prefix}{name}` | {is_required} | {_describe(field)} |"
        yield from _rows(field, definitions, f"{prefix}{name}.")
        yield from _rows(_resolve(field.get("items", {}), definitions), definitions, f"{prefix}{name}[].")
        yield from _variant_rows(field, definitions, f"{prefix}{name}.")


def _variant_rows(union: JsonSchema, definitions: JsonSchema, prefix: str) -> Iterator[str]:
    variants = [_resolve(variant, definitions) for variant in union.get("oneOf", ())]
    types = [f"`{variant['properties']['type']['const']}`" for variant in variants]
    if types:
        yield f"| `{prefix}type` | yes | {', '.join(types)} |"
    for type_, variant in zip(types, variants, strict=True):
        fields = {name: field for name, field in variant["properties"].items() if name != "type"}
        yield from _rows(variant | {"properties": fields}, definitions, prefix, f"if `type` is {type_}")


def _resolve(schema: JsonSchema, definitions: JsonSchema) -> JsonSchema:
    resolved: JsonSchema = definitions[schema["$ref"].rpartition("/")[2]] if "$ref" in schema else schema
    return resolved


def _describe(field: JsonSchema) -> str:
    if "enum" in field:
        return ", ".join(f"`{value}`" for value in field["enum"])
    if name := _FORMATS.get(field.get("format", "")) or _PATTERNS.get(field.get("pattern", "")):
        return name
    parts = [field.get("type", "object")]
    for low, high, unit in _RANGES:
        if high in field:
            start = _number(field[low]) if low in field else "up"
            parts.append(f"{start} to {_number(field[high])}{unit}")
    if "pattern" in field and "|" not in field["pattern"]:
        parts.append(f"matching `{field['pattern']}`")
    return ", ".join(parts)


def _number(value: int) -> str:
    exponent = len(str(abs(value))) - 1
    if abs(value) == 10**exponent >= 10**9:
        return f"{'-' if value < 0 else ''}10^{exponent}"
    return f"{value:,}"
