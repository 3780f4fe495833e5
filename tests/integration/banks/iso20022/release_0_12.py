"""
Files that release 0.12.0 booked, in order; `release_0_12.json` has the events that it published for them.

Each would now be refused, or book other lines. They must not change: the events' ids derive from them.
"""

import zipfile
from io import BytesIO

from tests.workflow_support.iso_files import OURS
from tests.workflow_support.statement_files import OTHER_BUYER, balance, block, camt053, entry, mt940, tag, tx

SETTINGS = {
    "statements": 'charge_codes = ["NCHG+808"]',
    "accounts": (
        f'[[accounts]]\nid = "{OTHER_BUYER}"\ncurrency = "EUR"\nholder = "The House"\nbook_by = "mt940"\n'
    ),
}


def _day(number, opening, closing, *entries, id_):
    day = f"2026-12-{number:02}"
    balances = balance("OPBD", opening, day=day) + balance("CLBD", closing, day=day)
    return camt053(block("", "", balances, *entries, id_=id_, account=OURS))


def _credit(number, amount, text, reference):
    return entry(amount, tx(text=text), booked=f"2026-12-{number:02}", reference=reference)


def _zipped(name, content, method):
    packed = BytesIO()
    with zipfile.ZipFile(packed, "w") as archive:
        archive.writestr(zipfile.ZipInfo(name), content, method)
    return packed.getvalue()


_CHARGE = entry(
    "-5", tx(payer="", more=tag("BkTxCd/Prtry/Cd", "NCHG+808")), booked="2026-12-07", reference="F"
)
_PENNY = (":61:2612181218C0,01NTRFNONREF", ":86:Thank you")
_IMITATED = (*_PENNY, ":61:261218C900,00NTRF", ":86:ACME-100006", *_PENNY, ":61:261218C500,00NTRF")

FILES = {
    "first.xml": _day(1, "0", "100", _credit(1, "100", "ACME-100001", "A"), id_="1"),
    "new-ids.zip": _zipped(
        "day.xml", _day(1, "0", "100", _credit(1, "100", "ACME-100001", "B"), id_="2"), zipfile.ZIP_BZIP2
    ),
    "morning.xml": _day(2, "100", "125", _credit(2, "25", "ACME-100002", "C"), id_="3"),
    "same-reference.xml": _day(2, "125", "150", _credit(2, "25", "ACME-100003", "C"), id_="4"),
    "latin-1.xml": _day(4, "150", "160", _credit(3, "10", "ACME-100004 Grüße", ""), id_="5")
    .decode()
    .encode("latin-1"),
    "charge.xml": _day(7, "160", "155", _CHARGE, id_="6"),
    "imitated.sta": mt940("0", "0.02", *_IMITATED, account=OTHER_BUYER, number="1"),
    "utf-16.sta": mt940(
        "0.02", "7.02", ":61:2612181218C7,NTRFNONREF", ":86:Jörg", account=OTHER_BUYER, number="2"
    )
    .decode()
    .encode("utf-16"),
}
