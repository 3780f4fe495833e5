"""
Files that release 0.13.0 booked, in order; `release_0_13.json` has the events that it published for them.

Most would now be refused, or book other lines. They must not change: the events' ids derive from them.
"""

from tests.workflow_support.statement_files import (
    OTHER_BUYER,
    balance,
    block,
    camt053,
    camt054,
    entry,
    tag,
    tx,
)

SETTINGS = {
    "accounts": (
        f'[[accounts]]\nid = "{OTHER_BUYER}"\ncurrency = "EUR"\nholder = "The House"\nbook_by = "camt.054"\n'
    )
}
NAME = "Erika Mustermann, Heidestr. 17"


def _day(number, opening, closing, *entries, id_):
    day = f"2026-12-{number:02}"
    period = tag("FrToDt", tag("FrDtTm", f"{day}T00:00:00") + tag("ToDtTm", f"{day}T23:59:59"))
    balances = balance("OPBD", opening, day=day) + balance("CLBD", closing, day=day)
    return camt053(block("", "", balances, *entries, id_=id_, more=period))


def _entry(number, amount, text, reference, **more):
    return entry(amount, tx(text=text), booked=f"2026-12-{number:02}", reference=reference, **more)


def _with_a_back_dated_entry(ids):
    entries = (_entry(2, "7", "ACME-100004", f"{ids}1"), _entry(1, "8", "ACME-100005", f"{ids}2"))
    return _day(2, "175", "190", *entries, id_=ids)


def _notification(reference):
    return camt054(_entry(4, "5", "ACME-100006", reference), id_=reference, account=OTHER_BUYER)


_MIDDLE = ("40", "ACME-100002")

FILES = {
    "day.xml": _day(
        1,
        "100",
        "175",
        _entry(1, "25", NAME, "A1"),
        _entry(1, *_MIDDLE, "A2"),
        _entry(1, "10", "ACME-100003", "A3"),
        id_="A",
    ),
    "middle.xml": _day(1, "125", "165", _entry(1, *_MIDDLE, "B1"), id_="B"),
    "back-dated.xml": _with_a_back_dated_entry("C"),
    "back-dated-again.xml": _with_a_back_dated_entry("D"),
    "reversal.xml": _day(3, "190", "165", _entry(3, "-25", NAME, "E1", kind="PMNT/RCDT/RRTN"), id_="E"),
    "notification.xml": _notification("F"),
    "notification-again.xml": _notification("G"),
}
