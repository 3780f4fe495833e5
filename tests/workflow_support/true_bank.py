"""A bank that knows its true entries, and exports them in the many ways in which banks do."""

from dataclasses import dataclass, replace
from datetime import date, datetime, time, timedelta
from enum import Enum, auto
from itertools import batched, count, pairwise
from random import Random

from tests.workflow_support.iso_files import BUYERS, OURS
from tests.workflow_support.statement_files import OTHER_BUYER, balance, camt053, entry, tag, tx

# Monday to Friday.
DAYS = [date(2026, 12, day) for day in range(7, 12)]
FORMATS = ("camt.053", "camt.052", "mt940")
_OPENING_EUROS = 100
_END_OF_DAY = time(23, 59, 59)
# Quiet days, days that net zero, equal transfers, and balances that recur.
_DAYS_EUROS = (
    (),
    (25, -25),
    (40, -40),
    (25, 25),
    (25, 25, 25, 10),
    (25, 40, -40, 10),
    (25, -25, 25),
    (25, -25, 25, -25),
    (-7, 40),
)


class Ids(Enum):
    """The bank's references of entries."""

    STABLE = auto()
    NEW_IN_EACH_EXPORT = auto()
    BY_POSITION = auto()
    NONE = auto()


@dataclass(frozen=True)
class Transfer:
    """A true entry in whole euros. Only the test knows `serial`."""

    serial: int
    booked_at: datetime
    euros: int
    reference: str = ""
    payer: str = ""
    # The earlier booking day that the bank gives it, although the statement of `booked_at` has it.
    dated_back_to: date | None = None

    @property
    def day(self):
        return self.dated_back_to or self.booked_at.date()


@dataclass(frozen=True)
class Style:
    """How an export is written."""

    form: str = "camt.053"
    ids: Ids = Ids.STABLE
    is_newest_first: bool = False
    states_period: bool = True
    is_numbered: bool = False
    has_balances: bool = True


@dataclass(frozen=True)
class Export:
    form: str
    content: bytes
    transfers: tuple[Transfer, ...]
    is_whole: bool


class TrueBank:
    """An account's entries, and its exports."""

    def __init__(self, transfers):
        self.transfers = transfers
        self._numbers = count(1)

    @classmethod
    def with_days(cls, *days_euros):
        """Return a bank with these amounts on Monday, Tuesday and so on; each credit has its own order."""
        transfers = []
        for day, amounts in zip(DAYS, days_euros, strict=False):
            for position, euros in enumerate(amounts):
                serial = len(transfers) + 1
                transfer = Transfer(serial, datetime.combine(day, time(8 + 2 * position)), euros)
                if euros > 0:
                    transfer = replace(transfer, reference=f"ACME-{100_000 + serial}", payer=BUYERS)
                transfers.append(transfer)
        return cls(transfers)

    @classmethod
    def at_random(cls, random: Random):
        bank = cls.with_days(*random.choices(_DAYS_EUROS, k=len(DAYS)))
        for position, transfer in enumerate(bank.transfers):
            if transfer.euros > 0 and random.random() < 0.4:
                payer = random.choice([BUYERS, BUYERS, OTHER_BUYER])
                bank.transfers[position] = replace(transfer, reference="ACME-100000", payer=payer)
        return bank

    def date_back(self, position, days=1):
        transfer = self.transfers[position]
        self.transfers[position] = replace(transfer, dated_back_to=transfer.day - timedelta(days=days))

    def balance_at(self, instant):
        return _OPENING_EUROS + sum(
            transfer.euros for transfer in self.transfers if transfer.booked_at < instant
        )

    def closing_balance(self, day):
        return self.balance_at(datetime.combine(day, _END_OF_DAY))

    def export_days(self, first, last, **style):
        return self.export(
            datetime.combine(first, time()), datetime.combine(last, _END_OF_DAY), Style(**style)
        )

    def export_intraday(self, day, hours, *, is_cumulative=False, **style):
        """Return a day's statements, divided at these hours; each repeats the earlier ones if cumulative."""
        times = [datetime.combine(day, at) for at in (time(), *map(time, hours), _END_OF_DAY)]
        return [
            self.export(times[0] if is_cumulative else start, end, Style(**style))
            for start, end in pairwise(times)
        ]

    def export_pages(self, day, size, **style):
        """Return a whole day's camt statement in pages of `size` entries, with the balances between them."""
        start = datetime.combine(day, time())
        end = datetime.combine(day, _END_OF_DAY)
        style = Style(**style)
        number = next(self._numbers)
        transfers = self._between(start, end)
        ids = [_bank_id(style.ids, transfer, number, position) for position, transfer in enumerate(transfers)]
        pages = [*batched(zip(transfers, ids, strict=True), size, strict=False)]
        return [
            Export(
                style.form,
                self._write_camt(start, end, listed, style, number, page=page, pages=len(pages)),
                tuple(transfer for transfer, _ in listed),
                is_whole=False,
            )
            for page, listed in enumerate(pages, start=1)
        ]

    def _between(self, start, end):
        return [transfer for transfer in self.transfers if start <= transfer.booked_at < end]

    def export(self, start, end, style):
        number = next(self._numbers)
        transfers = self._between(start, end)
        listed = transfers[::-1] if style.is_newest_first else transfers
        ids = [_bank_id(style.ids, transfer, number, position) for position, transfer in enumerate(listed)]
        write = self._write_mt940 if style.form == "mt940" else self._write_camt
        content = write(start, end, [*zip(listed, ids, strict=True)], style, number)
        return Export(
            style.form, content, tuple(transfers), (start.time(), end.time()) == (time(), _END_OF_DAY)
        )

    def _write_mt940(self, start, end, listed, style, number):
        def amount(instant, day):
            euros = self.balance_at(instant)
            return f"{'D' if euros < 0 else 'C'}{day:%y%m%d}EUR{abs(euros)},"

        fields = [f":20:X{number}", f":25:{OURS}", f":28C:{number if style.is_numbered else 0}"]
        fields.append(f":60F:{amount(start, start - timedelta(seconds=1))}")
        for transfer, bank_id in listed:
            movement = f"{transfer.day:%y%m%d%m%d}{'C' if transfer.euros > 0 else 'D'}{abs(transfer.euros)},"
            fields.append(f":61:{movement}NTRFNONREF{'//' if bank_id else ''}{bank_id}")
            fields.append(
                f":86:166?20{transfer.reference}?31{transfer.payer}" if transfer.payer else ":86:Sweep"
            )
        return "\r\n".join([*fields, f":62F:{amount(end, end)}", "-", ""]).encode()

    def _write_camt(self, start, end, listed, style, number, *, page=1, pages=1):
        parts = [tag("Id", f"X{number}" if style.is_numbered or pages > 1 else "EXPORT")]
        if pages > 1:
            parts.append(tag("StmtPgntn", tag("PgNb", page) + tag("LastPgInd", str(page == pages).lower())))
        parts.append(tag("ElctrncSeqNb", number if style.is_numbered else ""))
        parts.append(tag("CreDtTm", (end + timedelta(minutes=number)).isoformat()))
        if style.states_period:
            parts.append(tag("FrToDt", tag("FrDtTm", start.isoformat()) + tag("ToDtTm", end.isoformat())))
        parts.append(tag("Acct", tag("Id/IBAN", OURS) + tag("Ccy", "EUR")))
        if style.has_balances:
            opening = self.balance_at(start if page == 1 else listed[0][0].booked_at)
            closing = opening + sum(transfer.euros for transfer, _ in listed)
            eve = (start - timedelta(seconds=1)).date()
            parts.append(balance("OPBD" if page == 1 else "ITBD", f"{opening}", day=eve))
            parts.append(balance("CLBD" if page == pages else "ITBD", f"{closing}", day=end.date()))
        for transfer, bank_id in listed:
            details = tx(text=transfer.reference or "Sweep", payer=transfer.payer)
            parts.append(entry(f"{transfer.euros}", details, booked=f"{transfer.day}", reference=bank_id))
        content = camt053(tag("Stmt", "".join(parts)))
        if style.form == "camt.052":
            return content.replace(b"BkToCstmrStmt", b"BkToCstmrAcctRpt").replace(b"Stmt>", b"Rpt>")
        if style.form == "camt.054":
            content = content.replace(b"BkToCstmrStmt", b"BkToCstmrDbtCdtNtfctn")
            return content.replace(b"Stmt>", b"Ntfctn>")
        return content


