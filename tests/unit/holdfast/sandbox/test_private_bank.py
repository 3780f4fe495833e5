"""The bank profiles that a local installation writes."""

from pathlib import Path

import pytest

from banks.iso20022.profile import read_profile
from holdfast.sandbox.private_bank import PrivateBank


@pytest.mark.parametrize(("bank", "by_hand"), [("iso20022", False), ("by-hand", True)])
def test_bank_profile_is_valid_in_iso20022_and_by_hand_mode(tmp_path, bank, by_hand):
    variables = PrivateBank(tmp_path, tmp_path / "secrets", {"HOLDFAST_BANK": bank}).environment()
    profile = read_profile(Path(variables["HOLDFAST_BANK_PROFILE"]))
    assert profile.bank.by_hand is by_hand
    assert [*profile.warnings()] == []
