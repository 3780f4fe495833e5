"""Follows docs/operate/deploying.md on a machine, and plays the shop, its seller and the bank."""

import json
import re
import secrets
import subprocess
import sys
from datetime import UTC, datetime, timedelta

from joserfc import jwe
from joserfc.jwk import OKPKey

from banks.iso20022.formats.pain001 import read_payment_file
from tests.integration.holdfast.deploy.install_page import commands_under
from tests.manual.machine import CHECKOUT, TIMEOUT_SECONDS, issuing
from tests.workflow_support import iso_files
from tests.workflow_support.child_processes import wait_until

HOSTS = {
    "api": "escrow.example.com:8470",
    "sellers": "payouts.example.com:8490",
    "console": "console.example.com:8480",
}
_PASSWORDS = {"ada": "adas-own-pass-phrase", "ben": "bens-own-pass-phrase"}
_SELLERS_PASSWORD = "correct horse battery"
_SELLERS_IBAN = "DE89370400440532013000"
_AS_THE_SHOP = '-H "Authorization: Bearer $(cat acme.api-key)"'


def read_example_profile():
    """Return the German example, changed only so that the test need not wait for a business day's 10:00."""
    profile = (CHECKOUT / "examples" / "banks" / "german.toml").read_text()
    profile = re.sub(r"write_at = .*", "every_seconds = 2", profile)
    return profile.replace("[statements]\n", "[statements]\nevery_business_day = false\n")


def page_request(keys, type_, id_field, data, secret, *, seller_id="s-1"):
    """Return the body that the seller page's script sends."""
    [key] = [key for key in keys if key["use"] == "enc"]
    event_id = f"page-{secrets.token_hex(16)}"
    inside = {"shop_id": "acme", "seller_id": seller_id, "event_id": event_id, id_field: event_id}
    sealed = jwe.encrypt_compact(
        {"alg": "ECDH-ES", "enc": "A256GCM", "kid": key["kid"]},
        json.dumps(inside | data | secret | {"password": _SELLERS_PASSWORD}).encode(),
        OKPKey.import_key({name: key[name] for name in ("kty", "crv", "x")}),
        algorithms=["ECDH-ES", "A256GCM"],
    )
    return {"type": type_, "id": event_id, "data": data | {"sealed": sealed}}


