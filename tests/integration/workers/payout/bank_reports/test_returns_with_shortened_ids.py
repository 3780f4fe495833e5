"""A return that quotes only the start of our id is suggested to operators, and two of them book it."""

import pytest

from holdfast.approvals.records import read_records
from tests.integration.command_support.command_runs import books_are_right
from tests.integration.workers.payout.bank_reports.transfer_entries import BY_TWO, line
from tests.workflow_support.banks import SETTLED, ScriptedBank
from tests.workflow_support.books import balance, find_violations
from tests.workflow_support.events import bank_credited
from workers.payout.instructions import BankStatus, ListedTransfer
from workers.recovery.decisions import compare_transfers
from workers.recovery.store import find_known_transfers


class Payout:
    """A payout of 50.00 to a seller who had 100.00."""

    def __init__(self, holdfast, harness):
        self.holdfast = holdfast
        self.harness = harness
        self.platform = harness.platform(harness.a_shop(fee_bps=1_000))
        self.seller = harness.a_seller(self.platform, available=11_111)
        harness.seller_withdraws(self.platform.withdraws(self.seller, 5_000, withdrawal_id="w-1"))
        self.id = harness.bank.submitted[-1].end_to_end_id

    def credit(self, minor, **details):
        entry = line("other", "", "NOTPROVIDED", minor) | details
        del entry["account"]
        self.harness.send_bank_events(bank_credited(entry))
        return entry["statement_line"]

    def suggested(self):
        listed = self.holdfast("suspense", "list", "--json").json
        return {
            entry["statement_line"]
            for entry in listed
            if self.id in [transfer["end_to_end_id"] for transfer in entry["transfers"]]
        }

    def match(self, entry):
        return self.holdfast("suspense", "match-return", "sim", entry, "--transfer", self.id, *BY_TWO)

    def shown_to_approver(self):
        proposal = {
            "command": "suspense match-return",
            "content": {"transfer": self.id},
            "proposed_at": None,
            "effect": None,
        }
        with self.harness.engine.connect() as connection:
            [record] = read_records(connection, **proposal)
        return record.title, dict(record.facts)["Amount"]

    def is_reported_after_a_restore(self, status):
        with self.harness.engine.connect() as connection:
            known = find_known_transfers(connection)
        found = compare_transfers(
            known,
            [
                ListedTransfer(
                    position=1, end_to_end_id=self.id, status=status, amount_minor=5_000, currency="CNY"
                )
            ],
        )
        return self.id in {finding.subject for finding in found}

    def available(self):
        self.harness.relay()
        return balance(self.harness.engine, self.platform.shop, self.seller)["available"]


@pytest.fixture
def payout(cli, make_harness):
    harness = make_harness(ScriptedBank(submit=[SETTLED]))
    yield Payout(cli, harness)
    assert find_violations(harness.engine) == {}
    books_are_right(cli)


def test_credit_quoting_truncated_payout_id_is_suggested_as_return_and_booked_once(payout):
    id_ = payout.id
    first, *others = fitting = [
        payout.credit(5_000, end_to_end_id=id_[:31]),
        payout.credit(4_750, bank_reference=id_[:18].upper()),
        payout.credit(5_000, text=f"RETURN 29 DEC {id_[:9]} {id_[9:15]} ACCOUNT CLOSED"),
    ]
    too_much = payout.credit(5_001, end_to_end_id=id_[:31])
    payout.credit(5_000, end_to_end_id=id_[:14])
    payout.credit(5_000, end_to_end_id=id_[:31], currency="EUR")
    assert payout.suggested() == set(fitting)
    assert f"may return withdrawal {payout.platform.shop}/w-1" in payout.holdfast("suspense", "list").out
    assert "does not fit that transfer of 50.00 CNY" in payout.match(too_much).err
    assert payout.available() == 5_000
    assert payout.shown_to_approver() == (f"Transfer to {payout.seller}", "50.00 CNY")

    assert [payout.match(first).json["again"] for _ in range(2)] == [False, True]
    assert payout.available() == 10_000
    assert payout.match(first).json["again"] is True
    assert [payout.match(other).exit_code for other in others] == [1, 1]
    assert payout.available() == 10_000
    assert payout.suggested() == set()
    # The connector has not recognised the return.
    assert not payout.is_reported_after_a_restore(BankStatus.SETTLED)
    assert payout.is_reported_after_a_restore(BankStatus.REJECTED)


def test_two_credits_matched_before_the_worker_runs_return_the_payout_once(payout):
    entries = [payout.credit(5_000, end_to_end_id=payout.id[:15]) for _ in range(2)]
    assert [payout.match(entry).exit_code for entry in entries] == [0, 0]
    assert payout.available() == 10_000
    left = {entry["statement_line"] for entry in payout.holdfast("suspense", "list", "--json").json}
    assert len(left & set(entries)) == 1
