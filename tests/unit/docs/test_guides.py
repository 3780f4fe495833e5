"""The facts that shop developers copy from the manual match the code."""

import base64
import json
import re
from datetime import UTC, datetime, timedelta
from pathlib import Path

from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from ledger.states import HoldState
from ledger.waiting import Backing, HoldFacts, Why, why_hold_waits
from workers.payout.identity.passwords.decisions import Proceed, decide_request
from workers.payout.withdrawals.decisions import Limit, decide_withdrawal
from workers.payout.withdrawals.terms import Conditions

CHECKOUT = Path(__file__).parents[3]


def test_hold_wait_reasons_are_documented_in_order_of_precedence() -> None:
    page = (CHECKOUT / "docs/start/concepts.md").read_text()
    section = page.split("## Why money waits")[1].split("\n## ")[0]
    listed = re.findall(r"^\| `(\w+)` \|", section, flags=re.MULTILINE)[1:]
    assert sorted(listed) == sorted(Why)
    for number, first in enumerate(listed):
        causes = listed[number:]
        backing = Backing(
            is_backed="no_credit" not in causes,
            is_charged_back="charged_back" in causes,
            awaits_debit="bank_debit" in causes,
            has_other_amount="other_amount" in causes,
            awaits_cover="provider_fee" in causes or "provider_deduction" in causes,
            is_cover_for_deduction="provider_deduction" in causes,
        )
        hold = HoldFacts(
            HoldState.FROZEN if "disputed" in causes else HoldState.HELD,
            is_due="period" not in causes,
            awaits_delivery="delivery" in causes,
            awaits_room="exposure" in causes,
            seller_frozen="seller_frozen" in causes,
            refund_needs_people="people" in causes,
        )
        assert why_hold_waits(backing, hold) == first


def test_withdrawal_reasons_are_documented_in_order_of_precedence() -> None:
    page = (CHECKOUT / "docs/reference/reasons.md").read_text()
    listed = re.findall(r"`(\w+)`", page.split("| a withdrawal |")[1].splitlines()[0])
    assert listed
    now = datetime(2026, 11, 23, tzinfo=UTC)
    for number, first in enumerate(listed):
        causes = listed[number:]
        decision = decide_request(
            shop_active="shop_suspended" not in causes,
            seller_known="unknown_seller" not in causes,
            erased="seller_erased" in causes,
            destination_known="unknown_destination" not in causes,
            locked="locked" in causes,
            sealed_problem="unreadable" if "invalid_data" in causes else None,
        )
        if decision == Proceed():
            decision = decide_withdrawal(
                password_ok="wrong_password" not in causes,
                is_unverified="not_verified" in causes,
                amount_minor=1_000,
                available_minor=999 if "insufficient_funds" in causes else 1_000,
                conditions=Conditions(minimum_minor=1_001 if "below_minimum" in causes else 0),
                over_limit=Limit.PER_DAY if "over_limit" in causes else None,
                is_account_refused="under_review" in causes,
                cooling_until=now + timedelta(days=1) if "cooling_off" in causes else None,
                now=now,
            )
        assert decision.reason == first


def test_example_withdrawal_in_the_amqp_guide_has_the_fields_of_the_sample_and_seals_a_copy() -> None:
    page = (CHECKOUT / "docs/shops/amqp.md").read_text()
    event, plaintext = map(json.loads, re.findall(r"(?s)```json\n(.*?)```", page))
    sample = json.loads(
        json.loads((CHECKOUT / "docs/examples/withdrawal.requested.json").read_text())["body"]
    )
    assert event.keys() == sample.keys() - {"datacontenttype"}
    assert event["data"].keys() == sample["data"].keys()
    del event["data"]["sealed"]
    secrets = {"shop_id": "acme", "event_id": event["id"], "password": "correct horse"}
    assert plaintext == event["data"] | secrets


def test_example_signature_in_the_amqp_guide_is_correct() -> None:
    page = (CHECKOUT / "docs/shops/amqp.md").read_text()
    key = Ed25519PrivateKey.from_private_bytes(bytes([7]) * 32)
    assert "v1a," + base64.b64encode(key.sign(b"e-1.1764111600.{}")).decode() in page
    assert base64.b64encode(key.public_key().public_bytes_raw()).decode() in page
