"""The bank's process: how it starts, serves and ends, and what it answers to bad requests."""

import socket
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import httpx
import pytest

from infra.crypto.signatures import parse_ed25519_public
from tests.integration.banks.simulated.bank_process import IBAN, BankProcess, an_instruction, credits_of
from tests.workflow_support.child_processes import start_process, wait_until
from workers.payout.instructions import BankStatus


def run_until_exit(folder: Path, environment: dict[str, str], *arguments: str) -> tuple[int, str]:
    """Return the exit code and output of `python -m banks.simulated …`."""
    output = folder / "said"
    output.unlink(missing_ok=True)
    code = start_process(["banks.simulated", *arguments], environment, output).wait(30)
    return code, output.read_text()


def test_bank_serves_during_a_broker_outage(bank: BankProcess) -> None:
    bank.stop()
    with socket.create_server(("127.0.0.1", 0)) as closed:
        port = closed.getsockname()[1]
    bank.environment["HOLDFAST_BROKER_URL"] = f"amqp://guest:guest@127.0.0.1:{port}/"
    bank.start()
    assert bank.client().submit(an_instruction()).status is BankStatus.SETTLED
    bank.post("/credits", credits_of("RF-1"))
    assert httpx.get(f"{bank.url}/health").json()["unpublished"] == 1
    assert bank.terminate() == 0


def test_bank_shuts_down_cleanly_with_unanswered_requests(bank: BankProcess) -> None:
    bank.behave(behaviour="time_out_after_accepting")
    with ThreadPoolExecutor(1) as pool:
        waiting = pool.submit(bank.client(timeout_s=10).submit, an_instruction())
        wait_until(lambda: "settled" in bank.counts()["transfers"], timeout_s=15)
        assert bank.terminate() == 0
        assert waiting.result().status is BankStatus.UNKNOWN


def test_a_second_bank_on_the_same_journal_does_not_start(bank: BankProcess, tmp_path: Path) -> None:
    code, output = run_until_exit(tmp_path, bank.environment)
    assert code == 2
    assert "another bank" in output


@pytest.mark.matrix(keep=2)
@pytest.mark.parametrize(
    ("variable", "value"),
    [
        ("HOLDFAST_BANK_URL", ""),
        ("HOLDFAST_BANK_URL", "http://192.0.2.1:80"),
        ("HOLDFAST_BANK_URL", "http://127.0.0.1:99999"),
        ("HOLDFAST_BROKER_URL", ""),
        ("SIMULATED_BANK_JOURNAL", ""),
        ("SIMULATED_BANK_KEY_FILE", ""),
        ("HOLDFAST_ENVIRONMENT", "production"),
    ],
)
def test_invalid_setting_stops_the_start_with_its_name(tmp_path: Path, variable: str, value: str) -> None:
    process = BankProcess(tmp_path, "amqp://guest:guest@127.0.0.1:1/")
    process.environment[variable] = value
    code, output = run_until_exit(tmp_path, process.environment)
    assert code == 2
    assert variable in output
    assert len(output.splitlines()) == 1


def test_keygen_creates_a_key_once_and_prints_the_public_key(tmp_path: Path) -> None:
    path = tmp_path / "bank.key"

    def keygen() -> str:
        code, printed = run_until_exit(tmp_path, {}, "keygen", str(path))
        assert code == 0
        return printed.strip()

    printed = keygen()
    assert len(parse_ed25519_public(printed)) == 32
    assert keygen() == printed
    assert path.stat().st_mode & 0o077 == 0


@pytest.mark.parametrize("path", ["/nothing", "/credits"])
def test_a_wrong_path_or_method_is_answered_in_json(bank: BankProcess, path: str) -> None:
    answer = httpx.get(bank.url + path)
    assert answer.status_code in {404, 405}
    assert "error" in answer.json()


def test_a_bad_request_names_the_field(bank: BankProcess) -> None:
    answer = httpx.post(
        f"{bank.url}/credits", json=[{"bank_reference": "RF-1", "amount": 1.5, "currency": "EUR"}]
    )
    assert answer.status_code == 400
    assert answer.json()["field"] == "0.amount"
    transfer = {
        "end_to_end_id": "e-1",
        "amount": 1,
        "currency": "EUR",
        "destination_id": "d-1",
        "destination": {"type": "iban", "iban": IBAN, "holder_name": "S"},
    }
    answer = httpx.post(f"{bank.url}/transfers", json=transfer, headers={"Idempotency-Key": "e-2"})
    assert answer.status_code == 400
    assert answer.json()["field"] == "Idempotency-Key"
    assert httpx.get(f"{bank.url}/returns?after=-1").json()["field"] == "after"
