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
from tests.integration.webshop.webhooks import post_stripe
from tests.workflow_support.child_processes import wait_until
from tests.workflow_support.outsider import PASSWORD
from tests.workflow_support.system import CHECKOUT


class Shell:
    """Keeps its variables and its folder between commands."""

    def __init__(self, folder, variables, leaving):
        self.variables, self.leaving = variables | {"PWD": str(folder)}, leaving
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
        script = f"set -e\n{command}\nprintf '\\0'; env -0"
        ran = subprocess.run(["bash", "-c", script], check=False, capture_output=True, text=True, **place)
        assert ran.returncode == 0, command + ran.stdout + ran.stderr
        printed, *variables, _ = ran.stdout.split("\0")
        self.variables = dict(one.split("=", 1) for one in variables)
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


@pytest.mark.timeout(900)
def test_a_copy_takes_a_card_order_and_a_transfer_to_a_sellers_payout(tmp_path, open_tab):
    (checkout := tmp_path / "holdfast").mkdir()
    for name in ("examples", "clients"):
        (checkout / name).symlink_to(CHECKOUT / name)
    port = str(choose_ports(tmp_path / "ports.json", ["web"])["web"])
    readme = (CHECKOUT / "examples/webshop/README.md").read_text().replace("8100", port)
    *commands, order, balances, link = re.findall(r"^\$ (.*(?:\n {4}.*)*)", readme, re.MULTILINE)
    variables = {name: value for name, value in os.environ.items() if not re.match("HOLDFAST_|PYTHON", name)}
    caller = {"PATH": os.environ["PATH"], "HOLDFAST_PROTECTION_DAY_SECONDS": "3"}
    installation = Installation(checkout / ".local", caller=caller)
    with ExitStack() as leaving:
        leaving.callback(installation.down)
        installation.up()
        shell = Shell(checkout, variables | {"PORT": port, "STRIPE_WEBHOOK_SECRET": "c0ffee"}, leaving)

        def wait_for(command, text):
            wait_until(lambda: text in shell.type(command), text, log=shell.log.read_text)

        [pay_to] = [json.loads(one)["pay_to"] for one in map(shell.type, commands) if "pay_to" in one]
        assert (pay_to["iban"], pay_to["amount"]) == ("NL41MOCK0000000001", 1_000)
        wait_for(order, readme.partition(order)[2].split()[0])
        wait_for(balances, '"available":6300')
        phone = Phone(open_tab, *json.loads(shell.type(link))["url"].split("/#"))
        enrol_and_withdraw(phone, "63")
        wait_for(balances, '"paid_out":6300')
        phone.tab.close()
        with httpx.Client(base_url=f"http://127.0.0.1:{port}", trust_env=False) as http:
            assert post_stripe(http, "pi_unknown", "c0ffee").status_code == 200
        assert "Traceback" not in shell.log.read_text()
        shell.type("holdfast audit --full")
