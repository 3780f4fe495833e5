"""`mock-bank` as online banking: it is reached only over HTTP, and pays a file as often as it gets it."""

import re
import subprocess
from contextlib import contextmanager
from datetime import UTC, datetime, timedelta

import httpx

from banks.calendars import is_target_holiday
from holdfast.launcher.catalogue import python_command
from holdfast.sandbox.ports import choose_ports
from tests.workflow_support.by_hand import zipped

_ACCOUNT = "CLIENTS"


class Portal:
    """
    A client of the mock bank, whose days are the last few business days.

    Holdfast accepts no statement of a day that has not ended. So the bank executes an upload on its own
    current day, whichever day the file asks for.
    """

    def __init__(self, http, days):
        self._http = http
        self._days = days

    @property
    def today(self):
        return self._days[0]

    def _call(self, method, path, **options):
        return self._http.request(method, path, **options).raise_for_status().json()

    def open_account(self, iban, holidays):
        self._call("PUT", "/_mock/holidays", json=[str(day) for day in holidays])
        self._call("POST", "/_mock/accounts", json={"id": _ACCOUNT, "name": "Lantern", "iban": iban})

    def credit(self, amount_minor, text):
        buyer = {"name": "A Buyer", "iban": "NL14MOCK0000000002"}
        credit = {"account": _ACCOUNT, "amount": amount_minor, "note": text, "debtor": buyer}
        self._call("POST", "/_mock/credits", json=credit)

    def upload(self, content):
        for_today = re.sub(rb"(<ReqdExctnDt>\s*<Dt>)[^<]+", rf"\g<1>{self.today}".encode(), content)
        self._call("POST", "/payments", content=for_today)

    def end_the_day(self):
        self._days = self._days[1:]
        self._call("POST", f"/_mock/advance?to={self.today}")

    def export(self):
        """Return a ZIP of all statements so far, so that each export overlaps the earlier ones."""
        statements = self._call("GET", "/_mock/messages?type=camt.053")
        own = [statement for statement in statements if statement["account"] == _ACCOUNT]
        return zipped({f"camt053-{statement['id']}.xml": statement["body"] for statement in own})

    def paid(self):
        """Return the account and amount of each payment that the bank has made, oldest first."""
        payments = reversed(self._call("GET", "/_mock/payments"))
        return [(payment["creditor_iban"], payment["amount"]) for payment in payments if payment["booked_at"]]

    def balance_minor(self):
        return self._call("GET", f"/_mock/accounts/{_ACCOUNT}")["balance"]


@contextmanager
def running_portal(folder, iban, *, days):
    """Yield a bank with this empty account. It starts the given number of business days before today."""
    today = datetime.now(UTC).date()
    past = [today - timedelta(days=age) for age in range(days + 14, 0, -1)]
    business_days = [day for day in past if day.weekday() < 5 and not is_target_holiday(day)][-days:]
    port = choose_ports(folder / "portal.json", ["http"])["http"]
    options = ["--port", str(port), "--clock", f"{business_days[0]}T09:00", "--allow-duplicates", "--quiet"]
    transport = httpx.HTTPTransport(retries=20)
    with (
        (folder / "portal.log").open("w") as log,
        subprocess.Popen([*python_command("mockbank"), *options], stdout=log, stderr=log) as process,
        httpx.Client(base_url=f"http://127.0.0.1:{port}", transport=transport, timeout=30) as http,
    ):
        try:
            portal = Portal(http, [*business_days, today])
            portal.open_account(iban, filter(is_target_holiday, past))
            yield portal
        finally:
            process.kill()
