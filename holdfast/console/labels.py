"""The words and colours of states in any kind of record. A noun's own words are in its `display.py`."""

from collections.abc import Mapping
from typing import Final

LABELS: Final[Mapping[str, str]] = {
    "ok": "matches",
    "proposed": "awaits approval",
    "given": "queued",
    "done": "executed",
    "no_account": "cash without account",
}
TONES: Final[Mapping[str, str]] = {
    state: tone
    for tone, states in {
        "good": "ok paid released settled done read answered replayed resolved booked active enrolled"
        " verified",
        "bad": "rejected failed returned refused shortfall unexplained no_account unknown unknown_provider"
        " wrong_format wrong_total refund_failed charged_back overdue locked suspended revoked erased"
        " declined other_account failing maybe_at_bank left_out",
        "warn": "pending proposed frozen open unpaid disputed refunding waiting in_review cooling_off"
        " seller_frozen in_debt closing with_provider partly_refunded unverified frozen_for_refund"
        " stopped cancelling held_at_bank not_debited",
    }.items()
    for state in states.split()
}
