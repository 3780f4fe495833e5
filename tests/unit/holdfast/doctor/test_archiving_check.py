"""`doctor` distinguishes a hung or slow WAL archiver from an idle or busy one, without a failed attempt."""

import pytest

from holdfast.doctor.backups import diagnose_archiving


@pytest.mark.parametrize(
    ("age_seconds", "waiting_mib", "problem"),
    [
        (86_400, 0, None),
        (86_400, 16, None),
        (5, 800, None),
        (900, 32, "no WAL has been archived for 15 minutes: 32 MiB of WAL is in no backup"),
        (5, 4_096, "WAL archiving is behind: 4,096 MiB of WAL is in no backup and is filling the disk"),
    ],
    ids=["idle", "first segment after a quiet day", "burst", "hangs", "too slow"],
)
def test_wal_backlog_is_an_error_only_if_backups_are_expected(age_seconds, waiting_mib, problem):
    facts = {"fails": False, "age_seconds": age_seconds, "waiting_bytes": waiting_mib << 20}
    ours, theirs = (diagnose_archiving(**facts, is_expected=is_expected) for is_expected in (True, False))
    assert (ours.level, theirs.level) == (("error", "warning") if problem else ("ok", "ok"))
    assert ours.detail == (problem or "no failure or backlog")
