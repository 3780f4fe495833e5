"""The simulated bank moves money once per id, also under repeated and concurrent requests."""

import threading
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from http import HTTPStatus
from pathlib import Path
from typing import Any

import pytest

from banks.publishing import BankEvent
from banks.simulated.book import Book
from banks.simulated.journal import Journal
from banks.simulated.wire import (
    Behaviour,
    BehaviourRequest,
    CreditRequest,
    DebitRequest,
    StatementRequest,
)
from banks.wire import RequestRefused, TransferRequest

IBAN = "DE89370400440532013000"


class Bank:
    """A book that can be closed and read again, as after a restart."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.restart()

    def restart(self) -> Book:
        if hasattr(self, "journal"):
            self.journal.close()
        self.journal = Journal(self.folder)
        self.book = Book(self.journal)
        return self.book


@pytest.fixture
def bank(tmp_path: Path) -> Iterator[Bank]:
    bank = Bank(tmp_path)
    yield bank
    bank.journal.close()


def a_transfer(end_to_end_id: str = "e-1", **changes: Any) -> TransferRequest:
    return TransferRequest.model_validate(
        {
            "end_to_end_id": end_to_end_id,
            "amount": 1_250,
            "currency": "EUR",
            "destination_id": "d-1",
            "destination": {"type": "iban", "iban": IBAN, "holder_name": "Seller"},
            **changes,
        }
    )


def a_credit(reference: str = "RF-1", amount: int = 500) -> CreditRequest:
    return CreditRequest(bank_reference=reference, amount=amount, currency="EUR")


def a_debit(reference: str = "RF-1", amount: int = 500) -> DebitRequest:
    return DebitRequest(bank_reference=reference, amount=amount, currency="EUR")


def run_clock_until(book: Book, condition: Callable[[], bool]) -> None:
    stopping = threading.Event()
    reached = threading.Event()
    clock = threading.Thread(target=book.run_clock, args=(stopping,))
    clock.start()
    try:
        for _ in range(2_000):
            if condition():
                reached.set()
                break
            threading.Event().wait(0.005)
        assert reached.is_set()
    finally:
        stopping.set()
        book.wake()
        clock.join()


def settled_amount(book: Book) -> int:
    return int(book.counts()["totals"]["settled"].get("EUR", 0))


def test_repeated_transfer_gets_the_same_answer_and_moves_no_money(bank: Bank) -> None:
    first = bank.book.submit(a_transfer())
    assert first.answer["state"] == "settled"
    assert bank.book.submit(a_transfer()) == first
    assert settled_amount(bank.book) == 1_250
    assert bank.book.counts()["entries"]["transfer_repeated"] == 1


@pytest.mark.parametrize(
    "change",
    [
        {"amount": 1_251},
        {"currency": "CNY"},
        {"destination_id": "d-2"},
        {"destination": {"type": "iban", "iban": "GB33BUKB20201555555555", "holder_name": "Seller"}},
        {"destination": {"type": "iban", "iban": IBAN, "holder_name": "Somebody else"}},
    ],
)
def test_reused_transfer_id_with_other_content_is_refused(bank: Bank, change: dict[str, Any]) -> None:
    bank.book.submit(a_transfer())
    with pytest.raises(RequestRefused) as refused:
        bank.book.submit(a_transfer(**change))
    assert refused.value.status == HTTPStatus.UNPROCESSABLE_ENTITY
    assert settled_amount(bank.book) == 1_250


def test_repeated_transfer_with_a_spaced_iban_is_not_a_conflict(bank: Bank) -> None:
    bank.book.submit(a_transfer())
    grouped = {"type": "iban", "iban": "DE89 3704 0044 0532 0130 00", "holder_name": "Seller"}
    assert bank.book.submit(a_transfer(destination=grouped)).answer["state"] == "settled"


def test_concurrent_submissions_of_one_transfer_move_money_once(bank: Bank) -> None:
    threads = 16
    barrier = threading.Barrier(threads)

    def submit(_: int) -> Any:
        barrier.wait()
        return bank.book.submit(a_transfer()).answer

    with ThreadPoolExecutor(threads) as pool:
        answers = list(pool.map(submit, range(threads)))
    assert all(answer == answers[0] for answer in answers)
    assert settled_amount(bank.book) == 1_250
    assert bank.book.counts()["entries"]["transfer_settled"] == 1


def test_restart_keeps_all_transfers_and_repeats_move_no_money(bank: Bank) -> None:
    bank.book.submit(a_transfer("e-1"))
    bank.book.behave(BehaviourRequest(behaviour=Behaviour.REJECT, destination="d-2"))
    bank.book.submit(a_transfer("e-2", destination_id="d-2"))
    bank.book.credit([a_credit()])
    before = bank.book.counts()

    book = bank.restart()
    assert book.counts() == before
    assert book.submit(a_transfer("e-1")).answer["state"] == "settled"
    assert book.submit(a_transfer("e-2", destination_id="d-2")).answer["state"] == "rejected"
    assert book.submit(a_transfer("e-3", destination_id="d-2")).answer["reason"] == "AC04"
    assert settled_amount(book) == 1_250
    with pytest.raises(RequestRefused):
        book.submit(a_transfer("e-1", amount=1))


def test_query_for_an_unknown_transfer_answers_never_seen(bank: Bank) -> None:
    with pytest.raises(RequestRefused) as refused:
        bank.book.find("e-none")
    assert refused.value.status == HTTPStatus.NOT_FOUND
    assert refused.value.body["error"] == "never_seen"


@pytest.mark.system
def test_a_late_transfer_is_pending_then_settles_once(bank: Bank) -> None:
    bank.book.behave(BehaviourRequest(behaviour=Behaviour.LATE, delay_seconds=0.05))
    assert bank.book.submit(a_transfer()).answer["state"] == "pending"
    assert settled_amount(bank.book) == 0
    run_clock_until(bank.book, lambda: bank.book.find("e-1")["state"] == "settled")
    assert settled_amount(bank.book) == 1_250
    assert settled_amount(bank.restart()) == 1_250


@pytest.mark.system
def test_a_late_transfer_settles_after_a_restart_too(bank: Bank) -> None:
    bank.book.behave(BehaviourRequest(behaviour=Behaviour.LATE, delay_seconds=0.05))
    bank.book.submit(a_transfer())
    book = bank.restart()
    assert book.find("e-1")["state"] == "pending"
    run_clock_until(book, lambda: book.find("e-1")["state"] == "settled")


@pytest.mark.system
def test_returned_transfer_was_settled_first_and_is_listed_in_returns(bank: Bank) -> None:
    bank.book.behave(BehaviourRequest(behaviour=Behaviour.RETURN_AFTER_SETTLING, delay_seconds=0.05))
    for end_to_end_id in ("e-1", "e-2"):
        assert bank.book.submit(a_transfer(end_to_end_id)).answer["state"] == "settled"
    assert bank.book.returns_after(0, 10) == []
    run_clock_until(bank.book, lambda: len(bank.book.returns_after(0, 10)) == 2)

    book = bank.restart()
    first, second = book.returns_after(0, 10)
    assert (first["end_to_end_id"], first["reason"]) == ("e-1", "AC06")
    assert book.returns_after(0, 1) == [first]
    assert book.returns_after(int(first["seq"]), 10) == [second]
    assert book.returns_after(int(second["seq"]), 10) == []
    assert book.find("e-1")["state"] == "returned"
    assert book.counts()["totals"]["returned"] == {"EUR": 2_500}


def test_unanswered_transfer_is_still_executed_once(bank: Bank) -> None:
    bank.book.behave(BehaviourRequest(behaviour=Behaviour.TIME_OUT_AFTER_ACCEPTING))
    assert not bank.book.submit(a_transfer()).answered
    again = bank.book.submit(a_transfer())
    assert again.answered
    assert again.answer["state"] == "settled"
    assert settled_amount(bank.book) == 1_250


@pytest.mark.parametrize("destination", ["d-1", IBAN, "DE89 3704 0044 0532 0130 00"])
def test_rejection_configured_for_one_destination_does_not_affect_the_others(
    bank: Bank, destination: str
) -> None:
    bank.book.behave(BehaviourRequest(behaviour=Behaviour.REJECT, destination=destination))
    assert bank.book.submit(a_transfer("e-1")).answer["state"] == "rejected"
    other = {
        "type": "bank_account",
        "country": "CN",
        "bank_code": "1",
        "account_number": "6222",
        "holder_name": "S",
    }
    assert (
        bank.book.submit(a_transfer("e-2", destination_id="d-2", destination=other)).answer["state"]
        == "settled"
    )
    bank.book.behave_well()
    assert bank.restart().submit(a_transfer("e-3")).answer["state"] == "settled"


def test_every_credit_gets_a_unique_statement_entry_id(bank: Bank) -> None:
    lines = bank.book.credit([a_credit(), a_credit()]) + bank.restart().credit([a_credit()])
    assert len(set(lines)) == 3


def test_new_journal_does_not_reuse_the_statement_entry_ids_of_another(bank: Bank, tmp_path: Path) -> None:
    other = Bank(tmp_path / "other")
    assert bank.book.credit([a_credit()]) != other.book.credit([a_credit()])
    other.journal.close()


def test_credits_with_an_idempotency_key_are_booked_once(bank: Bank) -> None:
    lines = bank.book.credit([a_credit(), a_credit("RF-2")], "key", "a note")
    assert bank.book.credit([a_credit(), a_credit("RF-2")], "key") == lines
    assert bank.restart().credit([a_credit(), a_credit("RF-2")], "key", "a later note") == lines
    assert bank.book.find_booking("key").note == "a note"
    assert bank.book.find_booking("key").amount_minor == 2 * a_credit().amount
    assert bank.book.counts()["totals"]["credited"] == {"EUR": 1_000}
    with pytest.raises(RequestRefused) as refused:
        bank.book.credit([a_credit()], "key")
    assert refused.value.status == HTTPStatus.UNPROCESSABLE_ENTITY


def test_reversals_cannot_exceed_the_credited_amount(bank: Bank) -> None:
    bank.book.credit([a_credit(amount=500)])
    with pytest.raises(RequestRefused) as refused:
        bank.book.debit([a_debit(amount=300), a_debit(amount=201)])
    assert refused.value.body["field"] == "1.amount"
    bank.book.debit([a_debit(amount=300), a_debit(amount=200)], "key")
    assert len(bank.book.debit([a_debit(amount=300), a_debit(amount=200)], "key")) == 2
    with pytest.raises(RequestRefused):
        bank.restart().debit([a_debit(amount=1)])


def test_entries_stay_queued_until_published_in_batches_of_one_kind(bank: Bank) -> None:
    stopping = threading.Event()
    credited = bank.book.credit([a_credit(), a_credit()])
    debited = bank.book.debit([a_debit()])

    def waiting(book: Book) -> list[BankEvent]:
        return book.wait(stopping, 100, timeout_s=0)

    def lines(book: Book) -> list[object]:
        return [event.data["statement_line"] for event in waiting(book)]

    assert lines(bank.book) == credited
    assert lines(bank.restart()) == credited
    bank.book.mark_published(waiting(bank.book), "m-1")
    assert lines(bank.book) == debited
    assert lines(bank.restart()) == debited
    bank.book.mark_published(waiting(bank.book), "m-2")
    assert lines(bank.book) == []
    assert bank.restart().unpublished == 0


def test_consecutive_statements_are_continuous_across_a_restart(bank: Bank) -> None:
    """Each statement opens with the previous closing balance, and its entries carry its id."""
    on_account = {"account": "DE 1"}
    bank.book.credit([a_credit().model_copy(update=on_account), a_credit("RF-2")])
    [first] = bank.book.close_statements(StatementRequest(account="de1"))
    assert (first["opening"], first["closing"], first["entries"]) == (0, 500, 1), "one line is on no account"
    bank.restart()
    bank.book.credit([a_credit("RF-3", 70).model_copy(update=on_account)])
    bank.book.debit([a_debit("RF-3", 30).model_copy(update=on_account)])
    [second] = bank.book.close_statements(StatementRequest(account="DE1"))
    assert (second["opening"], second["closing"], second["credits"], second["debits"]) == (500, 540, 70, 30)
    emitted: dict[str, dict[str, BankEvent]] = {}
    while events := bank.book.wait(threading.Event(), 100, timeout_s=0):
        emitted.setdefault(events[0].type, {}).update({event.id: event for event in events})
        bank.book.mark_published(events, "m-1")
    assert [event.data for event in emitted["bank.statement_closed"].values()] == [first, second]
    lines = [*emitted["bank.credited"].values(), *emitted["bank.debited"].values()]
    first_id = first["statement_id"]
    other = second["statement_id"]
    assert [event.data.get("statement_id") for event in lines] == [first_id, None, other, other]
    [empty_statement] = bank.book.close_statements(StatementRequest(account="other", currency="JPY"))
    assert (empty_statement["currency"], empty_statement["closing"]) == ("JPY", 0)


def test_entry_is_republished_if_its_statement_closes_during_publishing(bank: Bank) -> None:
    bank.book.credit([a_credit().model_copy(update={"account": "DE1"})])
    emitted = bank.book.wait(threading.Event(), 100, timeout_s=0)
    [statement] = bank.book.close_statements(StatementRequest(account="DE1"))
    bank.book.mark_published(emitted, "m-1")
    bank.book.mark_published(bank.book.wait(threading.Event(), 1, timeout_s=0), "m-2")
    [again] = bank.book.wait(threading.Event(), 100, timeout_s=0)
    assert again.data["statement_id"] == statement["statement_id"]
