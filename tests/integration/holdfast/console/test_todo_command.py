"""`holdfast todo` prints the console's to-do list, with an operator's login."""

import json

import pytest

from holdfast.cli.app import main
from holdfast.office.bank.todo import BANK_FILES
from holdfast.office.todo_list import all_kinds


@pytest.fixture
def todo(office, monkeypatch, capsys):
    def run(*options):
        monkeypatch.setenv("HOLDFAST_DATABASE_URL", office.sam.url)
        capsys.readouterr()
        assert main(["todo", *options]) == 0
        return capsys.readouterr().out

    return run


def test_todo_prints_each_item_of_the_overview_with_its_remedy(todo, sam):
    overview = sam.read("/")
    listed = [kind for kind in all_kinds().values() if kind.title in overview]
    printed = todo()
    assert listed
    assert [item["kind"] for item in json.loads(todo("--json"))] == [kind.name for kind in listed]
    for kind in listed:
        assert kind.title in printed
        assert kind.remedy in printed


def test_todo_prints_the_remedy_for_a_refused_bank_file(todo):
    assert BANK_FILES.variant_remedies["refused"] in todo()


def test_todo_says_when_nothing_waits(todo, monkeypatch):
    monkeypatch.setattr("holdfast.office.overview.cli.find_tasks", lambda *_: [])
    assert todo() == "Nothing needs an operator right now.\n"
    assert json.loads(todo("--json")) == []
