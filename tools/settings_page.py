"""`python -m tools.settings_page`: generate docs/reference/settings.md from the fields of `Settings`."""

from pathlib import Path

from pydantic.fields import FieldInfo

from infra.settings import Settings, variable_of
from schemas.descriptions import field_docstrings
from tools.generated_table import table, with_generated

PAGE = Path(__file__).parents[1] / "docs/reference/settings.md"


def _default(field: FieldInfo) -> str:
    if field.is_required():
        return "required"
    return "none" if field.default is None else f"`{field.default}`"


def with_table(page: str) -> str:
    """
    Return the page with one row for each setting.

    Raises:
        ValueError: a setting has no docstring.
    """
    descriptions = field_docstrings(Settings)
    if missing := sorted(Settings.model_fields.keys() - descriptions.keys()):
        raise ValueError(f"infra/settings.py: add a docstring below {', '.join(missing)}")
    rows = (
        (f"`{variable_of(name)}`", _default(field), descriptions[name])
        for name, field in Settings.model_fields.items()
    )
    return with_generated(page, "settings", table(("variable", "default", "meaning"), rows))


if __name__ == "__main__":
    PAGE.write_text(with_table(PAGE.read_text()))
