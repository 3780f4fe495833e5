"""One order from an HTTP request to the bank's transfer, through every worker."""

import pytest

from tests.workflow_support.http_api import an_http_shop, running_api
from tests.workflow_support.outsider import PASSWORD

pytestmark = pytest.mark.release

ACCOUNT = {"type": "iban", "iban": "DE89370400440532013000", "holder_name": "Ada Seller"}


def test_an_order_sent_by_http_is_paid_to_its_seller_once(system, tmp_path):
    with running_api(system, tmp_path) as api:
        shop, signer = an_http_shop(system, api, "--fee-bps", "1000", days=3)
        seller = {"seller_id": "s-1", "destination_id": "d-1"}
        key, enrolment = signer.seals(seller, password=PASSWORD, destination=ACCOUNT)
        assert shop.ask("seller.enrolled", enrolment, key).json()["type"] == "seller.accepted"

        order = shop.order(splits={"s-1": 10_000})
        assert shop.ask("order.paid", order).json()["type"] == "order.held"
        system.buyers_pay(order)
        signer.wait_for_event("hold.released", order_id=order["order_id"], amount=9_000)

        amount = {"withdrawal_id": "w-1", "amount": 9_000, "currency": "CNY"}
        key, withdrawal = signer.seals(seller | amount, password=PASSWORD)
        assert shop.ask("withdrawal.requested", withdrawal, key).json()["type"] == "withdrawal.accepted"
        settled = signer.wait_for_event("payout.settled", withdrawal_id="w-1", amount=9_000)

    assert system.accepted_by_bank(settled.data["end_to_end_id"]) == 1
    assert system.balances(signer, "s-1") == {"held": 0, "available": 0, "in_payout": 0, "paid_out": 9_000}
