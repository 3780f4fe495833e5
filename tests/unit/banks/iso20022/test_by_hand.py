"""The profile key `bank.by_hand`, waits in business days, and the warnings to a file's signer."""

from dataclasses import replace
from datetime import UTC, date, datetime, time
from zoneinfo import ZoneInfo

import pytest

from banks.calendars import BankDays
from banks.iso20022.payments.fitting_debits import UnexplainedDebit
from banks.iso20022.payments.take_store import TakenFile
from banks.iso20022.profile import BadProfile, read_profile
from tests.workflow_support.takes import PROFILE_BY_HAND

BERLIN = ZoneInfo("Europe/Berlin")
DAYS = BankDays(BERLIN, time(15))
SFTP = '[sftp]\nhost = "h"\nuser = "u"\nhost_key = "ssh-ed25519 AAAA"\nkey_file = "k"\n'
PGP = f"""[pgp]
key_file = "k"
fingerprint = "{"A" * 40}"
bank_key_file = "b"
bank_fingerprint = "{"B" * 40}"
"""
TAKEN = TakenFile(
    file="HF1",
    taken_by="ada",
    account="DE02",
    currency="EUR",
    execution_day=date(2026, 12, 18),
    created_at=datetime(2026, 12, 18, tzinfo=UTC),
    was_resolved=False,
    upload_stage="submitted",
    resolution=None,
    payments=3,
    amount_minor=300,
    pending=3,
    stopped=0,
    failed=0,
    debited=0,
)
DEBIT = UnexplainedDebit(
    statement_line="line-1",
    account="DE02",
    currency="EUR",
    amount_minor=300,
    day=date(2026, 12, 18),
    received_at=None,
    named_file=None,
)


def read(folder, text):
    (folder / "bank.toml").write_text(text)
    return read_profile(folder / "bank.toml")


@pytest.mark.parametrize(
    ("lines", "key"),
    [
        ("every_seconds = 5\n", "payments.every_seconds"),
        ('write_at = ["14:00"]\n', "payments.write_at"),
        (SFTP, r"\[sftp\]"),
        (PGP, r"\[pgp\]"),
    ],
)
def test_by_hand_profile_with_a_contradicting_setting_is_refused(tmp_path, lines, key):
    text = PROFILE_BY_HAND.replace("[folders]", f"{lines}[folders]")
    with pytest.raises(BadProfile, match=f"bank.by_hand: .* remove {key}$"):
        read(tmp_path, text)
    assert not read(tmp_path, text.replace("by_hand = true", "by_hand = false")).bank.by_hand


@pytest.mark.parametrize(
    ("by_hand", "setting", "is_one_debit"),
    [("true", "", False), ("true", "batch_booking = true", True), ("false", "", None)],
)
def test_by_hand_each_payment_gets_its_own_debit_by_default(tmp_path, by_hand, setting, is_one_debit):
    text = PROFILE_BY_HAND.replace("by_hand = true", f"by_hand = {by_hand}")
    profile = read(tmp_path, text.replace("[folders]", f"{setting}\n[folders]"))
    assert profile.payments.batch_booking is is_one_debit


def test_by_hand_profile_warns_until_payments_per_file_are_limited(tmp_path):
    [warning] = read(tmp_path, PROFILE_BY_HAND).warnings()
    assert warning.startswith("payments.at_most")
    assert [
        *read(tmp_path, PROFILE_BY_HAND.replace("[folders]", "at_most = 200\n[folders]")).warnings()
    ] == []


def berlin(text):
    return datetime.fromisoformat(text).replace(tzinfo=BERLIN).astimezone(UTC)


@pytest.mark.parametrize(
    ("since", "until", "hours"),
    [
        ("2026-12-15 09:00", "2026-12-15 10:00", 1),
        ("2026-12-18 16:00", "2026-12-21 09:00", 17),
        ("2026-12-19 09:00", "2026-12-20 23:00", 0),
        ("2026-04-02 12:00", "2026-04-07 12:00", 24),
        ("2026-10-23 12:00", "2026-10-26 12:00", 24),
        ("2026-12-16 09:00", "2026-12-15 09:00", 0),
    ],
    ids=["an hour", "over a weekend", "within one", "over Easter", "as summer time ends", "in the future"],
)
def test_elapsed_business_time_excludes_weekends_and_holidays(since, until, hours):
    assert DAYS.business_seconds(berlin(since), berlin(until)) == hours * 3_600


@pytest.mark.parametrize(
    ("now", "cut_off"), [("2026-12-18 14:59", "2026-12-18 15:00"), ("2026-12-18 15:00", "2026-12-21 15:00")]
)
def test_the_next_cut_off_is_on_a_business_day(now, cut_off):
    assert DAYS.next_cut_off(berlin(now)) == berlin(cut_off)


@pytest.mark.parametrize(
    ("changes", "objection"),
    [
        ({"resolution": "cancel"}, "it is cancelled"),
        ({"upload_stage": "cancelled", "failed": 3}, "it is cancelled"),
        ({"upload_stage": "discarded"}, "it is cancelled"),
        ({"resolution": "resend"}, "waits to be taken again"),
        ({"upload_stage": "not_started"}, "waits to be taken again"),
        ({"upload_stage": "unknown"}, "was interrupted"),
        ({"debited": 1}, "already debited 1 of its 3 payments"),
        ({"open_debit": DEBIT}, "may have paid it already"),
        ({"failed": 2}, "has rejected, 2 of its 3 payments"),
        ({"stopped": 1}, "stopped 1 of its 3 payments"),
    ],
)
def test_each_change_after_a_files_download_gives_its_signer_one_warning(changes, objection):
    [found] = replace(TAKEN, **changes).objections
    assert objection in found
    assert TAKEN.objections == []
