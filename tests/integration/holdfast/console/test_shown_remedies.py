"""The console shows each to-do item's remedy."""

from holdfast.office.bank.todo import BANK_FILES
from holdfast.office.todo_list import Overdue, find_tasks


def test_overview_shows_the_remedy_of_every_item(office, ada):
    with office.harness.engine.connect() as connection:
        tasks = find_tasks(connection, Overdue(86_400, 30 * 86_400))
    overview = ada.read("/").replace(" ", "")
    assert tasks
    for task in tasks:
        assert task.kind.remedy.replace("`", "").replace(" ", "") in overview


def test_list_of_bank_files_shows_only_the_remedies_that_its_files_need(ada):
    page = ada.read("/todo?kind=bank_files")
    assert BANK_FILES.variant_remedies["refused"] in page
    assert BANK_FILES.variant_remedies["partly_paid"] not in page
