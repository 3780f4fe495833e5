"""The README of examples/webshop, followed outside the checkout with only the packages that it lists."""

import json
import os
import re
import subprocess
from contextlib import ExitStack

import httpx
import pytest

from holdfast.sandbox.installation import Installation
from holdfast.sandbox.ports import choose_ports
from tests.console.seller_browser import Phone
from tests.workflow_support.buyer_page import Part
from tests.workflow_support.child_processes import wait_until
from tests.workflow_support.outsider import PASSWORD
from tests.workflow_support.system import CHECKOUT


class Shell:
    """Keeps its variables and its folder between commands."""

    def __init__(self, folder, variables, leaving):
        self.variables = variables | {"PWD": str(folder)}
        self.leaving = leaving
        self.log = folder / "shop.log"

    def type(self, command):
        place = {"cwd": self.variables["PWD"], "env": self.variables}
        if command.endswith("&"):
            with self.log.open("a") as log:
                process = subprocess.Popen(command.split()[:-1], stdout=log, stderr=log, **place)
            self.leaving.enter_context(process)
            self.leaving.callback(process.kill)
            wait_until(lambda: "Uvicorn running" in self.log.read_text(), "it runs", log=self.log.read_text)
            return ""
        script = f"set -ae\n{command}\nprintf '\\0'; env -0"
        ran = subprocess.run(["bash", "-c", script], check=False, capture_output=True, text=True, **place)
        assert ran.returncode == 0, command + ran.stdout + ran.stderr
        printed, *variables, _ = ran.stdout.split("\0")
        self.variables = dict(variable.split("=", 1) for variable in variables)
        return printed


def enrol_and_withdraw(phone, amount):
    phone.follow("enrol.title")
    phone.enter_iban("Seller A", "DE89370400440532013000")
    for field in ("password.new", "password.again"):
        phone.field(field).fill(PASSWORD)
    phone.control("enrol.submit").click()
    phone.sees("enrol.done")
    phone.follow("withdraw.title")
    phone.field("withdraw.amount").fill(amount)
    phone.control("common.continue").click()
    phone.field("password.label").fill(PASSWORD)
    phone.control("withdraw.confirm").click()


def switch_to_webhooks(readme):
    """Make the two changes that the README names."""
    option = re.search(r"add `(--webhook-url .*?)` to `shop create`", readme)[1]
    changed, count = re.subn(r"(\$ holdfast shop create .*)", rf"\1 {option}", readme)
    changed, removed = re.subn(r"\$ .*webshop.consumer &\n", "", changed)
    assert (count, removed) == (1, 1)
    return changed


@pytest.mark.timeout(900)
@pytest.mark.parametrize("transport", ["amqp", "http"])
def test_readme_steps_complete_a_payout_a_refund_and_disputes(tmp_path, open_tab, transport):
    (checkout := tmp_path / "holdfast").mkdir()
    for name in ("examples", "clients"):
        (checkout / name).symlink_to(CHECKOUT / name)
    port = str(choose_ports(tmp_path / "ports.json", ["web"])["web"])
    readme = (CHECKOUT / "examples/webshop/README.md").read_text().replace("8100", port)
    if transport == "http":
        readme = switch_to_webhooks(readme)
    steps = re.findall(r"^\$ (.*(?:\n {4}.*)*)(?:\n({.*))?", readme, re.MULTILINE)
    variables = {name: value for name, value in os.environ.items() if not re.match("HOLDFAST_|PYTHON", name)}
    caller = {"PATH": os.environ["PATH"], "HOLDFAST_PROTECTION_DAY_SECONDS": "3"}
    installation = Installation(checkout / ".local", caller=caller)
    with ExitStack() as leaving:
        leaving.callback(installation.down)
        installation.up()
        shell = Shell(checkout, variables | {"PORT": port}, leaving)

        def wait_for(command, text):
            wait_until(lambda: text in shell.type(command), text, log=shell.log.read_text)

        printed = {
            command: (wait_for(command, text) if text else shell.type(command)) for command, text in steps
        }
        pay_to = next(
            json.loads(output)["pay_to"] for output in printed.values() if "pay_to" in (output or "")
        )
        assert (pay_to["iban"], pay_to["amount"]) == ("NL41MOCK0000000001", 1_000)
        link = json.loads(shell.type(f"curl --noproxy '*' 127.0.0.1:{port}/orders/o-2/link"))["url"]
        assert Part.of(httpx.get(link, trust_env=False)).stage == "released"
        sellers = f"curl --noproxy '*' 127.0.0.1:{port}/sellers"
        phone = Phone(open_tab, *json.loads(shell.type(f"{sellers}/A/link -X POST"))["url"].split("/#"))
        enrol_and_withdraw(phone, "63")
        wait_for(f"{sellers}/A", '"paid_out":6300,"owed":0')
        phone.tab.close()
        wait_for(f"{sellers}/C", '"held":0,"available":4500')
        for refund_id in ("o-3:r-1", "o-3:c-1", "o-4:r-1"):
            wait_for("holdfast refund list --shop webshop --state settled", refund_id)
        assert "Traceback" not in shell.log.read_text()
        shell.type("holdfast audit")
