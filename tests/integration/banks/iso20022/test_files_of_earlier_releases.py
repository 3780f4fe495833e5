"""
Files of releases before 0.12 keep their entries, although `migrate --finalize` does not list them.

The upgrade is either straight to this release, or to 0.12.0, which has read no statement since it was final.
"""

import json
from pathlib import Path

import pytest

from tests.integration.banks.iso20022.earlier_releases import FILES, TWO_REFERENCES, list_of, read_as_release
from tests.integration.banks.iso20022.exported_ranges import events
from tests.workflow_support.statement_files import entry, statement

PUBLISHED = json.loads(Path(__file__).with_name("earlier_releases.json").read_text())
NEW_FILE = statement("25", "27", entry("2.00", TWO_REFERENCES), id_="new")


@pytest.fixture(params=FILES)
def release(request, bank):
    read_as_release(bank, request.param, *FILES[request.param])
    return request.param


def restore(bank):
    bank.forget_everything()
    bank.restart()
    bank.reader.start()


def test_restore_before_any_new_file_publishes_the_first_readings_events(bank, release):
    restore(bank)
    assert dict(events(bank)) == PUBLISHED[release]


def test_first_new_file_lists_the_old_ones_and_is_read_by_the_new_rules(bank, release):
    bank.receive("new.xml", NEW_FILE)
    old_files = {f"old-{number}.dat" for number in range(len(FILES[release]))}
    assert json.loads(list_of(bank, release).read_text()).keys() == old_files
    assert json.loads(list_of(bank, "0.11").read_text()).keys() == old_files
    assert bank.emitted()[-1]["other_references"] == ["RF3442", "RF95Q812100005"]

    before = dict(events(bank))
    assert before.items() > PUBLISHED[release].items()
    restore(bank)
    assert dict(events(bank)) == before


def test_old_files_are_listed_after_a_crash_between_a_restore_and_their_reading(bank, release):
    bank.forget_everything()
    assert bank.reader.recall() == len(FILES[release])
    bank.restart()
    bank.reader.read_new()
    assert dict(events(bank)) == PUBLISHED[release]
    restore(bank)
    assert dict(events(bank)) == PUBLISHED[release]
