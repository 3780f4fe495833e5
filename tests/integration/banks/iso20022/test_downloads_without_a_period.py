"""camt.053 downloads of several days that have neither `FrToDt` nor `AcctSvcrRef`."""

from datetime import date
from itertools import permutations
from pathlib import Path

import pytest

from tests.integration.banks.iso20022.connector_process import environment, running
from tests.integration.banks.iso20022.earlier_releases import read_as_release
from tests.integration.banks.iso20022.exported_ranges import breaks
from tests.workflow_support.statement_files import balance, block, camt053, entry, mt940, tx

__all__ = ["environment", "running"]

# The day of December and the euros of each credit. Those of the 7th are two payments that look the same.
CREDITS = [(1, 11), (2, 12), (4, 14), (7, 25), (7, 25), (10, 20), (18, 28)]
ALL = sorted(100 * euros for _, euros in CREDITS)


def download(first, last, *, opening_day=None):
    """Write the credits of these days; only the balances show the period."""
    opening, closing = (sum(euros for day, euros in CREDITS if day < end) for end in (first, last + 1))
    balances = balance("OPBD", f"{opening}", day=date(2026, 12, opening_day or first))
    balances += balance("CLBD", f"{closing}", day=date(2026, 12, last))
    entries = [
        entry(f"{euros}.00", tx(f"{euros}.00", f"ACME-1000{euros}"), booked=f"2026-12-{day:02}")
        for day, euros in CREDITS
        if first <= day <= last
    ]
    return camt053(block("", "", balances, *entries, id_=f"S-{first}-{last}"))


def amounts(bank):
    return sorted(line["amount"] for line in bank.emitted())


@pytest.mark.matrix(keep=4)
@pytest.mark.parametrize(
    "periods",
    [
        *permutations([(1, 10), (1, 18)]),
        *permutations([(1, 10), (4, 18)]),
        *permutations([(1, 4), (5, 18), (2, 10)]),
    ],
    ids=str,
)
def test_overlapping_downloads_book_each_entry_once(bank, periods):
    assert "warning" not in bank.send(*(download(*period) for period in periods))
    assert amounts(bank) == ALL
    assert {"gap", "overlap"}.isdisjoint(bank.breaks())
    lines = bank.emitted()
    bank.forget_everything()
    bank.reader.start()
    assert bank.emitted() == lines, "after a restore"


def test_overlapping_entries_are_booked_once_if_opening_balances_carry_the_download_date(bank):
    bank.send(download(1, 10, opening_day=10), download(1, 18, opening_day=18))
    assert amounts(bank) == ALL


def test_day_whose_entries_are_booked_is_not_missing(bank):
    bank.send(download(1, 1), download(2, 10))
    assert bank.query("SELECT max(first_day) FROM connector.statements") == [date(2026, 12, 2)]
    assert breaks(bank) == []


def test_entry_that_is_dated_back_does_not_reopen_a_closed_day(bank):
    bank.send(
        download(1, 2), download(3, 4, opening_day=4).replace(b"04</Dt></BookgDt>", b"02</Dt></BookgDt>")
    )
    assert bank.query("SELECT max(first_day) FROM connector.statements") == [date(2026, 12, 3)]
    assert amounts(bank) == [1100, 1200, 1400]


def test_days_that_were_booked_from_mt940_are_not_booked_again(bank):
    bank.configure('book_by = "mt940"')
    bank.send(mt940("0", "11", ":61:2612181218C11,NTRFNONREF", ":86:ACME-100011").replace(b"1218", b"1201"))
    bank.configure()
    bank.send(download(1, 18))
    assert amounts(bank) == ALL


def test_files_read_by_version_0_7_publish_same_entries_after_restore(bank):
    """
    Version 0.7 published the overlapping entries twice. Those duplicates must keep their ids,
    because Holdfast has stored them and operators may have acted on them.
    """
    read_as_release(bank, "0.7", download(1, 10), download(1, 18))
    before = bank.emitted(), bank.closed()
    assert len(before[0]) == 6 + 7
    bank.forget_everything()
    bank.configure()
    bank.reader.start()
    assert (bank.emitted(), bank.closed()) == before


@pytest.mark.parametrize(("old", "new"), [((1, 10), (4, 18)), ((1, 18), (1, 4))], ids=str)
def test_download_overlapping_one_read_by_version_0_7_books_each_entry_once(bank, old, new):
    read_as_release(bank, "0.7", download(*old))
    bank.send(download(*new))
    assert amounts(bank) == ALL
    assert {"gap", "overlap"}.isdisjoint(bank.breaks())


@pytest.mark.release
def test_overlapping_files_from_a_download_once_server_are_booked_once(running, connector, server):
    server.on_open = Path.unlink
    server.is_streaming = True
    for number, period in enumerate([(1, 10), (1, 18)]):
        (server.folder / f"in/{number}.xml").write_bytes(download(*period))
    running.configure("sftp", server.terms(server.key))
    running.start()
    running.wait(lambda: connector.query("SELECT state FROM connector.received_files") == ["read"] * 2)
    running.wait(lambda: not connector.query("SELECT 1 FROM connector.lines WHERE told_at IS NULL"))
    assert amounts(connector) == ALL
