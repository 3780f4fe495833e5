"""`python -m tools.profile_page`: generate docs/reference/bank-profile.md from the profile's models."""

import inspect
import json
from datetime import time
from pathlib import Path
from typing import get_args, get_origin

from pydantic import BaseModel
from pydantic.fields import FieldInfo

from banks.iso20022.profile import Profile
from schemas.descriptions import field_docstrings
from tools.generated_table import table, with_generated

PAGE = Path(__file__).parents[1] / "docs/reference/bank-profile.md"


def _find_section(field: FieldInfo) -> type[BaseModel] | None:
    """Return the model of a field that is a section, an optional one or a list of them."""
    for kind in (field.annotation, *get_args(field.annotation)):
        if isinstance(kind, type) and issubclass(kind, BaseModel):
            return kind
    return None


def _as_toml(value: object) -> str:
    match value:
        case tuple():
            return f"[{', '.join(map(_as_toml, value))}]"
        case time():
            return f'"{value:%H:%M}"'
        case Path():
            return json.dumps(str(value))
        case _:
            return json.dumps(value)


def _describe_default(field: FieldInfo) -> str:
    if field.is_required():
        return "required"
    return "" if field.default is None else f"`{_as_toml(field.default)}`"


def describe_keys(heading: str, model: type[BaseModel], fields: dict[str, FieldInfo]) -> str:
    """
    Return a section of the page, with one row for each of these fields of the model.

    Raises:
        ValueError: a field has no docstring.
    """
    descriptions = field_docstrings(model)
    if missing := sorted(fields.keys() - descriptions.keys()):
        raise ValueError(f"{model.__name__}: add a docstring below {', '.join(missing)}")
    rows = (
        (f"`{field.alias or name}`", _describe_default(field), descriptions[name])
        for name, field in fields.items()
    )
    return f"## {heading}\n\n{inspect.getdoc(model)}\n\n{table(('key', 'default', 'meaning'), rows)}"


def with_keys(page: str) -> str:
    """Return the page with a table for each section of the profile, and one for the keys outside them."""
    sections = []
    top_level = {}
    for name, field in Profile.model_fields.items():
        model = _find_section(field)
        if model is None:
            top_level[name] = field
            continue
        heading = f"`[[{name}]]`" if get_origin(field.annotation) is tuple else f"`[{name}]`"
        sections.append(describe_keys(heading, model, model.model_fields))
    sections.append(describe_keys("Top level", Profile, top_level))
    return with_generated(page, "profile", "\n".join(sections))


if __name__ == "__main__":
    PAGE.write_text(with_keys(PAGE.read_text()))
