"""Transfers over loopback: settled, rejected, late or returned, and never made twice."""

import threading
from concurrent.futures import ThreadPoolExecutor

from tests.integration.banks.simulated.bank_process import IBAN, BankProcess, an_instruction
from tests.workflow_support.child_processes import wait_until
from workers.payout.instructions import BankStatus


def test_transfer_submitted_twice_settles_once_and_its_status_can_be_queried(bank: BankProcess) -> None:
    client = bank.client()
    assert client.find("e-1").status is BankStatus.NEVER_SEEN
    assert client.submit(an_instruction()).status is BankStatus.SETTLED
    assert client.submit(an_instruction()).status is BankStatus.SETTLED
    assert client.find("e-1").status is BankStatus.SETTLED
    assert client.submit(an_instruction(amount_minor=1)).status is BankStatus.UNKNOWN
    assert bank.counts()["totals"]["settled"] == {"EUR": 1_250}


def test_rejected_transfer_has_a_reason_code(bank: BankProcess) -> None:
    bank.behave(behaviour="reject", destination=IBAN)
    answer = bank.client().submit(an_instruction())
    assert (answer.status, answer.reason) == (BankStatus.REJECTED, "AC04")
    assert bank.counts()["totals"]["settled"] == {}


def test_a_transfer_that_timed_out_after_it_was_accepted_is_found_settled(bank: BankProcess) -> None:
    bank.behave(behaviour="time_out_after_accepting")
    assert bank.client(timeout_s=0.5).submit(an_instruction()).status is BankStatus.UNKNOWN
    assert bank.client().find("e-1").status is BankStatus.SETTLED
    assert bank.client().submit(an_instruction()).status is BankStatus.SETTLED
    assert bank.counts()["totals"]["settled"] == {"EUR": 1_250}


def test_delayed_settlement_and_delayed_return_complete_after_the_bank_is_killed(bank: BankProcess) -> None:
    bank.behave(behaviour="late", delay_seconds=0.5)
    assert bank.client().submit(an_instruction("e-late")).status is BankStatus.PENDING
    bank.behave(behaviour="return_after_settling", delay_seconds=0.5)
    assert bank.client().submit(an_instruction("e-back")).status is BankStatus.SETTLED
    bank.kill()
    client = bank.start().client()
    wait_until(lambda: client.find("e-late").status is BankStatus.SETTLED, timeout_s=15)
    wait_until(lambda: client.find("e-back").status is BankStatus.RETURNED, timeout_s=15)
    (returned,) = client.returns_after(0, 10)
    assert (returned.end_to_end_id, returned.reason) == ("e-back", "AC06")
    assert client.returns_after(returned.position, 10) == []


def test_repeated_kills_under_load_move_no_money_twice_and_lose_no_answer(
    bank: BankProcess,
) -> None:
    """
    Each transfer is submitted by two threads at once, and again after each kill, always under the
    same end-to-end id.
    """
    ids = [f"e-{number}" for number in range(60)]
    settled: set[str] = set()
    lock = threading.Lock()

    def submit(end_to_end_id: str) -> None:
        answer = client.submit(an_instruction(end_to_end_id))
        assert answer.status in {BankStatus.SETTLED, BankStatus.UNKNOWN}
        if answer.status is BankStatus.SETTLED:
            with lock:
                settled.add(end_to_end_id)

    for _ in range(3):
        client = bank.client(timeout_s=2)
        killer = threading.Timer(0.05, bank.kill)
        killer.start()
        with ThreadPoolExecutor(8) as pool:
            list(pool.map(submit, [end_to_end_id for end_to_end_id in ids for _ in range(2)]))
        killer.join()
        client.close()
        bank.start()
        for end_to_end_id in settled:
            assert bank.client().find(end_to_end_id).status is BankStatus.SETTLED

    client = bank.client()
    for end_to_end_id in ids:
        assert client.submit(an_instruction(end_to_end_id)).status is BankStatus.SETTLED
    moved = [entry["end_to_end_id"] for entry in bank.journal() if entry["kind"] == "transfer_settled"]
    assert sorted(moved) == sorted(ids)
    assert bank.counts()["totals"]["settled"] == {"EUR": 1_250 * len(ids)}


def test_all_transfers_are_listed_in_order_and_page_by_page(bank: BankProcess) -> None:
    client = bank.client()
    client.submit(an_instruction("e-1"))
    bank.behave(behaviour="reject")
    client.submit(an_instruction("e-2", 7))
    bank.kill()
    client = bank.start().client()
    first, second = client.transfers_after(0, 10)
    assert (first.end_to_end_id, first.status, first.amount_minor) == ("e-1", BankStatus.SETTLED, 1_250)
    assert (second.end_to_end_id, second.status, second.currency) == ("e-2", BankStatus.REJECTED, "EUR")
    assert client.transfers_after(0, 1) == [first]
    assert client.transfers_after(first.position, 10) == [second]
    assert client.transfers_after(second.position, 10) == []
