"""The groups of states that other rules rely on."""

from ledger.states import SENT_STATES


def test_the_bank_may_have_an_open_transfer_as_soon_as_sending_begins():
    assert sorted(SENT_STATES) == ["sending", "submitted", "unknown"]
