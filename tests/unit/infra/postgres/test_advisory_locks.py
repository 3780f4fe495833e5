"""Advisory lock numbers are distinct and stay the same across releases that run side by side."""

from enum import unique

from infra.postgres.advisory_locks import REVISION_LOCKS, AdvisoryLock


def test_lock_numbers_are_unique() -> None:
    """Python's enum raises no error for a duplicate number: the second name becomes an alias."""
    unique(AdvisoryLock)
    assert max(AdvisoryLock) < REVISION_LOCKS.start


def test_lock_numbers_never_change_between_releases() -> None:
    """With different numbers, two releases on one database could both hold the same lock."""
    assert {lock.name: lock.value for lock in AdvisoryLock} == {
        "BANK_CONNECTOR": 2_918_640_553,
        "APPROVALS": 3_302_551_907,
        "HIGH_WATER": 3_907_441_126,
        "DAYS": 4_105_883_719,
        "QUARANTINE_QUOTA": 4_410_937_226,
        "OPERATORS": 4_412_208_563,
        "OWN_KEYS": 4_417_093_265,
        "RETENTION": 4_862_517_309,
        "SWEEP": 5_120_883_641,
        "FILE_UPLOAD": 5_774_209_318,
        "PAYOUT_PAUSES": 6_338_102_957,
        "RETURN_LIMITS": 6_512_774_083,
        "CHAIN": 6_640_225_917,
        "WHOSE_MONEY": 6_981_540_233,
        "MIGRATION": 7_203_111_407,
    }
    assert REVISION_LOCKS.start == 8_000_000_000
