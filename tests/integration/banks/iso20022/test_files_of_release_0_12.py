"""
Files that release 0.12.0 read give the same events after a restore, even where it was wrong.

Holdfast may still have those entries, and operators may have acted on them.
"""

import json
from pathlib import Path

import pytest

from tests.integration.banks.iso20022.earlier_releases import list_of
from tests.integration.banks.iso20022.exported_ranges import events
from tests.integration.banks.iso20022.release_0_12 import FILES, SETTINGS

PUBLISHED = json.loads(Path(__file__).with_name("release_0_12.json").read_text())


@pytest.fixture
def bank(bank):
    bank.configure(**SETTINGS)
    return bank


def published(bank):
    return dict(events(bank))


def read_as_release_0_12(bank):
    """Book the files by its rules, and leave no list of them: only a later release writes that."""
    list_of(bank, "0.12").write_text(json.dumps({name: len(content) for name, content in FILES.items()}))
    bank.restart()
    for name, content in FILES.items():
        bank.receive(name, content)
    list_of(bank, "0.12").unlink()
    bank.configure(**SETTINGS)


@pytest.mark.parametrize("has_read_since", [False, True], ids=["at once", "after a new file"])
def test_files_of_release_0_12_publish_the_same_events_after_a_restore(bank, has_read_since):
    read_as_release_0_12(bank)
    done = {path.name: path.read_bytes() for path in bank.profile.folders.done.glob("[!.]*")}
    if has_read_since:
        bank.receive("again.xml", FILES["first.xml"] + b"\n")
    bank.forget_everything()
    bank.configure(**SETTINGS)
    bank.reader.start()
    assert published(bank) == PUBLISHED
    assert [*bank.profile.folders.refused.iterdir()] == []
    assert {name: (bank.profile.folders.done / name).read_bytes() for name in done} == done


def test_the_same_files_are_read_by_the_new_rules_if_they_are_new(bank):
    for name, content in FILES.items():
        bank.receive(name, content)
    refused = bank.query("SELECT file FROM connector.received_files WHERE state = 'refused' ORDER BY file")
    assert refused == ["imitated.sta", "latin-1.xml", "new-ids.zip", "utf-16.sta"]
    assert [(line["amount"], line["kind"]) for line in bank.emitted()] == [
        (10_000, "payment"),
        (2_500, "payment"),
        (2_500, "payment"),
        (500, "charge"),
    ]
