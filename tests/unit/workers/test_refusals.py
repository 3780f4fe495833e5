"""A replay recognizes the refusals of a version gate and of a new passkey, whichever release stored them."""

import re

import pytest

from tests.workflow_support.sources import sources, texts
from workers.refusals import (
    UNKNOWN_SELLER,
    is_gate_refusal,
    is_new_passkey_refusal,
    refuse_new_passkey,
)

# As releases up to 0.10.1 have stored them. Never change these.
STORED_BY_GATES = [
    "losses cannot be assigned until Holdfast's upgrade is finalized",
    "the order cannot be cancelled until Holdfast's upgrade is finalized",
    "refunds: `fee` is not supported until Holdfast's upgrade is finalized",
    "splits: `fee` is not supported until Holdfast's upgrade is finalized",
    "bic: not supported until Holdfast's upgrade is finalized",
    "a reset cannot be requested until Holdfast's upgrade is finalized",
]
STORED_FOR_PASSKEYS = [
    "sealed.new_passkey: the shop does not offer passkeys",
    "sealed.new_passkey: only with the first password or after a reset; otherwise send seller.passkey_set",
]


@pytest.mark.parametrize("detail", STORED_BY_GATES)
def test_stored_refusal_for_an_unfinalized_upgrade_is_recognized_by_its_text(detail):
    assert is_gate_refusal(detail)
    assert not is_new_passkey_refusal(detail)


@pytest.mark.parametrize("detail", [*STORED_FOR_PASSKEYS, refuse_new_passkey("it is too long").detail])
def test_stored_refusal_of_a_new_passkey_is_recognized_by_its_text(detail):
    assert is_new_passkey_refusal(detail)
    assert not is_gate_refusal(detail)


@pytest.mark.parametrize("detail", ["", UNKNOWN_SELLER.detail])
def test_other_refusals_are_not_mistaken_for_gate_or_passkey_refusals(detail):
    assert not is_gate_refusal(detail)
    assert not is_new_passkey_refusal(detail)


def test_workers_do_not_hard_code_gate_or_passkey_refusal_texts():
    pools = ("workers/payment/", "workers/escrow/", "workers/payout/")
    found = {
        text
        for path, tree in sources().items()
        if path.startswith(pools) and not path.endswith("commands.py")
        for text in texts(tree)
        if re.search(r"\bupgrade\b|\bfinalized\b|sealed\.new_passkey", text)
    }
    assert found == set()
