"""Only a readable bank response gives a status; anything else means unknown, never failed."""

import json
import socket
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

import pytest
import structlog
from structlog.testing import capture_logs

from workers.payout.bank import BankUnavailable, HttpBank
from workers.payout.instructions import (
    BankStatus,
    ReturnedTransfer,
    TransferAnswer,
    TransferInstruction,
)

pytestmark = pytest.mark.system

IBAN = "DE89370400440532013000"
INSTRUCTION = TransferInstruction(
    end_to_end_id="e/1",
    amount_minor=1_250,
    currency="EUR",
    destination_id="d-1",
    destination={"type": "iban", "iban": IBAN, "holder_name": "Seller"},
)
Reply = Callable[[socket.socket], None]


@contextmanager
def bank_server(reply: Reply) -> Iterator[str]:
    """Answer every TCP connection to a local socket with `reply`; yield the URL."""
    with socket.create_server(("127.0.0.1", 0)) as listener:

        def serve() -> None:
            while True:
                try:
                    connection, _ = listener.accept()
                except OSError:
                    return
                with connection:
                    connection.settimeout(5)
                    received = connection.recv(65_536)
                    if received:
                        reply(connection)

        thread = threading.Thread(target=serve, daemon=True)
        thread.start()
        yield f"http://127.0.0.1:{listener.getsockname()[1]}"
        listener.shutdown(socket.SHUT_RDWR)
        thread.join(timeout=5)


def http_reply(status: int, body: bytes, more: bytes = b"") -> Reply:
    def reply(connection: socket.socket) -> None:
        head = f"HTTP/1.1 {status} X\r\nContent-Length: {len(body)}\r\nConnection: close\r\n".encode()
        connection.sendall(head + more + b"\r\n" + body)

    return reply


def json_reply(status: int = 200, **document: object) -> Reply:
    return http_reply(status, json.dumps(document).encode())


def stay_silent(connection: socket.socket) -> None:
    connection.recv(1)


def reset_connection(connection: socket.socket) -> None:
    connection.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, b"\x01\x00\x00\x00\x00\x00\x00\x00")


def close_connection(_: socket.socket) -> None:
    pass


def truncated_reply(connection: socket.socket) -> None:
    connection.sendall(b"HTTP/1.1 200 OK\r\nContent-Length: 100\r\n\r\n{")


def smtp_greeting(connection: socket.socket) -> None:
    connection.sendall(b"220 mail.example.org ESMTP\r\n")


def endless_slow_reply(connection: socket.socket) -> None:
    connection.sendall(b"HTTP/1.1 200 OK\r\nContent-Length: 100000\r\n\r\n")
    try:
        while True:
            connection.sendall(b" ")
            threading.Event().wait(0.05)
    except OSError:
        pass


UNREADABLE: dict[str, Reply] = {
    "never answers": stay_silent,
    "resets the connection": reset_connection,
    "closes the connection": close_connection,
    "stops in the middle": truncated_reply,
    "speaks something else": smtp_greeting,
    "drips": endless_slow_reply,
    "fails": json_reply(500, end_to_end_id="e/1", state="rejected"),
    "is behind a gateway that fails": http_reply(502, b"<html>"),
    "is behind a gateway that has no such page": http_reply(404, b"<html>Not Found</html>"),
    "redirects": http_reply(307, b"", b"Location: http://127.0.0.1:1/\r\n"),
    "refuses somebody else's request": json_reply(400, error="invalid_request", end_to_end_id="e/2"),
    "refuses without saying what": json_reply(403, error="forbidden"),
    "refuses in no words of the bank's": http_reply(403, b"<html>Forbidden</html>"),
    "says the id is taken": json_reply(422, error="conflicting_duplicate", end_to_end_id="e/1"),
    **{
        f"says {status}, which is no rejection": json_reply(status, error="later", end_to_end_id="e/1")
        for status in (408, 409, 421, 423, 425, 429, 503)
    },
    "names an amount that is no integer": json_reply(end_to_end_id="e/1", state="settled", amount=12.5),
    "knows the id with other content": json_reply(422, error="conflicting_duplicate"),
    "answers with no JSON": http_reply(200, b"OK"),
    "answers with another state": json_reply(end_to_end_id="e/1", state="failed"),
    "answers about another transfer": json_reply(end_to_end_id="e/2", state="rejected"),
    "answers without end": http_reply(200, b" " * 2_000_000),
    "answers with null": http_reply(200, b"null"),
}


@pytest.mark.parametrize("reply", UNREADABLE.values(), ids=UNREADABLE.keys())
def test_unreadable_response_gives_unknown_status(reply: Reply) -> None:
    with bank_server(reply) as url:
        bank = HttpBank(url, timeout_s=0.3)
        assert bank.submit(INSTRUCTION) == TransferAnswer(BankStatus.UNKNOWN)
        assert bank.find("e/1") == TransferAnswer(BankStatus.UNKNOWN)
        with pytest.raises(BankUnavailable):
            bank.returns_after(0, 10)
        bank.close()


def test_refused_connection_gives_unknown_status() -> None:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        port = listener.getsockname()[1]
    bank = HttpBank(f"http://127.0.0.1:{port}", timeout_s=0.3)
    assert bank.submit(INSTRUCTION).status is BankStatus.UNKNOWN
    with pytest.raises(BankUnavailable):
        bank.returns_after(0, 10)


