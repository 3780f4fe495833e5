"""
Verify archives: their records, their files, and the rows that the archived messages had authenticated.

The audit accepts a missing row only if a record in `archives` covers it. Each record is signed, so
database access alone cannot hide a deletion. Without archives there is nothing to report.
"""

from collections.abc import Iterator
from contextlib import closing
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from sqlalchemy import Connection

from accounting.audit.invariants.check import Check
from accounting.audit.run import CheckResult, finding_of
from accounting.retention.archive import BadArchive, read_lines
from accounting.retention.horizon_store import Kind, find_archived_before
from accounting.retention.store import Evidence, read_archives
from infra.crypto.chain_heads import verifies
from infra.keys.own import find_all_public_signing_keys

_SIGNED: Final = Check(2, "archives_were_signed", "every archive's record is signed by a Holdfast key", "")
_EVIDENCE: Final = Check(
    6,
    "archived_periods_are_unchanged",
    "orders, credits and inbox rows are as they were when their messages were archived",
    "",
)
_FILES: Final = Check(
    2, "archive_files_match", "the folder has every retained archive file, unchanged, and no other", ""
)


@dataclass(frozen=True, slots=True)
class ArchiveFolder:
    """An archive folder's files, listed before the snapshot so that newer ones do not look extra."""

    path: Path
    names: frozenset[str]


def check_archives(connection: Connection) -> Iterator[CheckResult]:
    """Verify the archives' records and the periods that they cover."""
    keys = find_all_public_signing_keys(connection)
    count = 0
    broken = []
    for archive in read_archives(connection):
        count += 1
        if not verifies(archive.signed_content, archive.signature, archive.kid, keys):
            broken.append(f"archive {archive.name} is not signed by key {archive.kid}")
    if count:
        yield finding_of(_SIGNED, count, broken)
    until = find_archived_before(connection, Kind.MESSAGES)
    if until is None:
        return
    count = 0
    broken = []
    with closing(Evidence(connection, since=None, until=until)) as evidence:
        for archive in read_archives(connection):
            if archive.kind is Kind.MESSAGES:
                count += 1
                if evidence.hash_until(archive.until) != archive.evidence_hash:
                    broken.append(f"a row of the period of {archive.name} was changed, deleted or inserted")
    yield finding_of(_EVIDENCE, count, broken)


def check_files(connection: Connection, folder: ArchiveFolder) -> CheckResult:
    """Read every file that retention has not deleted, and report those that are changed, missing or extra."""
    extra = set(folder.names)
    keys = find_all_public_signing_keys(connection)
    count = 0
    broken = []
    for archive in read_archives(connection):
        count += 1
        extra.discard(archive.name)
        if archive.is_deleted(keys):
            continue
        try:
            read_lines(folder.path, archive)
        except BadArchive as error:
            broken.append(str(error))
    broken += [f"{name} is no archive of this database" for name in sorted(extra)]
    return finding_of(_FILES, count + len(extra), broken)
