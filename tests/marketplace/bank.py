"""The bank: it keeps the client account, pays what the payment files say, and reports late."""

import asyncio
import itertools
import json
import math
import time
from contextlib import contextmanager
from dataclasses import dataclass, field
from datetime import UTC, datetime
from decimal import Decimal

from lxml import etree

from tests.marketplace.clock import days
from tests.marketplace.promises import Broken, Promise, Subject, money
from tests.workflow_support import iso_files


@dataclass(eq=False)
class Account:
    """An account at another bank. `shop` is the marketplace through which its money passes."""

    iban: str
    holder: str
    owner: Subject
    shop: Subject | None
    received: int = 0
    """What it has received, less what it has paid."""
    fates: list[str] = field(default_factory=list)
    """What happens to the next payments to it: `rejected` or `returned`."""
    is_closed: bool = False


@dataclass(eq=False)
class Entry:
    """A movement of the client account; a credit is positive."""

    tag: str
    amount: int
    account: Account
    text: str
    purpose: str | None
    """What operators find out when they ask about it; None if Holdfast needs no help with it."""
    related: list
    line: str | None = None
    """Its name in Holdfast, once operators have seen it in suspense."""
    reported_at: float = math.inf
    is_booked: bool = False
    """Whether operators have finished with it."""


@dataclass(frozen=True)
class Payment:
    """One payment of a payment file."""

    end_to_end_id: str
    amount: int
    account: Account
    submitted_at: float
    """When its file was written to the bank's folder, under whatever name."""
    message_id: str


class Bank:
    def __init__(self, world, folder, rng):
        self._world = world
        self._folder = folder
        self._rng = rng
        self.balance = 0
        self.entries = {}
        self.payments = {}
        self._accounts = {}
        self._unreported = []
        self._numbers = itertools.count(1)
        self._statements = itertools.count(1)
        self._under_way = 0
        self._outages = 0
        self.past_day = None
        """The day on which entries are booked, if it is not today."""

    def open_account(self, holder, owner, shop):
        number = f"50010517{next(self._numbers):010d}"
        iban = f"DE{98 - int(number + '131400') % 97:02d}{number}"
        account = self._accounts[iban] = Account(iban, holder, owner, shop)
        return account

    def credit(self, account, amount, text, purpose=None, *related, **details):
        """Book a transfer from `account` to the client account."""
        return self._book(account, amount, text, purpose, related, **details)

    def debit(self, account, amount, text, purpose=None, *related, **details):
        return self._book(account, -amount, text, purpose, related, direction="DBIT", **details)

    def _book(self, account, amount, text, purpose, related, **details):
        entry = Entry(
            tag=f"TRN{next(self._numbers)}X",
            amount=amount,
            account=account,
            text=text,
            purpose=purpose,
            related=list(related),
        )
        self.entries[entry.tag] = entry
        account.received -= amount
        self.balance += amount
        verb = "pays" if amount > 0 else "receives"
        account.owner.note(f"bank: {account.holder} {verb} {money(abs(amount))} ({text})")
        self._world.sent.add("bank.credited" if amount > 0 else "bank.debited")
        written = iso_files.Entry(
            money(abs(amount)),
            text=[f"{text} / {entry.tag}"],
            servicer_reference=entry.tag,
            payer=account.iban,
            day=self.past_day or datetime.now(UTC).date(),
            **details,
        )
        self._unreported.append((entry, written))
        return entry

    def cash_of(self, shop):
        """Return the part of the client account that came in for a shop, or for None the company's own."""
        return sum(entry.amount for entry in self.entries.values() if entry.account.shop is shop)

    @property
    def is_idle(self):
        return not (self._unreported or self._under_way)

    async def work(self):
        for round_ in itertools.count():
            for path in sorted((self._folder / "out").glob("[!.]*.xml")):
                self._execute(path)
            if round_ % 5 == 0 and self._unreported:
                self._close_statement()
            await asyncio.sleep(0.2)

    def uploads_under_way(self):
        """Return their message ids. A folder shows no open connection, so this reads the archive."""
        records = (self._folder / "kept").glob("[!.]*.upload")
        return {path.stem for path in records if json.loads(path.read_bytes())["stage"] == "started"}

    @contextmanager
    def refusing_uploads(self):
        folder = self._folder / "out"
        hidden = self._folder / "out-of-service"
        self._outages += 1
        if self._outages == 1:
            folder.rename(hidden)
        try:
            yield
        finally:
            self._outages -= 1
            if not self._outages:
                hidden.rename(folder)

    def deliver(self, name, content, entries=()):
        """Put a file into the connector's folder within a day, so that files overtake each other."""

        def write():
            for entry in entries:
                entry.reported_at = time.time()
            (self._folder / name).write_bytes(content)
            (self._folder / name).rename(self._folder / "in" / name)

        self._later(write)

    def _later(self, action):
        async def wait_and_act():
            await days(self._rng.random() ** 3)
            action()
            self._under_way -= 1

        self._under_way += 1
        self._world.start(wait_and_act())

    def _close_statement(self):
        (entries, written) = zip(*self._unreported, strict=True)
        self._unreported = []
        opening = self.balance - sum(entry.amount for entry in entries)
        number = next(self._statements)
        content = iso_files.statement(
            written,
            money(opening),
            money(self.balance),
            day=written[-1].day,
            sequence=number,
            message_id=f"M-{number}",
        )
        self._world.sent.add("bank.statement_closed")
        self._world.nights.statement_closed(number, entries)
        self.deliver(f"camt053-{number}.xml", content, entries)

    def _execute(self, path):
        submitted_at = path.stat().st_mtime
        document = etree.fromstring(path.read_bytes())
        path.unlink()
        message_id = document.findtext(".//{*}MsgId")
        statuses = []
        for element in document.iterfind(".//{*}CdtTrfTxInf"):
            payment = Payment(
                end_to_end_id=element.findtext(".//{*}EndToEndId"),
                amount=int(Decimal(element.findtext(".//{*}InstdAmt")) * 100),
                account=self._accounts[element.findtext("{*}CdtrAcct//{*}IBAN")],
                submitted_at=submitted_at,
                message_id=message_id,
            )
            statuses.append((payment.end_to_end_id, self._pay(payment), payment.account.is_closed))
        for is_closed, reason in ((False, "MS03"), (True, "AC04")):
            if listed := [(id_, status) for id_, status, closed in statuses if closed is is_closed]:
                report = iso_files.status_report(message_id, payments=listed, reason=reason)
                self.deliver(f"pain002-{message_id}-{reason}.xml", report)

    def _pay(self, payment):
        """Execute a payment, and return its status."""
        account = payment.account
        id_ = payment.end_to_end_id
        if id_ in self.payments:
            self._world.fail(Broken(Promise.EVERYONE, f"payment {id_} came in two files"), account.owner)
        self.payments[id_] = payment
        fate = "rejected" if account.is_closed else account.fates.pop(0) if account.fates else "paid"
        if fate == "rejected":
            account.owner.note(f"bank: rejects {money(payment.amount)} to {account.holder}")
            return "RJCT"
        self.debit(account, payment.amount, "Payout", end_to_end_id=id_, code="PMNT/ICDT/ESCT")
        if fate == "returned":
            details = {"end_to_end_id": id_, "code": "PMNT/ICDT/RRTN", "return_reason": "MS03"}
            self._later(lambda: self.credit(account, payment.amount, "Returned", **details))
        return "ACCP"
