"""A dry run is a child process with limits, so no upload stops the connector or `approvals`."""

import zipfile
from concurrent.futures import ThreadPoolExecutor
from functools import partial

import psutil
import pytest

from banks.iso20022.added.dry_run_process import run_in_child
from infra.settings import Settings
from tests.workflow_support import iso_files as iso
from tests.workflow_support.by_hand import BankByHand, zipped
from tests.workflow_support.child_processes import wait_until
from tests.workflow_support.harness import ENCRYPTION_KEY
from tests.workflow_support.statement_files import entry, mt940, statement

NAME = b"a" * 1_500
DEEP = statement("0", "1", entry("1.00", more="DEEP")).replace(
    b"DEEP", b"<%b>" % NAME * 60 + b"<b/>" * 7_000 + b"</%b>" % NAME * 60
)
CREDIT = ":61:2612181218C1,NTRFNONREF"


@pytest.fixture
def bank(engine, tmp_path):
    bank = BankByHand.in_folder(engine, tmp_path)
    yield bank
    bank.kept.close()


@pytest.fixture
def child(database_url):
    settings = Settings(
        database_url=database_url, broker_url="amqp://unused@unused.invalid/", encryption_key=ENCRYPTION_KEY
    )
    return partial(run_in_child, settings)


def test_child_gives_the_same_preview(bank, child):
    exported = iso.statement([iso.Entry("12.50")], "0.00", "12.50")
    assert bank.dry_run(exported, run=child).members == bank.dry_run(exported).members
    assert bank.emitted() == []


def test_upload_that_needs_too_much_memory_is_refused(bank, child):
    wide = statement("0", "1", entry("1.00", more="<a/>" * 2_500_000))
    assert "within 400 MiB of memory" in bank.dry_run(wide, run=partial(child, memory_mib=400)).refusal


def test_killed_dry_run_does_not_blame_the_upload(bank, child):
    def kill_child():
        [reader] = wait_until(
            lambda: [
                process
                for process in psutil.Process().children()
                if run_in_child.__module__ in process.cmdline()
            ],
            "the dry run's process",
        )
        reader.kill()

    with ThreadPoolExecutor() as pool:
        killed = pool.submit(kill_child)
        answer = bank.dry_run(iso.statement([iso.Entry("12.50")], "0.00", "12.50"), run=child)
        killed.result()
    assert answer.is_temporary
    assert "was killed" in answer.refusal


def test_upload_that_takes_too_long_is_refused(bank, child):
    bank.configure('book_by = "mt940"')
    answer = bank.dry_run(mt940("0", "50000", *[CREDIT] * 50_000), run=partial(child, seconds=1))
    assert "takes more than 1 s to read: export fewer days" in answer.refusal


@pytest.mark.parametrize(
    ("content", "cause"),
    [
        (DEEP, "name is longer than any"),
        (zipped({"a.xml": DEEP}, zipfile.ZIP_BZIP2), "compressed with bzip2"),
    ],
    ids=["deep XML", "bzip2"],
)
def test_small_file_that_would_fill_the_memory_is_refused_as_upload_and_in_the_folder(bank, content, cause):
    assert cause in bank.dry_run(content).refusal
    assert cause in bank.send(content)


@pytest.mark.parametrize(
    "write",
    [lambda: mt940("0", "1", *[":61:"] * 50_001), lambda: statement("0", "1", *["<Ntry></Ntry>"] * 50_001)],
    ids=["MT940", "camt"],
)
def test_too_many_entries_are_refused_before_any_is_parsed(bank, write):
    """Parsing would refuse the first entry, which is empty."""
    assert "more than 50,000 entries" in bank.dry_run(write()).refusal
