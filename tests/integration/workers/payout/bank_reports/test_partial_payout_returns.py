"""Two operators decide who bears the charges that banks deducted from a returned payout."""

from collections.abc import Callable, Iterator

import pytest

from tests.integration.command_support.command_runs import Holdfast, Ran, books_are_right
from tests.integration.workers.payout.bank_reports.transfer_entries import BY_TWO, line
from tests.workflow_support.banks import SETTLED, ScriptedBank
from tests.workflow_support.books import balance, find_violations
from tests.workflow_support.events import bank_credited, fresh
from tests.workflow_support.harness import Harness


class Payout:
    """A payout of 50.00 to a seller who had 100.00, of which the bank returned 47.50."""

    def __init__(self, holdfast: Holdfast, bank: ScriptedBank, harness: Harness) -> None:
        self.holdfast = holdfast
        self.harness = harness
        platform = harness.platform(harness.a_shop(fee_bps=1_000))
        self.shop = platform.shop
        self.seller = harness.a_seller(platform, available=11_111)
        harness.seller_withdraws(platform.withdraws(self.seller, 5_000))
        self.id = bank.submitted[-1].end_to_end_id
        self.line = self.comes_back(4_750)
        assert self.available == 9_750

    def comes_back(self, minor: int) -> str:
        emitted = line("transfer_return", "", self.id, minor)
        del emitted["account"]
        self.harness.send_bank_events(bank_credited(emitted))
        return str(emitted["statement_line"])

    @property
    def available(self) -> int:
        return balance(self.harness.engine, self.shop, self.seller)["available"]

    @property
    def credited(self) -> list[int]:
        """The amounts of the `seller.credited` events that the withdrawal's trace shows."""
        withdrawal = self.harness.value(
            "SELECT withdrawal_id FROM withdrawals WHERE seller_id = :s", s=self.seller
        )
        events = self.holdfast("trace", "--shop", self.shop, "--withdrawal", withdrawal, "--json").json[
            "events"
        ]
        return [event["data"]["amount"] for event in events if event["type"] == "seller.credited"]

    def book(self, line: str, *more: str) -> Ran:
        return self.holdfast("book", "difference", "sim", line, *more, *BY_TWO)


@pytest.fixture
def payout(cli: Holdfast, make_harness: Callable[[ScriptedBank], Harness]) -> Iterator[Payout]:
    bank = ScriptedBank(submit=[SETTLED])
    harness = make_harness(bank)
    yield Payout(cli, bank, harness)
    assert find_violations(harness.engine) == {}
    books_are_right(cli)


@pytest.mark.parametrize(("borne_by", "available"), [("house", 10_000), ("shop", 10_000), ("seller", 9_750)])
def test_two_operators_assign_the_bank_charges_once(payout: Payout, borne_by: str, available: int) -> None:
    assert "a shortfall of 2.50 CNY: choose who" in payout.book(payout.line).err
    for again in (False, True):
        assert payout.book(payout.line, "--borne-by", borne_by).json["again"] is again
    assert payout.available == available
    assert payout.credited == ([] if borne_by == "seller" else [250])
    assert payout.book(payout.line, "--borne-by", "house" if borne_by != "house" else "shop").exit_code == 1


def test_charges_are_assigned_by_payout_id_without_a_statement_entry(payout: Payout) -> None:
    assert payout.book(payout.comes_back(100)).json["amount"] == 100
    for again in (False, True):
        assert payout.book(payout.id, "--borne-by", "house").json["again"] is again
    assert payout.available == 10_000
    assert payout.credited == [100, 150]
    [withdrawal] = payout.harness.execute(
        "SELECT withdrawal_id FROM withdrawals WHERE seller_id = :s", s=payout.seller
    )
    named = ("--shop", payout.shop, "--withdrawal", withdrawal.withdrawal_id)
    emitted = payout.holdfast("trace", *named, "--json").json
    returned = [
        entry["amount_minor"] for entry in emitted["entries"] if entry["kind"] == "difference_returned"
    ]
    assert returned == [100, 150]


def test_further_partial_return_is_credited_to_the_seller(payout: Payout) -> None:
    too_much = payout.comes_back(251)
    rest = payout.comes_back(250)
    assert payout.book(too_much).exit_code == 1
    assert payout.book(rest).json["amount"] == 250
    assert payout.available == 10_000
    assert payout.book(payout.line, "--borne-by", "house").exit_code == 1, "nothing is missing any more"


def test_entry_unrelated_to_a_payout_is_booked_as_a_plain_difference(payout: Payout) -> None:
    emitted = line("other", "", fresh("nobody"), 300)
    del emitted["account"]
    payout.harness.send_bank_events(bank_credited(emitted))
    assert payout.book(str(emitted["statement_line"]), "--borne-by", "house").exit_code == 1
    assert payout.book(str(emitted["statement_line"])).json["as"] == "difference"
