"""Files that release 0.13.0 read give the same events after a restore, even where it was wrong."""

import json
from pathlib import Path

import pytest

from infra.postgres.revisions import PREVIOUS_REVISION
from tests.integration.banks.iso20022.earlier_releases import list_of
from tests.integration.banks.iso20022.exported_ranges import events
from tests.integration.banks.iso20022.release_0_13 import FILES, SETTINGS

PUBLISHED = json.loads(Path(__file__).with_name("release_0_13.json").read_text())


@pytest.fixture
def finalize(bank):
    """Admit the workers of 0.13.0, until the result is called."""
    [oldest_code] = bank.query("SELECT oldest_code FROM deployment")

    def finalize():
        bank.execute(f"UPDATE deployment SET oldest_code = '{oldest_code}'")

    bank.execute(f"UPDATE deployment SET oldest_code = '{PREVIOUS_REVISION}'")
    yield finalize
    finalize()


def receive_all(bank):
    bank.configure(**SETTINGS)
    for name, content in FILES.items():
        bank.receive(name, content)


@pytest.mark.parametrize("has_read_since", [False, True], ids=["at once", "after a new file"])
def test_files_read_before_finalizing_publish_its_events_also_after_a_restore(bank, finalize, has_read_since):
    receive_all(bank)
    assert dict(events(bank)) == PUBLISHED
    finalize()
    if has_read_since:
        bank.receive("again.xml", FILES["day.xml"] + b"\n")
        assert list_of(bank, "0.13").exists()
    bank.forget_everything()
    bank.configure(**SETTINGS)
    bank.reader.start()
    assert dict(events(bank)) == PUBLISHED


def test_the_same_files_are_read_by_the_new_rules_if_they_are_new(bank):
    receive_all(bank)
    refused = bank.query("SELECT file FROM connector.received_files WHERE state = 'refused' ORDER BY file")
    assert refused == ["middle.xml", "notification-again.xml"]
    assert bank.booked() == [
        (2_500, ""),
        (4_000, "ACME-100002"),
        (1_000, "ACME-100003"),
        (700, "ACME-100004"),
        (800, "ACME-100005"),
        (2_500, ""),
        (500, "ACME-100006"),
    ]
