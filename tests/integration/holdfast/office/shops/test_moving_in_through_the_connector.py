"""5,000 sellers are carried over with one transfer that the connector reads; all books agree at each step."""

import pytest

from tests.integration.banks.iso20022.connector_process import environment
from tests.integration.command_support.client_accounts import BY_TWO, safeguarded
from tests.integration.command_support.command_runs import books_are_right
from tests.integration.command_support.connected_bank import bank, major
from tests.workflow_support import iso_files as iso
from tests.workflow_support.banks import SETTLED, ScriptedBank
from tests.workflow_support.events import fresh
from tests.workflow_support.shop_books import assert_books_agree
from tests.workflow_support.shops import HandlerShop

pytestmark = pytest.mark.release

__all__ = ["bank", "environment"]


@pytest.fixture
def harness(make_harness):
    return make_harness(ScriptedBank(submit=[SETTLED]))


def test_five_thousand_sellers_are_carried_over_and_one_is_paid(cli, harness, bank, tmp_path):
    shop = HandlerShop(harness, currency="EUR")
    file = tmp_path / "balances.csv"
    owed = {f"s-{number}": 37 * number for number in range(1, 5_001)}
    rows = "".join(f"{seller};{major(minor).replace('.', ',')};EUR\r\n" for seller, minor in owed.items())
    file.write_bytes(f"seller_id;amount;currency\r\n{rows}".encode("utf-8-sig"))
    total = sum(owed.values())

    def all_agree(**balances):
        assert shop.balances() == balances
        assert safeguarded(cli, "EUR")["difference"] == 0
        assert shop.surplus() == 0
        assert_books_agree(harness.engine, shop.id)
        books_are_right(cli)

    entry = bank.statements(0, total, "Balances of our sellers", iso.BUYERS)
    all_agree()
    ran = cli("shop", "carry-over", shop.id, "sim", entry, "--file", str(file), *BY_TWO)
    assert ran.exit_code == 0, ran.err
    all_agree(available=total, bank_cash=-total)
    balances = "SELECT seller_id, available_minor FROM available_balances WHERE shop_id = :shop"
    assert dict(harness.execute(balances, shop=shop.id)) == owed

    shop.enrol("s-100")
    withdrawal = fresh("w")
    harness.seller_withdraws(
        shop.platform.withdraws("s-100", 3_700, currency="EUR", withdrawal_id=withdrawal)
    )
    harness.end_cooling_off(withdrawal)
    harness.fire_timers()
    assert [transfer.amount_minor for transfer in harness.bank.submitted] == [3_700]
    all_agree(available=total - 3_700, bank_cash=3_700 - total)
