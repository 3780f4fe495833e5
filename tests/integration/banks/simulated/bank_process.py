"""Run and control the simulated bank as a separate process."""

import os
import socket
from pathlib import Path
from typing import Any

import httpx

from banks.keys import make_signing_key
from tests.workflow_support.child_processes import Child, start_process, wait_until
from workers.payout.bank import HttpBank
from workers.payout.instructions import TransferInstruction

IBAN = "DE89370400440532013000"
READY_SECONDS = 30


class BankProcess:
    """`python -m banks.simulated` with a folder of its own."""

    def __init__(self, folder: Path, broker_url: str) -> None:
        with socket.create_server(("127.0.0.1", 0)) as probe:
            self.url = f"http://127.0.0.1:{probe.getsockname()[1]}"
        self.ready_file = folder / "ready"
        self.log = folder / "bank.log"
        self.public_key = make_signing_key(folder / "bank.key")
        self.environment = {
            **os.environ,
            "HOLDFAST_BANK_URL": self.url,
            "HOLDFAST_BROKER_URL": broker_url,
            "HOLDFAST_READY_FILE": str(self.ready_file),
            "SIMULATED_BANK_JOURNAL": str(folder / "journal"),
            "SIMULATED_BANK_KEY_FILE": str(folder / "bank.key"),
        }
        self.process: Child | None = None

    def start(self) -> BankProcess:
        self.ready_file.unlink(missing_ok=True)
        self.process = start_process(["banks.simulated"], self.environment, self.log)
        wait_until(self.ready_file.exists, timeout_s=READY_SECONDS)
        return self

    def kill(self) -> None:
        assert self.process is not None
        self.process.kill()

    def terminate(self) -> int:
        assert self.process is not None
        return self.process.terminate()

    def stop(self) -> None:
        if self.process is not None and self.process.poll() is None:
            self.kill()

    def client(self, timeout_s: float = 5.0) -> HttpBank:
        return HttpBank(self.url, timeout_s=timeout_s)

    def post(self, path: str, document: object, **headers: str) -> Any:
        return httpx.post(f"{self.url}{path}", json=document, headers=headers).raise_for_status().json()

    def behave(self, **rule: object) -> None:
        httpx.put(f"{self.url}/behaviour", json=rule).raise_for_status()

    def counts(self) -> Any:
        return httpx.get(f"{self.url}/journal/counts").raise_for_status().json()

    def journal(self) -> list[dict[str, Any]]:
        entries: list[dict[str, Any]] = httpx.get(f"{self.url}/journal").raise_for_status().json()
        return entries


def an_instruction(end_to_end_id: str = "e-1", amount_minor: int = 1_250) -> TransferInstruction:
    return TransferInstruction(
        end_to_end_id=end_to_end_id,
        amount_minor=amount_minor,
        currency="EUR",
        destination_id="d-1",
        destination={"type": "iban", "iban": IBAN, "holder_name": "Seller"},
    )


def credits_of(*references: str) -> list[dict[str, object]]:
    return [{"bank_reference": name, "amount": 500, "currency": "EUR"} for name in references]
