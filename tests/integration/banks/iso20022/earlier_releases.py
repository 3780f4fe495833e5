"""
Leaves a connector's journal and folders as a release from 0.4 to 0.11 did.

`earlier_releases.json` has the events that release 0.12.0 published for `FILES` while it applied each
earlier release's rules. The files must not change: the events' ids derive from their content.
"""

import json
from datetime import date

from tests.workflow_support.exports import Booking, export
from tests.workflow_support.statement_files import balance, block, camt053, entry, statement, tag, tx

RELEASES = ("0.4", "0.5", "0.6", "0.7", "0.11", "0.12", "0.13")
_CREDITOR = "RmtInf/Strd/CdtrRefInf/Ref"
TWO_REFERENCES = tx(text="two", more=tag(_CREDITOR, "RF95Q812100005") + tag(_CREDITOR, "RF3442"))


def _without_a_period(*days):
    """A download that begins on 1 December, with a credit of 10.00 on each of these days."""
    opening = balance("OPBD", "0", day=date(2026, 12, 1))
    closing = balance("CLBD", f"{10 * len(days)}", day=date(2026, 12, days[-1]))
    entries = [entry("10.00", tx("10.00", f"ACME-10000{day}"), booked=f"2026-12-0{day}") for day in days]
    return camt053(block("", "", opening + closing, *entries, id_=f"S-{days[-1]}"))


def _export(last_day):
    history = [Booking(date(2026, 12, 7), 70), Booking(date(2026, 12, 9), 5)]
    return export(history, date(2026, 12, 7), date(2026, 12, last_day), "camt.053")


# Files that each release reads differently from the next one.
FILES = {
    "0.5": [statement("0", "25", entry("25.00", TWO_REFERENCES))],
    "0.6": [statement("0", "25", entry("25.00", TWO_REFERENCES))],
    "0.7": [_without_a_period(1, 2), _without_a_period(1, 2, 4)],
    "0.11": [_export(7), _export(9)],
}


def list_of(bank, release):
    return bank.profile.folders.kept / f".read-by-{release}.json"


def read_as_release(bank, release, *contents):
    """Book files by a release's rules, and start again without the lists that only later releases write."""
    files = {f"old-{number}.dat": content for number, content in enumerate(contents)}
    sizes = {name: len(content) for name, content in files.items()}
    list_of(bank, release).write_text(json.dumps(sizes))
    bank.restart()
    for name, content in files.items():
        bank.receive(name, content)
    for later in RELEASES[RELEASES.index(release) :]:
        list_of(bank, later).unlink(missing_ok=True)
    if release == "0.5":
        # As `migrate --finalize` does for a database of that release.
        bank.execute("UPDATE deployment SET disputes_direct_since = clock_timestamp()")
    bank.restart()