class Reader:
    """`bank` is the folder with `in` and `out`; `replacements` adapts the page's commands further."""

    def __init__(self, machine, folder, bank, replacements=()):
        self.machine = machine
        self._folder = folder
        self._bank = bank
        passwords = _PASSWORDS | {"admin": machine.password}
        self._ours = {f"{name}:PASSWORD": f"{name}:{password}" for name, password in passwords.items()}
        self._ours |= dict(replacements)
        self._bank_key = self._destination = None
        self._statements = 0
        self._activate = ":"
        self._events = []
        self._next_page = ""

    def type(self, command, given=b""):
        for theirs, ours in self._ours.items():
            command = command.replace(theirs, ours)
        return self.machine.run(f"{self._activate}; {command}", given)

    def install_wheels(self):
        venv, pip, *_ = commands_under("Install")
        for project in (CHECKOUT, CHECKOUT / "clients" / "python"):
            build = [sys.executable, "-m", "hatchling", "build", "-t", "wheel", "-d", self._folder / "dist"]
            subprocess.run(build, cwd=project, check=True)
        for wheel in (self._folder / "dist").glob("*.whl"):
            self.machine.run(f"cat > {wheel.name}", wheel.read_bytes())
        self.type(venv)
        self._activate = venv.partition(" && ")[2]
        self.type(pip.replace("./holdfast ./holdfast/clients/python", "*.whl"))

    def init(self, command):
        printed = self.type(
            command, "".join(f"{password}\n{password}\n" for password in _PASSWORDS.values()).encode()
        )
        self._bank_key = re.search(r"bank key add hausbank --ed25519 (\S+)", printed)[1]

    def init_for_containers(self, options, profile_folder):
        # The example's host name leads to the API only outside the containers, so no relay may check it.
        command = re.sub(r"--(bank|api|console)-url \S+", "", commands_under("Install")[2])
        command = command.replace("/var/lib/holdfast-bank", profile_folder)
        self.init(command.replace("--out /etc/holdfast", options))

    def operate(self, operator, command):
        url = (
            f"postgresql://{operator}:PASSWORD@db.example.com/holdfast?sslmode=verify-full&sslrootcert=ca.pem"
        )
        return self.type(f"export BANK_PUBLIC_KEY={self._bank_key} HOLDFAST_DATABASE_URL='{url}'; {command}")

    def open_for_business(self):
        """Follow the page from the first order to the seller's enrolment."""
        *_, answer = map(self.type, commands_under("The first order"))
        assert json.loads(answer)["type"] == "order.held"
        _log_in, enable, instructions, _link = commands_under("The first payout")
        for command in (*commands_under("Add the bank")[1:], enable):
            proposal = json.loads(self.operate("ada", f"{command} --json"))["proposal"]
            self.operate("ben", f"holdfast proposal approve {proposal}")
        assert iso_files.OURS in self.type(instructions)
        assert "o-1" in self.operate("ada", "holdfast trace --shop acme --order o-1")
        account = {"type": "iban", "iban": _SELLERS_IBAN, "holder_name": "Ada Seller"}
        self._destination = self._ask_on_the_page(
            "seller.enrolled", "destination_id", {}, destination=account
        )

    def order(self, order_id):
        command = commands_under("The first order")[-1].replace("o-1", order_id)
        assert json.loads(self.type(command))["type"] == "order.held"

    def fund(self, order_id):
        instructions = commands_under("The first payout")[2].replace("o-1", order_id)
        reference = json.loads(self.type(instructions))["reference"]
        self._deliver_statement("0.00", "12.50", "CRDT", text=[reference])
        self._wait_for_event("order.funded", order_id=order_id)
        self._wait_for_event("hold.scheduled", order_id=order_id)

    def wait_for_the_day_close(self):
        self.machine.wait_for(
            "runuser -u postgres -- psql holdfast -c 'TABLE day_records' | grep safeguarding"
        )

    def pay_out(self, order_id):
        """Release a funded order, withdraw its 12.50 on the seller page, and let the bank pay it."""
        # Production has no short days, so backdate the order and the enrolment. The audit then fails.
        self.machine.sql(f"""
            SET session_replication_role = replica;
            UPDATE payments SET funded_at = funded_at - interval '6 days' WHERE order_id = '{order_id}';
            UPDATE holds SET held_at = held_at - interval '6 days',
                release_at = release_at - interval '6 days',
                period_started_at = period_started_at - interval '6 days' WHERE order_id = '{order_id}';
            UPDATE sellers SET enrolled_at = enrolled_at - interval '6 days',
                password_changed_at = password_changed_at - interval '6 days';
            UPDATE destinations SET added_at = added_at - interval '6 days';
        """)
        self._wait_for_event("hold.released", order_id=order_id)
        wanted = {"amount": 1250, "currency": "EUR", "destination_id": self._destination}
        withdrawal_id = self._ask_on_the_page("withdrawal.requested", "withdrawal_id", wanted)
        self.machine.wait_for(f"ls {self._bank}/out/*.xml")
        (file := self._folder / "payment.xml").write_text(
            self.machine.run(f"cat {self._bank}/out/*.xml; rm {self._bank}/out/*.xml")
        )
        [payment] = read_payment_file(file).payments
        assert (payment.amount_minor, payment.payee_account) == (1250, _SELLERS_IBAN)
        self._deliver_statement(
            "12.50", "0.00", "DBIT", end_to_end_id=payment.end_to_end_id, code="PMNT/ICDT/ESCT"
        )
        self._wait_for_event("payout.settled", withdrawal_id=withdrawal_id)

    def renew_certificate(self, name, files):
        """Replace a web server's files; return a command that succeeds once it serves the new certificate."""
        host = HOSTS[name]
        self.machine.run(issuing("renewed", host.partition(":")[0], days=80))
        self.machine.run(f"cp renewed.crt {files}.crt; cp renewed.key {files}.key")
        serial = self.machine.run("openssl x509 -in renewed.crt -noout -serial").strip()
        return (
            f'test "$(openssl s_client -connect {host} </dev/null | openssl x509 -noout -serial)" = {serial}'
        )

    def _deliver_statement(self, opening, closing, direction, **details):
        self._statements += 1
        number = self._statements
        day = datetime.now(UTC).date() - timedelta(days=1 if number == 1 else 0)
        entry = iso_files.Entry("12.50", direction, day=day, servicer_reference=f"E-{number}", **details)
        content = iso_files.statement(
            [entry], opening, closing, day=day, sequence=number, message_id=f"M-{number}"
        )
        self.machine.run(f"cat > {self._bank}/new; mv {self._bank}/new {self._bank}/in/{number}.xml", content)

    def _wait_for_event(self, type_, **data):
        def has_come():
            answer = self.machine.attempt(
                f"curl -f 'https://{HOSTS['api']}/v1/events{self._next_page}' {_AS_THE_SHOP}"
            )
            if answer.returncode == 0:
                page = json.loads(answer.stdout)
                self._events += page["events"]
                self._next_page = f"?cursor={page['next']}"
            return any(
                event["type"] == type_ and data.items() <= event["data"].items() for event in self._events
            )

        wait_until(has_come, what=type_, log=self.machine.read_log, timeout_s=TIMEOUT_SECONDS, poll_seconds=1)

    def _ask_on_the_page(self, type_, id_field, data, **secret):
        """Send what the page's script sends, with a new link; return the request's id."""
        token = json.loads(self.type(commands_under("The first payout")[3]))["url"].partition("#")[2]
        keys = json.loads(self.type(f"curl -f https://{HOSTS['api']}/v1/keys"))["keys"]
        sent = page_request(keys, type_, id_field, data, secret)
        body = json.dumps(sent)
        request = f"curl -s https://{HOSTS['sellers']}/api/requests -H 'Authorization: Bearer {token}'"
        self.machine.wait_for(f"{request} --json '{body}' -o answer.json; grep accepted answer.json")
        assert json.loads(self.machine.run("cat answer.json")) == {"accepted": True}
        return sent["id"]
