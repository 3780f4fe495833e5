"""The database is restored to a moment before a carry-over or a batch approval, after sellers were paid."""

import pytest

from tests.recovery.restored_system import (
    ADA,
    BEN,
    back_to,
    database_time,
    enrol,
    ids_at_bank,
    is_recovered,
    replay,
    report,
    settled,
)
from tests.workflow_support.postgres_pair import eventually

pytestmark = pytest.mark.release

BY_TWO = ("--why", "moving in", "--operator", "ada", "--second-operator", "grace")


def transfer(system):
    """Pay in the sellers' 100.00, and return its entry."""

    def in_suspense():
        return [row["statement_line"] for row in system.holdfast_json("suspense", "list")]

    system.buyers_pay({"bank_reference": "MOVE IN", "amount": 10_000, "currency": "CNY"})
    eventually(in_suspense, "the transfer arrives")
    [entry] = in_suspense()
    return entry


@pytest.mark.timeout(600)
def test_a_lost_carry_over_is_repeated_and_nobody_is_paid_twice(system, postgres, tmp_path):
    shop = system.a_shop()
    file = tmp_path / "balances.csv"
    file.write_text(f"seller_id,amount,currency\n{ADA},60,CNY\n{BEN},40,CNY\n")
    enrol(shop, BEN)
    postgres.back_up()
    moment = database_time(postgres)

    def carry_over():
        system.holdfast("shop", "carry-over", shop.id, "sim", entry, "--file", str(file), *BY_TWO)
        events = shop.wait_for_events(lambda event: event.type == "credit.accepted", 2)
        return {event.id: event.data for event in events}

    entry = transfer(system)
    accepted = carry_over()
    enrol(shop, ADA)
    settled(shop, withdrawal := shop.withdraws(ADA, 5_000))

    back_to(system, postgres, moment)
    shop.received.clear()
    _, output = system._terminal.run(
        ["recover", "replay", "--since", moment.isoformat(), "--why", "restored"]
    )
    assert "1 withdrawals are withheld" in output
    eventually(lambda: is_recovered(system), "the loss is found and replayed")
    assert report(system)[1].keys() == {"credit_without_order", "transfer_unknown_to_us"}
    assert f"sim/{entry}" in system._terminal.run(["recover", "report"])[1]

    assert carry_over() == accepted
    assert replay(system, moment)["withheld"] == 0
    shop.wait_for_event("withdrawal.accepted", withdrawal_id=withdrawal)
    assert report(system) == (True, {})
    system.holdfast("recover", "resume", *BY_TWO)
    settled(shop, withdrawal)
    assert [system.balances(shop, seller)["available"] for seller in (ADA, BEN)] == [1_000, 4_000]
    assert len(ids_at_bank(system)) == 1
    assert system.broken_promises() == []


@pytest.mark.timeout(600)
def test_a_lost_batch_of_withdrawals_is_repeated_and_nobody_is_paid_twice(system, postgres, tmp_path):
    shop = system.a_shop()
    file = tmp_path / "balances.csv"
    file.write_text(f"seller_id,amount,currency\n{ADA},60,CNY\n{BEN},40,CNY\n")
    system.holdfast("shop", "limits", shop.id, "--per-day", "10.00 CNY")
    system.holdfast("shop", "carry-over", shop.id, "sim", transfer(system), "--file", str(file), *BY_TWO)

    def over_the_limit(seller):
        enrol(shop, seller)
        shop.wait_for_event("withdrawal.pending", withdrawal_id=(withdrawal := shop.withdraws(seller, 3_000)))
        return withdrawal

    def approve_batch():
        printed = system.holdfast("withdrawal", "approve-batch", shop.id, "--currency", "CNY", *BY_TWO)
        assert "approved 2 withdrawals" in printed

    kept = over_the_limit(ADA)
    postgres.back_up()
    moment = database_time(postgres)
    lost = over_the_limit(BEN)
    approve_batch()
    for withdrawal in (kept, lost):
        settled(shop, withdrawal)

    back_to(system, postgres, moment)
    shop.received.clear()
    replay(system, moment)
    eventually(lambda: is_recovered(system), "the loss is found and replayed")
    shop.wait_for_event("withdrawal.pending", withdrawal_id=lost)
    approve_batch()
    system.holdfast("recover", "resume", *BY_TWO)
    for withdrawal in (kept, lost):
        settled(shop, withdrawal)
    assert [system.balances(shop, seller)["available"] for seller in (ADA, BEN)] == [3_000, 1_000]
    assert list(system.made_by_bank().values()) == [1, 1]
    assert system.broken_promises() == []
