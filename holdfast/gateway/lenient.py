"""
Rewrites what ordinary HTTP clients send into the contract's spelling, before the API signs it.

Each rewrite has only one possible meaning, and only a dispute's reason can lose text. Amounts are never
converted, and what is not understood is left for validation to report. Signed messages and sealed content
cannot be rewritten, and stay strict.
"""

import re
from collections.abc import Mapping
from functools import cache
from typing import Final

from pydantic import BaseModel

from schemas.json_schemas import JsonSchema, schema_of
from schemas.unicode_text import is_one_line

MAX_REASON_LENGTH: Final = 200
NO_REASON: Final = "none given"

_ID_FIELD: Final = re.compile(r".*_ids?|reference|provider_reference")
_OFFSET_WITHOUT_COLON: Final = re.compile(r"([+-][0-9]{2})([0-9]{2})\Z")
_BREAKS: Final = re.compile("[\t\n\r\x85\u2028\u2029]+")


def normalize(model: type[BaseModel], data: object) -> object:
    """Return a copy of a body or of query parameters, for validation by `model`."""
    return _normalize("", data, *_schema(model))


def repair_dispute_reason(reason: object) -> object:
    """
    Return a valid reason for any text, or none, so that a buyer's wording cannot lose a dispute.

    The result must never change: it is part of the dispute's content, and the Python client makes the same.
    """
    if reason is None or reason == "":
        return NO_REASON
    if not isinstance(reason, str):
        return reason
    text = _BREAKS.sub(" ", reason)[:MAX_REASON_LENGTH]
    return "".join(character if is_one_line(character) else " " for character in text)


@cache
def _schema(model: type[BaseModel]) -> tuple[JsonSchema, dict[str, JsonSchema]]:
    return schema_of(model, refuse_unknown=True, refer_to="")


def _normalize(name: str, value: object, schema: JsonSchema, definitions: Mapping[str, JsonSchema]) -> object:
    schema = definitions.get(schema.get("$ref", ""), schema)
    if isinstance(value, dict) and (fields := schema.get("properties")):
        optional = fields.keys() - schema.get("required", ())
        return {
            key: _normalize(key, part, fields[key], definitions) if key in fields else part
            for key, part in value.items()
            if part is not None or key not in optional
        }
    if isinstance(value, list) and "items" in schema:
        return [_normalize(name, item, schema["items"], definitions) for item in value]
    if schema.get("type") != "string":
        return value
    # A boolean is an `int` too, but no id.
    if type(value) is int and _ID_FIELD.fullmatch(name):
        return str(value)
    return _normalize_text(name, value, schema) if isinstance(value, str) else value


def _normalize_text(name: str, text: str, schema: JsonSchema) -> str:
    if schema.get("format") == "date-time":
        return _OFFSET_WITHOUT_COLON.sub(r"\1:\2", text)
    if name == "currency" and text.isascii():
        return text.upper()
    return _BREAKS.sub(" ", text) if name == "reason" else text
