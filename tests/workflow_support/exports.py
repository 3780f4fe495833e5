"""What online banking exports for a range of days: one statement without a number, in any format."""

from collections.abc import Sequence
from dataclasses import dataclass
from datetime import date, timedelta

from tests.workflow_support.iso_files import OURS
from tests.workflow_support.statement_files import balance, block, camt053, entry, tag, tx

FORMATS = ("camt.053", "camt.052", "mt940")


@dataclass(frozen=True)
class Booking:
    """An entry of the account in whole euros; a debit is negative."""

    day: date
    euros: int
    text: str = "ACME-100001"
    bank_id: str = ""


def balance_at(history: Sequence[Booking], day: date) -> int:
    """Return the euros at the end of a day."""
    return sum(booking.euros for booking in history if booking.day <= day)


def export(history: Sequence[Booking], first: date, last: date, form: str, account: str = OURS) -> bytes:
    """Write the statement of these days. All exports have the same id, as at some banks."""
    eve = first - timedelta(days=1)
    opening = balance_at(history, eve)
    closing = balance_at(history, last)
    bookings = [booking for booking in history if first <= booking.day <= last]
    if form == "mt940":
        fields = [":20:EXPORT", f":25:{account}", ":28C:0", f":60F:{_mt940_balance(opening, eve)}"]
        for booking in bookings:
            movement = f"{booking.day:%y%m%d%m%d}{'C' if booking.euros > 0 else 'D'}{abs(booking.euros)},"
            fields += [f":61:{movement}NTRFNONREF", f":86:{booking.text}"]
        return "\r\n".join([*fields, f":62F:{_mt940_balance(closing, last)}", "-", ""]).encode()
    period = tag("FrToDt", tag("FrDtTm", f"{first}T00:00:00") + tag("ToDtTm", f"{last}T23:59:59"))
    balances = balance("OPBD", f"{opening}", day=first) + balance("CLBD", f"{closing}", day=last)
    entries = [
        entry(f"{booking.euros}", tx(text=booking.text), booked=f"{booking.day}", reference=booking.bank_id)
        for booking in bookings
    ]
    content = camt053(block("", "", balances, *entries, id_="EXPORT", account=account, more=period))
    if form == "camt.052":
        return content.replace(b"BkToCstmrStmt", b"BkToCstmrAcctRpt").replace(b"Stmt>", b"Rpt>")
    return content


def _mt940_balance(euros: int, day: date) -> str:
    return f"{'D' if euros < 0 else 'C'}{day:%y%m%d}EUR{abs(euros)},"
