"""The example profile reads what German savings and cooperative banks export: camt.052 without a period."""

import shutil
from contextlib import closing
from datetime import date
from pathlib import Path

import pytest

from banks.iso20022.profile import read_profile
from tests.integration.banks.iso20022.exported_ranges import breaks
from tests.workflow_support.by_hand import BankByHand, as_report, zipped
from tests.workflow_support.statement_files import balance, block, camt053, entry, tag, tx

EXAMPLE = Path(__file__).parents[4] / "examples/banks/by-hand.toml"
# By day of December; the 3rd is a quiet Thursday.
EUROS = {1: [12], 2: [40, 9], 4: [25, -3]}
CHARGE = tag("BkTxCd/Prtry/Cd", "NCHG+808+04600")


@pytest.fixture
def bank(engine, tmp_path):
    bank = BankByHand.in_folder(engine, tmp_path)
    bank.restart(statements=read_profile(Path(shutil.copy(EXAMPLE, tmp_path))).statements)
    with closing(bank.kept):
        yield bank


def report(first, last, *, opening_day):
    def balance_before(day):
        return f"{sum(sum(euros) for earlier, euros in EUROS.items() if earlier < day)}"

    balances = balance("OPBD", balance_before(first), day=opening_day)
    balances += balance("CLBD", balance_before(last + 1), day=date(2026, 12, last))
    entries = [
        entry(
            f"{euros}",
            tx(more=CHARGE if euros < 0 else ""),
            booked=f"2026-12-{day:02}",
            reference=f"{day}.{euros}",
        )
        for day in range(first, last + 1)
        for euros in EUROS.get(day, ())
    ]
    return as_report(camt053(block("", "", balances, *entries, id_="same-in-every-file")))


EXPORTS = {
    "savings bank": zipped(
        {
            "2026.12.01.xml": report(1, 1, opening_day=date(2026, 11, 30)),
            "2026.12.02.xml": report(2, 2, opening_day=date(2026, 12, 1)),
            "2026.12.04.xml": report(4, 4, opening_day=date(2026, 12, 2)),
        }
    ),
    "cooperative bank": report(1, 4, opening_day=date(2026, 12, 1)),
}


@pytest.mark.parametrize("name", EXPORTS)
def test_export_is_booked_with_its_charge_and_no_day_is_missing(bank, harness, name):
    assert bank.add(harness, EXPORTS[name]).warning is None
    bank.read_added()
    assert bank.amounts() == [1_200, 4_000, 900, 2_500, 300]
    assert bank.emitted()[-1]["kind"] == "charge"
    assert bank.query("SELECT min(first_day) FROM connector.statements") == [date(2026, 12, 1)]
    assert breaks(bank) == []
