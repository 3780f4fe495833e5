"""
The README, the quick start and the shop guide, followed in that order on one installation.

The guide's code then runs again, for a shop that uses HTTP and webhooks.
"""

import json
import os
import re
import sqlite3
import subprocess
from contextlib import ExitStack, closing
from pathlib import Path

import pytest

from holdfast.sandbox.installation import Installation
from holdfast.sandbox.ports import choose_ports
from tests.workflow_support.child_processes import wait_until
from tests.workflow_support.system import CHECKOUT

_BLOCK = re.compile(r"^```(console|python)\n(.*?)^```", re.DOTALL | re.MULTILINE)
_COMMAND = re.compile(r"^\$ (.*(?:\n {4}.*)*)", re.MULTILINE)
_PATH = ("integrate", "refunds", "errors", "cards")
# Each seller's held, available and paid-out money after the path's pages.
_BALANCES = {"s-3": (10_000, 25_000, 0), "s-4": (0, 6_000, 0), "s-5": (0, 0, 0)}


def sections(page):
    parts = (CHECKOUT / page).read_text().split("\n## ")
    return dict(part.split("\n", 1) for part in parts)


class Reader:
    """One shell and one Python session. A command that fails, or an HTTP error, fails the test."""

    def __init__(self, monkeypatch, leaving):
        self._monkeypatch = monkeypatch
        self._leaving = leaving
        self.python = {}

    def type(self, command):
        if command.endswith(" &"):
            process = self._leaving.enter_context(subprocess.Popen(command.split()[:-1]))
            self._leaving.callback(process.kill)
            return ""
        strict = 'set -aeo pipefail; curl() { command curl --fail-with-body "$@"; }'
        script = f"{strict}\n{command}\nprintf '\\0'; env -0"
        ran = subprocess.run(["bash", "-c", script], check=False, capture_output=True, text=True)
        assert ran.returncode == 0, command + ran.stdout + ran.stderr
        printed, *variables, _ = ran.stdout.split("\0")
        for variable in variables:
            self._monkeypatch.setenv(*variable.split("=", 1))
        return printed

    def follow(self, text):
        printed = ""
        for language, block in _BLOCK.findall(text):
            if '__name__ == "__main__"' in block:
                Path("receive.py").write_text(block)
            elif language == "python":
                exec(block, self.python)  # noqa: S102
            else:
                printed += "".join(map(self.type, _COMMAND.findall(block)))
        return printed

    def close(self):
        if "holdfast" in self.python:
            self.python["holdfast"].close()
        self.python = {}

    def wait_for_balances(self, expected):
        def balances():
            answer = self.python["holdfast"].request("balance.requested", {})
            return {
                balance["seller_id"]: (balance["held"], balance["available"], balance["paid_out"])
                for balance in answer.data["balances"]
            }

        wait_until(lambda: balances() == expected, what="the pages' amounts", log=lambda: str(balances()))


def wait_for_shipments(shop, expected):
    def shipments():
        with closing(sqlite3.connect(f"{shop}.shop.sqlite3")) as database:
            return {order_id for (order_id,) in database.execute("SELECT order_id FROM shipments")}

    wait_until(
        lambda: shipments() >= expected, what="the handler has the events", log=lambda: str(shipments())
    )


def read_guide(pages, port):
    texts = [(CHECKOUT / f"docs/shops/{page}.md").read_text() for page in pages]
    return "".join(texts).replace("8000", str(port))


def read_onboarding():
    """Return the commands that register a production shop for AMQP."""
    blocks = _BLOCK.finditer((CHECKOUT / "docs/operate/deploying.md").read_text())
    [onboarding] = [block[0] for block in blocks if "shop create cedar" in block[0]]
    return f"{onboarding}\n"


def read_situations():
    script = (CHECKOUT / "examples/situations.py").read_text()
    situations = re.findall(r"\ndef (\w+)\(sandbox: Sandbox\)", script)
    assert len(situations) == 11
    return situations


@pytest.mark.timeout(600)
def test_readme_quick_start_and_shop_guide_work_in_reading_order(tmp_path, monkeypatch):
    blocks = _BLOCK.findall(sections("README.md")["Try it"])
    to_the_payout, scale, by_card = [block for language, block in blocks if language == "console"]
    up, *to_the_payout = _COMMAND.findall(to_the_payout)
    by_card = _COMMAND.findall(by_card)
    assert len(to_the_payout) == 3
    assert len(by_card) == 2
    [scale] = _COMMAND.findall(scale)
    quick_start = sections("docs/start/quick-start.md")
    port = choose_ports(tmp_path / "ports.json", ["webhooks"])["webhooks"]
    first_page, switch_to_https = read_guide(_PATH[:1], port).split("\n## 5. ")
    switch_to_https, testing = switch_to_https.split("\n## 6. ")
    over_http = sections("docs/shops/http.md")["Send requests"]
    next_pages = read_guide(_PATH[1:], port)
    inspection = quick_start.pop("Inspect the result")
    assert _COMMAND.findall("".join(quick_start.values())) == [up, *to_the_payout]

    for name in [name for name in os.environ if name.startswith("HOLDFAST_")]:
        monkeypatch.delenv(name)
    monkeypatch.setenv("no_proxy", "*")
    monkeypatch.chdir(tmp_path)
    (tmp_path / "examples").symlink_to(CHECKOUT / "examples")
    name, days = up.removesuffix(" make up").split("=")
    # Longer than one of these days, so that a slow machine still meets a cooling-off.
    caller = {"PATH": os.environ["PATH"], name: days, "HOLDFAST_COOLING_OFF_SECONDS": "8"}
    installation = Installation(tmp_path / ".local", caller=caller)
    with ExitStack() as leaving:
        reader = Reader(monkeypatch, leaving)
        leaving.callback(installation.down)
        leaving.callback(reader.close)
        installation.up()
        *_, events = map(reader.type, to_the_payout)
        assert events.split()[-1] == "payout.settled"
        held, paid = map(reader.type, by_card)
        assert json.loads(held)["type"] == "order.held"
        assert "by card" in paid
        reader.follow(inspection)
        printed = reader.follow(first_page + next_pages + over_http + read_onboarding() + testing)
        assert [name for name in read_situations() if f"\n{name}: " not in printed] == []
        others = {"s-1": (0, 0, 1250), "s-2": (0, 4000, 0)}
        reader.wait_for_balances(_BALANCES | others)
        wait_for_shipments("acme", {"o-3", "o-4", "o-6", "o-8"})

        reader.close()
        reader.follow(switch_to_https)
        assert "broker_url" not in Path(os.environ["SHOP_FILE"]).read_text()
        reader.follow(first_page.partition("\n## 2. ")[2] + next_pages)
        reader.wait_for_balances(_BALANCES)
        wait_for_shipments("maple", {"o-3", "o-4", "o-6", "o-8"})
        reader.type("holdfast audit")

        # Last, because more workers slow down a small machine.
        name, counts = scale.removesuffix(" make up").split("=", 1)
        scaled = Installation(tmp_path / ".local", caller=caller | {name: counts})
        leaving.callback(scaled.down)
        scaled.up()
        assert (tmp_path / ".local/log/escrow.4.log").exists()
