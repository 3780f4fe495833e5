"""The examples that the guides show, as a shop would run them: programs of their own, outside Holdfast."""

import json
import os
import secrets
import subprocess
import time
from collections.abc import Sequence
from datetime import datetime
from pathlib import Path
from typing import Any

from tests.workflow_support.outsider import TIMEOUT_SECONDS
from tests.workflow_support.plain_shops import PLAIN
from tests.workflow_support.system import System

PASSWORD = "correct horse battery"


class Client:
    """An example program, run in the folder of its shop."""

    def __init__(self, system: System, folder: Path, program: Sequence[str]) -> None:
        self._system = system
        self._folder = folder
        self._program = program
        self.broker_url = system.broker_url
        (folder / "holdfast-keys.json").write_text(system.holdfast("keys", "public", "--json"))
        self.shop = f"ex{secrets.token_hex(4)}"
        public = self.run("keygen", f"{self.shop}.key")[1].strip()
        assert self.run("keygen", f"{self.shop}.key")[1].strip() == public, (
            "the key that is there serves again"
        )
        terms = ("--protection-days", "3", "--funding", "announced", "--reference-prefix", self.shop)
        system.holdfast("shop", "create", *PLAIN, self.shop, *terms)
        scopes = ("--scope", "orders", "--scope", "sellers")
        system.holdfast("shop", "key", "add", self.shop, *scopes, "--ed25519", public)

    def run(self, *arguments: str) -> tuple[int, str]:
        ran = subprocess.run(
            [*self._program, *arguments],
            cwd=self._folder,
            env={"PATH": os.environ["PATH"], "HOLDFAST_BROKER_URL": self.broker_url},
            capture_output=True,
            text=True,
            timeout=2 * TIMEOUT_SECONDS,
            check=False,
        )
        return ran.returncode, ran.stdout or ran.stderr

    def asks(self, *arguments: str) -> tuple[int, dict[str, Any]]:
        exit_code, output = self.run(*arguments)
        return exit_code, json.loads(output)

    def wait_for_release(self) -> None:
        deadline = time.monotonic() + TIMEOUT_SECONDS
        of_seller = ("--shop", self.shop, "--seller", "s-1")
        while not self._system.holdfast_json("balances", *of_seller)["balances"]["EUR"]["available"]:
            assert time.monotonic() < deadline, "the hold was never released"
            time.sleep(0.1)

    def goes_through_a_life(self) -> None:
        """Enrol, pay, wait for the release, guess a password, withdraw; check each signed answer."""
        shop = self.shop
        # Before the order: a seller for whom money is held already would have to cool off.
        exit_code, enrolled = self.asks("enrol", shop, "s-1", PASSWORD)
        assert (exit_code, enrolled["type"]) == (0, "seller.accepted")
        exit_code, held = self.asks("pay", shop, "o-1")
        assert (exit_code, held["type"], held["data"]["order_id"]) == (0, "order.held", "o-1")
        self.wait_for_release()
        exit_code, refused = self.asks("withdraw", shop, "s-1", "w-1", "1000", "guessed it")
        assert (exit_code, refused["data"]["reason"]) == (1, "wrong_password")
        exit_code, accepted = self.asks("withdraw", shop, "s-1", "w-2", "1000", PASSWORD)
        assert (exit_code, accepted["type"]) == (0, "withdrawal.accepted")
        # A retry under another event id hears the first answer, and need not wait.
        exit_code, again = self.asks("withdraw", shop, "s-1", "w-2", "1000", PASSWORD)
        assert (exit_code, again["type"], again["data"]["withdrawal_id"]) == (0, "withdrawal.accepted", "w-2")
        # What a seller's page shows.
        exit_code, answer = self.asks("balance", shop, "s-1")
        assert (exit_code, answer["type"]) == (0, "balance.reported")
        assert [balance["available"] for balance in answer["data"]["balances"]] == [0]
        self.asks("pay", shop, "o-2")
        exit_code, answer = self.asks("status", shop, "o-2")
        # Days are short here: a busy machine asks when the hold is due, or released.
        waits = answer["data"].get("why")
        data = answer["data"]
        assert exit_code == 0
        assert (data["state"], waits) in {("held", "period"), ("held", None), ("released", None)}
        left = datetime.fromisoformat(data["holds"][0]["release_at"]) - datetime.fromisoformat(data["as_of"])
        # It may come due while the answer is read.
        assert left.total_seconds() > 0 if waits == "period" else left.total_seconds() < 1
        assert self.asks("status", shop, "o-none")[1]["data"]["reason"] == "unknown_order"
        kept = (self._folder / f"{shop}.events.jsonl").read_text().splitlines()
        emitted = {json.loads(line)["type"] for line in kept}
        assert emitted >= {"order.held", "hold.released", "withdrawal.accepted"}, (
            "also what nobody waited for"
        )
        self._makes_ordinary_mistakes()

    def _makes_ordinary_mistakes(self) -> None:
        """Each mistake is reported in one line, before anything is published."""
        exit_code, line = self.run()
        assert exit_code != 0
        assert "withdraw" in line
        for arguments, output in (("pay", "nokey", "o-1"), "nokey.key"), (("pay", "noshop", "o-1"), "noshop"):
            if output == "noshop":
                self.run("keygen", "noshop.key")
            exit_code, line = self.run(*arguments)
            assert exit_code == 1, line
            assert line.strip().count("\n") == 0, line
            assert output in line
