"""A failure in one connector thread does not stop the others."""

import threading

import pytest
from psycopg.errors import CheckViolation
from sqlalchemy.exc import IntegrityError
from structlog.processors import format_exc_info
from structlog.testing import capture_logs

from banks.iso20022.server import repeated
from infra.crypto.encryption import DecryptionFailed


@pytest.mark.parametrize("failure", [OSError("disk full"), DecryptionFailed("the old key is missing")])
def test_failed_loop_iteration_is_retried(failure: Exception) -> None:
    """A failure, such as a missing decryption key for one payee, must not end the connector's thread."""
    stopping = threading.Event()
    rounds = []

    def fail() -> None:
        rounds.append(failure)
        if len(rounds) > 1:
            stopping.set()
        raise failure

    repeated("payments", fail, 0)(stopping)
    assert len(rounds) == 2


def _log_of_one_round(failure: Exception) -> str:
    """Return what a failed round logs, with its traceback where it has one."""
    stopping = threading.Event()

    def fail() -> None:
        stopping.set()
        raise failure

    with capture_logs(processors=[format_exc_info]) as lines:
        repeated("statements", fail, 0)(stopping)
    assert [line["event"] for line in lines] == ["bank_pass_failed"]
    return str(lines)


def test_a_database_error_is_logged_without_what_was_being_written() -> None:
    """
    SQLAlchemy's errors quote the parameters and PostgreSQL's quote the refused row. Either can
    contain an IBAN.
    """
    iban = "DE89370400440532013000"
    refusal = CheckViolation(f"Failing row contains ({iban}).")
    logged = _log_of_one_round(IntegrityError("INSERT", {"account": iban}, refusal))
    assert iban not in logged
    assert "IntegrityError" in logged
    assert "23514" in logged


def test_an_error_of_the_disk_is_logged_with_its_reason() -> None:
    assert "disk full" in _log_of_one_round(OSError("disk full"))