def _bank_id(ids, transfer, number, position):
    return {
        Ids.STABLE: f"BANK-{transfer.serial:05}",
        Ids.NEW_IN_EACH_EXPORT: f"X{number:04}-{position:05}",
        Ids.BY_POSITION: f"ENTRY-{position:05}",
        Ids.NONE: "",
    }[ids]


def any_style(random):
    """Return the options of an export of whole days."""
    return {
        "form": random.choice(FORMATS),
        "ids": random.choice([*Ids]),
        "is_newest_first": random.random() < 0.3,
        "states_period": random.random() < 0.7,
        "is_numbered": random.random() < 0.3,
    }


def random_exports(bank, random):
    """
    Return exports in the order of their arrival; some days, or parts of days, may be in none.

    The statements into which a bank divides a day have one format and stable ids, and come before any export
    of that whole day in another style: parts of days are not compared by amount.
    """
    exports = []
    for day in random.sample(DAYS, random.randint(0, 2)):
        parts = bank.export_intraday(
            day,
            sorted(random.sample([9, 11, 13], random.randint(1, 3))),
            is_cumulative=random.random() < 0.4,
            form=random.choice(["camt.052", "camt.053"]),
            is_numbered=random.random() < 0.5,
        )
        exports += random.sample(parts, random.randint(1, len(parts)))
    for _ in range(random.randint(1, 4)):
        first, last = sorted(random.choices(DAYS, k=2))
        exports.append(bank.export_days(first, last, **any_style(random)))
    return exports


def random_deliveries(bank, random):
    """
    Return what a careless client delivers of Tuesday and Wednesday: any parts of them, again and again.

    Each camt export has new references. None is numbered, because a part with the next number and the booked
    closing balance is new by all that any reader can know.
    """
    form = random.choice(["camt.052", "camt.053"])
    exports = []
    for day in random.choices(DAYS[1:3], k=random.randint(3, 6)):
        style = {
            "form": form,
            "ids": Ids.NEW_IN_EACH_EXPORT,
            "states_period": random.random() < 0.7,
            "has_balances": random.random() < 0.75,
        }
        hours = sorted(random.sample([9, 11, 13], random.randint(1, 3)))
        match random.choice(["day", "pages", "parts", "growing"]):
            case "day":
                exports.append(bank.export_days(day, day, **style))
            case "pages":
                exports += bank.export_pages(day, random.randint(1, 3), **style)
            case division:
                parts = bank.export_intraday(day, hours, is_cumulative=division == "growing", **style)
                exports += random.sample(parts, random.randint(1, len(parts)))
    return exports