@pytest.mark.parametrize("state", ["pending", "settled", "rejected", "returned"])
def test_status_in_the_banks_response_is_returned_unchanged(state: str) -> None:
    with bank_server(json_reply(end_to_end_id="e/1", state=state, reason="AC04", more="ignored")) as url:
        bank = HttpBank(url, timeout_s=5)
        assert bank.submit(INSTRUCTION) == TransferAnswer(BankStatus(state), "AC04")
        assert bank.find("e/1") == TransferAnswer(BankStatus(state), "AC04")


@pytest.mark.parametrize(
    ("reply", "reason"),
    [
        (json_reply(400, error="invalid_request", field="amount", reason="too small"), "invalid_request"),
        (json_reply(403, error="forbidden", end_to_end_id="e/1"), "forbidden"),
        (json_reply(422, error="name_refused", end_to_end_id="e/1"), "name_refused"),
    ],
)
def test_explicit_rejection_of_a_submission_gives_refused_status(reply: Reply, reason: str) -> None:
    """The same error response gives the status unknown when it answers a status query."""
    with bank_server(reply) as url:
        bank = HttpBank(url, timeout_s=5)
        assert bank.submit(INSTRUCTION) == TransferAnswer(BankStatus.REFUSED, reason)
        assert bank.find("e/1") == TransferAnswer(BankStatus.UNKNOWN)


def test_bank_response_is_stored_truncated_and_without_the_account() -> None:
    reason = f"no account {IBAN[:4]} {IBAN[4:]} of SELLER at 12 34 56 78\n" + "x" * 5_000
    with bank_server(
        json_reply(400, error="invalid_request", field="destination.iban", reason=reason)
    ) as url:
        kept = HttpBank(url, timeout_s=5).submit(INSTRUCTION).detail
    assert kept is not None
    assert kept.startswith("HTTP 400 invalid_request destination.iban: no account … of … at … xxx")
    assert len(kept) <= 200


def test_amounts_in_the_banks_response_are_read() -> None:
    emitted = {"end_to_end_id": "e/1", "state": "returned", "amount": 1031, "currency": "USD"}
    with bank_server(json_reply(**emitted, returned_amount=1000, reason="AC04")) as url:
        assert HttpBank(url, timeout_s=5).find("e/1") == TransferAnswer(
            status=BankStatus.RETURNED, reason="AC04", amount_minor=1031, currency="USD", returned_minor=1000
        )


def test_never_seen_status_requires_a_query_response_naming_that_transfer() -> None:
    with bank_server(json_reply(404, error="never_seen", end_to_end_id="e/1")) as url:
        assert HttpBank(url, timeout_s=5).find("e/1").status is BankStatus.NEVER_SEEN
        assert HttpBank(url, timeout_s=5).find("e/2").status is BankStatus.UNKNOWN
        assert HttpBank(url, timeout_s=5).submit(INSTRUCTION).status is BankStatus.UNKNOWN


def test_returns_are_sorted_by_their_feed_position() -> None:
    entries = [
        {"seq": 9, "end_to_end_id": "e-2", "reason": "AC06"},
        {"seq": 4, "end_to_end_id": "e-1", "reason": "AC04", "returned_amount": 7},
    ]
    with bank_server(json_reply(returns=entries)) as url:
        bank = HttpBank(url, timeout_s=5)
        assert bank.returns_after(3, 10) == [
            ReturnedTransfer(4, "e-1", "AC04", 7),
            ReturnedTransfer(9, "e-2", "AC06"),
        ]
        with pytest.raises(BankUnavailable):
            bank.returns_after(4, 10)


def test_neither_logs_nor_errors_show_the_sellers_account(monkeypatch: pytest.MonkeyPatch) -> None:
    with capture_logs() as logs:
        # A logger of its own: one that was used before keeps the configuration it was first used with.
        monkeypatch.setattr("workers.payout.bank.log", structlog.get_logger())
        for reply in (stay_silent, reset_connection, smtp_greeting, json_reply(500)):
            with bank_server(reply) as url:
                HttpBank(url, timeout_s=0.2).submit(INSTRUCTION)
    assert len(logs) == 4
    assert IBAN not in repr(logs)
    assert IBAN not in repr(INSTRUCTION)


def test_a_proxy_in_the_environment_is_not_used(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("HTTP_PROXY", "http://127.0.0.1:1")
    monkeypatch.setenv("ALL_PROXY", "http://127.0.0.1:1")
    with bank_server(json_reply(end_to_end_id="e/1", state="settled")) as url:
        assert HttpBank(url, timeout_s=5).submit(INSTRUCTION).status is BankStatus.SETTLED


def test_bank_client_can_be_shared_by_threads() -> None:
    with bank_server(json_reply(end_to_end_id="e/1", state="settled")) as url:
        bank = HttpBank(url, timeout_s=5)
        with ThreadPoolExecutor(8) as pool:
            answers = list(pool.map(lambda _: bank.submit(INSTRUCTION), range(40)))
    assert {answer.status for answer in answers} == {BankStatus.SETTLED}
