"""The statements of the simulated bank's accounts, and the events that report their lines to Holdfast."""

import hashlib
from dataclasses import dataclass, field
from datetime import date, datetime, timedelta

from banks.publishing import BankEvent
from banks.simulated.journal import Entry
from ledger.references import comparable

BANK_ID = "sim"
SOURCE = f"/banks/{BANK_ID}"
CLOSED = "statement_closed"
REPORTED = "settlement_reported"

# Fields that are published only if the request supplied them; `kind` is journalled as `line_kind`.
_OPTIONAL = ("account", "text", "end_to_end_id", "collection_account", "counter_account", "takes_back")


def event_of(entry: Entry) -> BankEvent:
    """Return the event for a line, a closed statement or a provider's report."""
    if entry["kind"] == REPORTED:
        return BankEvent(name_of(entry), "provider.settled", entry["at"], entry["report"])
    if entry["kind"] == CLOSED:
        return BankEvent(name_of(entry), f"bank.{CLOSED}", entry["at"], entry["statement"])
    data = {
        "bank_reference": entry["bank_reference"],
        "amount": entry["amount"],
        "currency": entry["currency"],
        "booked_at": entry["at"],
        "statement_line": entry["statement_line"],
    }
    if entry.get("reason") is not None:
        data["reason"] = entry["reason"]
    data |= {name: entry[name] for name in (*_OPTIONAL, "statement_id") if entry.get(name) is not None}
    if entry.get("line_kind") is not None:
        data["kind"] = entry["line_kind"]
    return BankEvent(f"{entry['kind']}-{entry['statement_line']}", f"bank.{entry['kind']}", entry["at"], data)


def name_of(entry: Entry) -> str:
    """Return the key under which an entry is tracked until the broker confirms it."""
    if entry["kind"] == REPORTED:
        return str(entry["event_id"])
    if entry["kind"] != CLOSED:
        return str(entry["statement_line"])
    statement = entry["statement"]
    account = hashlib.sha256(comparable(statement["account"]).encode()).hexdigest()[:12]
    return f"closed-{account}-{statement['statement_id']}"


@dataclass(slots=True)
class _Open:
    """The running state of an account's current statement; amounts are minor units."""

    account: str
    first_day: date
    number: int = 1
    opening: int = 0
    credits: int = 0
    debits: int = 0
    lines: list[str] = field(default_factory=list)


class Statements:
    """The open statement of each account; rebuilt from the journal like all other state."""

    def __init__(self) -> None:
        # Keyed by normalised account and currency.
        self._open: dict[tuple[str, str], _Open] = {}

    def enter(self, line: Entry) -> None:
        """Add a line to its account's current statement, if the line names an account."""
        if line.get("account") is None:
            return
        open_ = self._statement(line["account"], line["currency"], _day(line))
        if line["kind"] == "credited":
            open_.credits += line["amount"]
        else:
            open_.debits += line["amount"]
        open_.lines.append(line["statement_line"])

    def closing(self, account: str, currency: str, journal_id: str, today: date) -> list[Entry]:
        """Return an account's statements to close: one per currency, or an empty one in `currency`."""
        currencies = [open_currency for key, open_currency in self._open if key == comparable(account)]
        return [
            self._closing(account, open_currency, journal_id, today)
            for open_currency in currencies or [currency]
        ]

    def close(self, entry: Entry) -> list[str]:
        """Open the next statement with this one's closing balance; return this one's lines."""
        statement = entry["statement"]
        last_day = date.fromisoformat(statement["to"])
        open_ = self._statement(statement["account"], statement["currency"], last_day)
        self._open[comparable(open_.account), statement["currency"]] = _Open(
            open_.account, last_day + timedelta(days=1), open_.number + 1, statement["closing"]
        )
        return open_.lines

    def _closing(self, account: str, currency: str, journal_id: str, today: date) -> Entry:
        open_ = self._open.get((comparable(account), currency)) or _Open(account, today)
        return {
            "kind": CLOSED,
            "statement": {
                "account": open_.account,
                "statement_id": _id(open_, currency, journal_id),
                "sequence": open_.number,
                # There may be several a day.
                "from": min(open_.first_day, today).isoformat(),
                "to": today.isoformat(),
                "currency": currency,
                "opening": open_.opening,
                "closing": open_.opening + open_.credits - open_.debits,
                "credits": open_.credits,
                "debits": open_.debits,
                "entries": len(open_.lines),
            },
        }

    def _statement(self, account: str, currency: str, day: date) -> _Open:
        return self._open.setdefault((comparable(account), currency), _Open(account, day))


def _id(open_: _Open, currency: str, journal_id: str) -> str:
    return f"{journal_id}-{currency}-{open_.number:06d}"


def _day(entry: Entry) -> date:
    return datetime.fromisoformat(entry["at"]).date()
