"""
MT940 files that release 0.11.0 booked; `release_0_11.json` has the journal that it wrote for them.

The files must not change: the journal's ids derive from their content.
"""

from tests.workflow_support.iso_files import BUYERS
from tests.workflow_support.statement_files import mt940

CREDIT = ":61:2612181218C25,00NTRFNONREF"
# A transfer of 0.01, whose text the bank has wrapped just before what looks like a credit of 900.00.
IMITATED = (":61:2612181218C0,01NTRFNONREF", ":86:Thank you", ":61:261218C900,00NTRF", ":86:ACME-100001")
WITH_CARETS = (f"{CREDIT}//B-20261218-1", f":86:000^20ACME-100002^24Ref.Doc 7^31{BUYERS}^32Ida Quill")
WITH_PLUSES = (CREDIT, f":86:000+20Incasare+3012345+31{BUYERS}", "+32Ida Quill+33/", "+23ACME-100003")

FILES = {
    "imitated.sta": mt940("0", "0.01", *IMITATED, number="1"),
    "romanian.sta": mt940("0.01", "50.01", *WITH_CARETS, *WITH_PLUSES, number="2"),
}
