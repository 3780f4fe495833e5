"""A third-party bank simulator, `mock-bank` from PyPI, which exchanges ISO 20022 files in folders."""

import subprocess
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

import httpx

from banks.calendars import is_target_holiday
from holdfast.launcher.catalogue import python_command
from holdfast.sandbox.ports import choose_ports


class MockBank:
    """The bank's process. Its clock stays at next Monday morning until it is advanced."""

    # The mock bank starts with this account.
    ACCOUNT = "NL41MOCK0000000001"

    def __init__(self, out: Path, incoming: Path, folder: Path) -> None:
        """Start it on the connector's folders; its log and its port go to a folder of its own."""
        port = choose_ports(folder / "mock-bank.json", ["http"])["http"]
        today = datetime.now(UTC).date()
        monday = today + timedelta(days=7 - today.weekday())
        while is_target_holiday(monday):
            monday += timedelta(weeks=1)
        options = ["--port", str(port), "--clock", f"{monday}T09:00", "--drop-settle-ms", "0", "--quiet"]
        with (folder / "mock-bank.log").open("w") as log:
            self._process = subprocess.Popen(  # noqa: S603 - our own command, no shell is involved
                [*python_command("mockbank"), *options, "--drop-dir", out, "--pickup-dir", incoming],
                stderr=log,
            )
        transport = httpx.HTTPTransport(retries=20)
        self._http = httpx.Client(base_url=f"http://127.0.0.1:{port}/_mock", transport=transport, timeout=30)

    def do(self, method: str, path: str, **body: Any) -> Any:  # noqa: ANN401 - JSON
        """Send a request to the bank.

        Raises:
            httpx.HTTPStatusError: the bank rejects it.
        """
        return self._http.request(method, path, json=body or None).raise_for_status().json()

    def credit(self, amount_minor: int, text: str) -> None:
        """Simulate a buyer's incoming payment with this remittance text."""
        buyer = {"name": "A Buyer", "iban": "NL14MOCK0000000002"}
        self.do("POST", "/credits", account="ACME", amount=amount_minor, note=text, debtor=buyer)

    def pass_days(self, days: int = 1) -> None:
        """Advance the bank's clock by whole days, producing their statements."""
        self.do("POST", f"/advance?days={days}")

    def close(self) -> None:
        self._http.close()
        self._process.kill()
        self._process.wait()
