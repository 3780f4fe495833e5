"""What `--help` shows, and the names under which commands are stored."""

import base64
import re

import pytest
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from holdfast.approvals.catalogue import all_policies
from holdfast.cli import app as cli
from holdfast.command_names import current_name, released_name
from tools.commands_page import commands

COMMANDS = dict(commands())


def help_of(command_name, capsys):
    assert cli.main([*command_name.split(), "--help"]) == 0
    return capsys.readouterr().out


def test_stored_name_leads_back_to_its_command():
    assert [name for name in COMMANDS if current_name(released_name(name)) != name] == []


def test_approval_policies_of_renamed_commands_are_keyed_by_the_old_name():
    assert [name for name in all_policies() if released_name(name) != name] == []


@pytest.mark.parametrize("command", ["shop key add", "bank key add"])
def test_example_registers_no_key_whose_private_half_is_published(command, capsys):
    published = Ed25519PrivateKey.from_private_bytes(bytes([7] * 32)).public_key().public_bytes_raw()
    assert base64.b64encode(published).decode() not in help_of(command, capsys)


def test_no_command_or_option_is_hidden():
    for command in COMMANDS.values():
        assert not command.hidden
        assert [option.name for option in command.params if getattr(option, "hidden", False)] == []


def test_help_fits_80_columns_without_truncating_and_groups_long_option_lists(capsys, monkeypatch):
    monkeypatch.setattr("typer.rich_utils.MAX_WIDTH", 80)
    cut = []
    ungrouped = []
    for name, command in COMMANDS.items():
        command.get_help(command.context_class(command, info_name=f"holdfast {name}"))
        panels = re.findall(r"╭.*?╯", capsys.readouterr().out, re.DOTALL)
        options = [
            parameter
            for parameter in command.params
            if parameter.param_type_name == "option" and not parameter.hidden
        ]
        wanted = {word for option in options for word in option.opts + option.secondary_opts}
        listed = [set(re.findall(r"(?:│ |, )(-[\w-]+)(?=[ ,])", panel)) for panel in panels]
        cut += [(name, word) for word in wanted.difference(*listed)]
        ungrouped += [name for panel in panels if len(re.findall(r"^│ -", panel, re.MULTILINE)) > 12]
    assert (cut, ungrouped) == ([], [])


def test_the_top_level_help_is_grouped(capsys):
    shown = help_of("", capsys)
    sections = re.findall(r"^╭─ ([\w ]+) ─", shown, re.MULTILINE)
    assert sections == [
        "Options",
        "Try it locally",
        "Get started",
        "Daily finance work",
        "Inspect",
        "Money",
        "Shops and banks",
        "Administration",
    ]
    assert "<bool>" not in shown


def test_top_level_help_groups_the_daily_finance_commands(capsys):
    [panel] = re.findall(r"╭─ Daily finance work ─.*?╯", help_of("", capsys), re.DOTALL)
    listed = re.findall(r"^│ (\S+)", panel, re.MULTILINE)
    assert listed == ["console", "suspense", "reconcile", "safeguarding", "withdrawal", "proposal"]
