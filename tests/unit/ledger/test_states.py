"""The groups of states that other rules rely on."""

from ledger.states import SENT_STATES


def test_sending_submitted_and_unknown_transfers_count_as_sent():
    assert sorted(SENT_STATES) == ["sending", "submitted", "unknown"]
