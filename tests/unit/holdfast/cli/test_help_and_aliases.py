"""`--help` shows the current names, and the released ones still reach the same command and policy."""

import re

import pytest
import typer.main

from holdfast.approvals.catalogue import all_policies
from holdfast.cli import app as cli
from holdfast.cli.aliases import OPTION_ALIASES
from holdfast.command_names import COMMAND_ALIASES, current_name, released_name
from tools.commands_page import commands

COMMANDS = dict(commands())


def find(command_name):
    command = typer.main.get_command(cli.build_app())
    for word in command_name.split():
        command = command.commands[word]
    return command


def help_of(command_name, capsys):
    assert cli.main([*command_name.split(), "--help"]) == 0
    return capsys.readouterr().out


@pytest.mark.parametrize("name", [name for name in COMMANDS if released_name(name) != name])
def test_old_command_name_runs_the_same_function_as_the_current_name(name):
    new = find(name)
    old = find(released_name(name))
    assert (type(old), old.callback.__wrapped__) == (type(new), new.callback.__wrapped__)
    assert current_name(released_name(name)) == name


def test_approval_policies_of_renamed_commands_are_keyed_by_the_old_name():
    assert [name for name in all_policies() if released_name(name) != name] == []


@pytest.mark.parametrize(("new", "old"), COMMAND_ALIASES.items())
def test_help_lists_a_renamed_commands_current_name_but_not_its_alias(new, old, capsys):
    listed = re.findall(r"^│ (\S+)", help_of(new.rpartition(" ")[0], capsys), re.MULTILINE)
    assert new.split()[-1] in listed
    assert old.split()[-1] not in listed


def test_option_aliases_are_accepted_and_hidden(capsys):
    found = set()
    for name, command in COMMANDS.items():
        aliases = OPTION_ALIASES & {
            word for parameter in command.params for word in parameter.opts + parameter.secondary_opts
        }
        if aliases:
            shown = help_of(name, capsys)
            assert not aliases & set(re.findall(r"--[\w-]+", shown))
            assert "<bool>" not in shown
        found |= aliases
    assert found == OPTION_ALIASES


@pytest.mark.parametrize(
    ("flag", "paid"), [("--paid", True), ("--made", True), ("--not-paid", False), ("--not-made", False)]
)
def test_paid_flag_and_its_alias_made_set_the_same_parameter(flag, paid):
    context = find("withdrawal resolve").make_context("", ["acme", "w-1", flag, "--evidence=x", "--why=y"])
    assert context.params["made"] is paid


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
        wanted = {word for option in options for word in option.opts + option.secondary_opts} - OPTION_ALIASES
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
