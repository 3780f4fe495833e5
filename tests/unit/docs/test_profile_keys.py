"""The reference of the bank profile is generated from its models, and has every key with its default."""

import re
import tomllib
from pathlib import Path

import pytest
from pydantic import BaseModel, TypeAdapter

from banks.iso20022 import profile
from tools import profile_page

PAGE = profile_page.PAGE.read_text()
SECTIONS = dict(re.findall(r"## `\[+(\w+)\]+`\n(.*?)(?=\n#|\Z)", PAGE, re.DOTALL))


class Undescribed(BaseModel):
    """A section with a key that has no docstring."""

    colour: str = "red"


def test_reference_is_up_to_date():
    assert profile_page.with_keys(PAGE) == PAGE, "run `make contract` and commit what it writes"


def test_key_without_a_docstring_is_refused():
    with pytest.raises(ValueError, match="Undescribed: add a docstring below colour"):
        profile_page.describe_keys("`[paint]`", Undescribed, Undescribed.model_fields)


def test_reference_covers_every_section_of_the_bank_profile():
    assert {*SECTIONS, "any_account"} == profile.Profile.model_fields.keys()


@pytest.mark.parametrize("section", SECTIONS)
def test_every_key_is_listed_with_its_default(section):
    model = profile.Account if section == "accounts" else getattr(profile, section.title())
    fields = {field.alias or name: field for name, field in model.model_fields.items()}
    listed = dict(re.findall(r"^\| `(\w+)` \| ([^|]*?) ?\|", SECTIONS[section], re.MULTILINE))
    assert listed.keys() == fields.keys()
    for key, field in fields.items():
        if field.is_required() or field.default is None:
            assert listed[key] == ("required" if field.is_required() else ""), key
        else:
            written = tomllib.loads(f"value = {listed[key].strip('`')}")["value"]
            assert TypeAdapter(field.annotation).validate_python(written) == field.default, key


def test_suggested_rclone_commands_copy_a_file_even_if_its_size_is_unchanged():
    """
    A payment file's `started` record can have the same size as the `not_started` record it replaces.
    If the copy were skipped, the file would be sent to the bank again after a restore.
    """
    with pytest.raises(ValueError, match="rclone") as refusal:
        TypeAdapter(profile.Folders.model_fields["copy_command"].annotation).validate_python(["true"])
    manual = (Path(__file__).parents[3] / "docs/operate/connector.md").read_text()
    for text in (str(refusal.value), manual):
        [command] = re.findall(r'\["rclone".*?\]', text)
        assert '"--ignore-times"' in command
