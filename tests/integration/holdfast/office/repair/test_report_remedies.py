"""The recovery report lists only what is open, and following its remedies ends each finding."""

import pytest

from ledger.ids import derive_id, key_id
from tests.integration.command_support.command_runs import books_are_right, outbox_mark, relay_since
from tests.integration.command_support.lost_transfers import WHY, lost_payout, reported
from tests.workflow_support.books import balance
from tests.workflow_support.events import (
    bank_credited,
    bank_debited,
    credit_data,
    debit_data,
    fresh,
    order_data,
    order_paid,
    refund_requested,
)
from workers.payout.instructions import BankStatus
from workers.relay.reconciler import sweep

BY_TWO = (*WHY, "--second-operator", "bob")


def a_credit(harness, **changes):
    credit = credit_data(order_data(), **changes)
    harness.send_bank_events(bank_credited(credit))
    return credit


def find_finding(holdfast, subject):
    decisions = holdfast("recover", "report", "--json").json["decisions"]
    return next((decision for decision in decisions if decision["subject"] == subject), None)


def paid_by(bank, end_to_end_id, amount):
    bank.statuses[end_to_end_id] = BankStatus.SETTLED
    bank.amounts[end_to_end_id] = (amount, "CNY")
    return end_to_end_id


@pytest.mark.parametrize("booking", ["shop deposit", "book interest", "book funding", "suspense return"])
def test_unmatched_credit_stays_in_the_recovery_report_until_it_is_booked(cli, make_harness, bank, booking):
    harness = make_harness(bank)
    credit = a_credit(harness)
    finding = find_finding(cli, credit["bank_reference"])
    assert f"entry {credit['statement_line']} of sim" in finding["detail"]
    assert "Return it only once" in finding["remedy"]
    assert cli("recover", "report").exit_code == 1
    shop = ("--shop", harness.a_shop()) if booking == "shop deposit" else ()
    assert cli(*booking.split(), "sim", credit["statement_line"], *shop, *BY_TWO).exit_code == 0
    assert find_finding(cli, credit["bank_reference"]) is None


def test_write_off_clears_the_finding_of_a_paid_refund_rejected_when_resent(cli, make_harness, bank):
    harness = make_harness(bank)
    shop = harness.a_shop()
    refund = fresh("r")
    order = harness.released_order(shop, splits={"s-1": 10_000})
    id_ = paid_by(bank, key_id("refund", shop, "refund", refund).hex, 4_000)
    debit = debit_data(order_data(), amount=4_000, end_to_end_id=id_, kind="transfer")
    harness.send_bank_events(bank_debited(debit))
    harness.send_buyer_requests(refund_requested(shop, order, {"s-1": 4_000}, refund_id=refund))

    clawback = ("clawback", "add", "--shop", shop, "--seller", "s-1", "--amount", "40.00 CNY")
    assert cli(*clawback, *BY_TWO).exit_code == 0
    assert balance(harness.engine, shop, "s-1")["available"] == 6_000
    finding = find_finding(cli, id_)
    assert finding["what"] == "transfer_paid_though_refused"
    assert "book write-off" in finding["remedy"]
    assert cli("book", "write-off", "sim", debit["statement_line"], *BY_TWO).exit_code == 0
    assert reported(cli, bank) == {}
    books_are_right(cli)


def lose_a_payout(harness, bank, shop):
    seller = harness.a_seller(harness.platform(shop), available=10_000)
    withdrawal = fresh("w")
    options = ("--shop", shop, "--withdrawal", withdrawal, "--seller", seller, "--destination", "d-1")
    return lost_payout(bank, shop, withdrawal, 4_000), ("recover", "import", "payout", *options)


def lose_a_refund(harness, bank, shop):
    order = order_data(splits={"s-1": 10_000})
    refund = fresh("r")
    harness.send_orders(order_paid(shop, order))
    harness.send_bank_events(bank_credited(credit_data(order)))
    options = ("--shop", shop, "--refund", refund, "--order", order["order_id"], "--part", "s-1=4000")
    id_ = paid_by(bank, key_id("refund", shop, "refund", refund).hex, 4_000)
    return id_, ("recover", "import", "refund", *options)


def lose_a_return(harness, bank, _shop):
    # As the bank interface requires, a known id gets the first transfer's status.
    bank.submit = lambda instruction: bank.find(instruction.end_to_end_id)
    line = a_credit(harness, amount=4_000)["statement_line"]
    credit_id = harness.value("SELECT credit_id FROM bank_credits WHERE statement_line = :line", line=line)
    return paid_by(bank, derive_id("credit_return:0", credit_id).hex, 4_000), (
        "suspense",
        "return",
        "sim",
        line,
    )


@pytest.mark.parametrize("lose", [lose_a_payout, lose_a_refund, lose_a_return])
def test_a_lost_transfer_is_booked_again_and_its_debit_leaves_suspense(cli, make_harness, bank, lose):
    def booked_as():
        return harness.value("SELECT booked_as FROM bank_debits WHERE end_to_end_id = :id", id=id_)

    harness = make_harness(bank)
    id_, command = lose(harness, bank, harness.a_shop())
    debit = debit_data(order_data(), amount=4_000, end_to_end_id=id_, kind="transfer")
    harness.send_bank_events(bank_debited(debit))
    assert booked_as() is None
    assert find_finding(cli, id_)["remedy"] in cli("recover", "report").out, "in full"
    mark = outbox_mark(harness)
    assert cli(*command, *BY_TWO).exit_code == 0
    relay_since(harness, mark)
    assert reported(cli, bank) == {}

    sweep(harness.transactions, grace_seconds=0, queue_depth=lambda _queue: 0)
    harness.run()
    assert booked_as() == "transfer"
    books_are_right(cli)


@pytest.mark.parametrize("lose", [lose_a_payout, lose_a_refund])
def test_a_transfer_whose_debit_is_written_off_cannot_be_imported(cli, make_harness, bank, lose):
    harness = make_harness(bank)
    id_, command = lose(harness, bank, harness.a_shop())
    debit = debit_data(order_data(), amount=4_000, end_to_end_id=id_, kind="transfer")
    harness.send_bank_events(bank_debited(debit))
    assert cli("book", "write-off", "sim", debit["statement_line"], "--no-payout", *BY_TWO).exit_code == 0
    postings = harness.value("SELECT count(*) FROM postings")
    refused = cli(*command, *BY_TWO)
    assert refused.exit_code == 1
    assert "written off" in refused.err
    assert harness.value("SELECT count(*) FROM postings") == postings
    assert reported(cli, bank) == {}
