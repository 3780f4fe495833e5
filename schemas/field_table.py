"""The fields of JSON Schemas as Markdown, for the event reference. Fields that many share are listed once."""

from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass

from schemas.fields import EXTERNAL_ID_PATTERN
from schemas.json_schemas import JsonSchema

_FORMATS = {"date-time": "time", "date": "date"}
_PATTERNS = {EXTERNAL_ID_PATTERN: "id", "^[A-Z]{3}$": "currency code"}
_RANGES = (
    ("minimum", "maximum", ""),
    ("minLength", "maxLength", " characters"),
    ("minItems", "maxItems", " items"),
)
_SHARED_FROM_USES = 4
# Its meaning differs from event to event.
_NEVER_SHARED = "amount"


@dataclass(frozen=True, slots=True)
class FieldRow:
    """One field. A nested field is named by its path, such as `splits[].fee`."""

    path: str
    # `yes`, `no`, or a condition.
    required: str
    value: str
    meaning: str

    @property
    def name(self) -> str:
        return self.path.rpartition(".")[2]


def list_fields(schema: JsonSchema, definitions: JsonSchema) -> list[FieldRow]:
    # The variants of a union repeat the fields that they share.
    return list(dict.fromkeys(_rows(schema, definitions, prefix="")))


def find_shared(fields: Sequence[FieldRow]) -> dict[str, FieldRow]:
    """Return, by name, the first use of each name's usual meaning, if enough fields have that meaning."""
    uses = Counter((field.name, field.meaning) for field in fields if field.name != _NEVER_SHARED)
    shared: dict[str, FieldRow] = {}
    for (name, meaning), count in uses.most_common():
        if count >= _SHARED_FROM_USES and name not in shared:
            shared[name] = next(field for field in fields if (field.name, field.meaning) == (name, meaning))
    return shared


def shared_table(shared: Mapping[str, FieldRow]) -> list[str]:
    """Return the lines of the table of shared fields, and a blank one."""
    rows = [f"| `{name}` | {field.value} | {field.meaning} |" for name, field in sorted(shared.items())]
    return ["| field | value | meaning |", "| --- | --- | --- |", *rows, ""]


def field_table(fields: Iterable[FieldRow], shared: Mapping[str, FieldRow]) -> list[str]:
    """Return a line that names the shared fields and a table of the others, each followed by a blank line."""
    names = []
    rows = []
    for field in fields:
        label = f"`{field.path}`"
        if field.required == "no":
            label += "?"
        elif field.required != "yes":
            label += f" ({field.required})"
        if field.name in shared and shared[field.name].meaning == field.meaning:
            names.append(label)
        else:
            rows.append(f"| {label} | {field.value} | {field.meaning} |")
    lines = [f"Shared fields: {', '.join(names)}", ""] if names else []
    if rows:
        lines += ["| field | value | meaning |", "| --- | --- | --- |", *rows, ""]
    return lines


def _rows(
    schema: JsonSchema, definitions: JsonSchema, prefix: str, required: str = "yes"
) -> Iterator[FieldRow]:
    for name, declared in schema.get("properties", {}).items():
        field = _resolve(declared, definitions)
        is_required = required if name in schema.get("required", ()) else "no"
        yield FieldRow(prefix + name, is_required, _describe(field), declared["description"])
        yield from _rows(field, definitions, f"{prefix}{name}.")
        yield from _rows(_resolve(field.get("items", {}), definitions), definitions, f"{prefix}{name}[].")
        yield from _variant_rows(field, definitions, f"{prefix}{name}.")


def _variant_rows(union: JsonSchema, definitions: JsonSchema, prefix: str) -> Iterator[FieldRow]:
    variants = [_resolve(variant, definitions) for variant in union.get("oneOf", ())]
    tags = [variant["properties"]["type"] for variant in variants]
    types = [f"`{tag['const']}`" for tag in tags]
    if types:
        yield FieldRow(f"{prefix}type", "yes", ", ".join(types), tags[0]["description"])
    for type_, variant in zip(types, variants, strict=True):
        fields = {name: field for name, field in variant["properties"].items() if name != "type"}
        yield from _rows(variant | {"properties": fields}, definitions, prefix, f"for {type_}")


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
