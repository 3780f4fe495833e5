"""A destination's BIC and account type, and the checks that apply to new destinations only."""

import json

import pytest

from infra.crypto.destinations import destination_context
from tests.workflow_support.events import DESTINATION, WRONG_PASSWORD, fresh

AMERICAN = {
    "type": "bank_account",
    "country": "US",
    "bank_code": "123456780",
    "account_number": "000123456789",
    "holder_name": "Ada Seller",
}
MISTYPED = AMERICAN | {"bank_code": "123456789"}


def enrol(harness, platform, seller, destination, **more):
    [emitted] = harness.send_seller_requests(platform.enrols(seller, destination=destination, **more))
    return emitted.data.get("detail", "accepted")


@pytest.mark.parametrize(
    "destination",
    [DESTINATION | {"bic": "COBADEFFXXX"}, AMERICAN | {"account_type": "savings"}],
    ids=["bic", "account_type"],
)
def test_bic_and_account_type_reach_the_connector(harness, platform, destination):
    seller = fresh("s")
    assert enrol(harness, platform, seller, destination) == "accepted"
    harness.released_order(platform.shop, splits={seller: 500})
    harness.seller_withdraws(platform.withdraws(seller, 500))
    assert [instruction.destination for instruction in harness.bank.submitted] == [destination]


def test_a_refused_first_enrolment_sets_no_password(harness, platform):
    seller = fresh("s")
    assert "valid checksum" in enrol(harness, platform, seller, MISTYPED, password=WRONG_PASSWORD)
    assert enrol(harness, platform, seller, AMERICAN | {"bank_code": "TESTUS33"}) == "accepted"


def test_destination_stored_before_the_validation_existed_can_be_enrolled_again(harness, platform):
    seller = fresh("s")
    assert enrol(harness, platform, seller, AMERICAN) == "accepted"
    details = json.dumps(MISTYPED, separators=(",", ":")).encode()
    stored = harness.vault.encrypt(details, destination_context(platform.shop, seller, "d-2"))
    harness.execute(
        """
        INSERT INTO destinations SELECT (jsonb_populate_record(d, CAST(:changed AS jsonb))).*
        FROM destinations AS d WHERE seller_id = :seller
        """,
        changed=json.dumps({"destination_id": "d-2", "details_encrypted": f"\\x{stored.hex()}"}),
        seller=seller,
    )
    assert enrol(harness, platform, seller, MISTYPED, destination_id="d-2") == "accepted"
    assert "valid checksum" in enrol(harness, platform, seller, MISTYPED, destination_id="d-3")
