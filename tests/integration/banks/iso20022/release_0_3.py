"""
MT940 files that release 0.3.1 booked; `release_0_3.json` has the journal that it wrote for them.

The files must not change: the journal's ids derive from their content.
"""

from tests.workflow_support.iso_files import BUYERS
from tests.workflow_support.statement_files import mt940

PAYOUT = "5d41402abc4b2a76b9719d911017c592"
_CREDIT = ":61:2612181218C1,00NTRFNONREF"


def credit(amount, reference):
    return f":61:2612181218C{amount},00NTRFNONREF", f":86:166?20SVWZ+{reference}?31{BUYERS}?32Ida Quill"


def page(opening, closing, number, ends, *fields):
    return mt940(f"{opening}", f"{closing}", *fields, number=f"70/{number}", ends=ends)


FILES = {
    "equal.sta": mt940("0", "90", *credit(25, "ACME-100001") * 2, *credit(40, "ACME-100002"), number="1"),
    # Later releases read more from each of these entries.
    "dialects.sta": mt940(
        "1000",
        "980",
        _CREDIT,
        f":86:020~00IN~20ACME-100\r\n~21003~32Ida Quill~38{BUYERS}",
        _CREDIT,
        BUYERS,
        ":86:/TRCD/100/NAME/Ida Quill/REMI/ACME-100004",
        _CREDIT,
        ":86:ACME-100005 at 10",
        ":13:00 sharp",
        _CREDIT,
        ":86:166?20ACME-100006 żółw?32Łucja",
        _CREDIT,
        f":86:166?20SVWZ+ACME-100007?3112345678?38{BUYERS}",
        ":61:2612181218D25,00NTRFNONREF",
        f":86:PAYOUT {PAYOUT.upper()}",
        number="5",
    )
    .decode()
    .encode("cp1250"),
}
