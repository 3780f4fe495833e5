"""The bank for the crash tests. It is never killed, and its journal records the transfers it made."""

from dataclasses import dataclass, field
from pathlib import Path

import httpx

from banks.keys import make_signing_key
from holdfast.sandbox.ports import choose_ports
from tests.workflow_support.child_processes import Child, start_process, wait_until
from tests.workflow_support.outsider import Ed25519Key


@dataclass(slots=True)
class ExternalBank:
    """The simulated bank: one separate process for all sites. Its key signs statement entries."""

    folder: Path
    broker_url: str
    url: str = ""
    key: Ed25519Key = field(default_factory=Ed25519Key)
    _child: Child | None = None

    def start(self) -> None:
        port = choose_ports(self.folder / "bank-ports.json", ["bank"])["bank"]
        self.url = f"http://127.0.0.1:{port}"
        make_signing_key(self.folder / "bank.key")
        ready = self.folder / "bank.ready"
        environment = {
            "HOLDFAST_BANK_URL": self.url,
            "HOLDFAST_BROKER_URL": self.broker_url,
            "HOLDFAST_READY_FILE": str(ready),
            "SIMULATED_BANK_JOURNAL": str(self.folder / "bank"),
            "SIMULATED_BANK_KEY_FILE": str(self.folder / "bank.key"),
        }
        self._child = child = start_process(["banks.simulated"], environment, self.folder / "bank.log")
        wait_until(lambda: ready.exists() or child.ended.done(), what="the bank is ready")
        assert ready.exists(), child.log.read_text()

    def stop(self) -> None:
        if self._child is not None:
            self._child.kill()

    def behaves(self, behaviour: str, destination: str, *, delay_seconds: float = 0.2) -> None:
        rule = {"behaviour": behaviour, "destination": destination, "delay_seconds": delay_seconds}
        httpx.put(f"{self.url}/behaviour", json=rule, timeout=30).raise_for_status()

    def journal(self, end_to_end_id: str, kind: str) -> int:
        entries = httpx.get(f"{self.url}/journal", timeout=30).raise_for_status().json()
        return sum((entry["kind"], entry.get("end_to_end_id")) == (kind, end_to_end_id) for entry in entries)

    def has_returned(self, end_to_end_id: str) -> bool:
        emitted = httpx.get(f"{self.url}/returns?limit=1000", timeout=30).raise_for_status().json()
        return any(entry["end_to_end_id"] == end_to_end_id for entry in emitted["returns"])
