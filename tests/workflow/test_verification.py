"""Verification on a running system, with each process in its own database role."""

from contextlib import ExitStack

import pytest

from holdfast_client import Rejected, generate_key
from tests.workflow.python_shop import ACCOUNT, Shop, python_blocks
from tests.workflow_support.http_api import HttpShop, add_api_key, running_api
from tests.workflow_support.outsider import now
from tests.workflow_support.system import CHECKOUT

pytestmark = pytest.mark.release

VERDICT = "seller.verification_changed"


def test_seller_can_withdraw_only_while_verified(system, tmp_path):
    with ExitStack() as leaving:
        shop = Shop(system, tmp_path, leaving)
        system.holdfast("shop", "update", shop.id, "--verification", "required")
        public = generate_key(tmp_path / "compliance.key")
        system.holdfast("shop", "key", "add", shop.id, "--scope", "compliance", "--ed25519", public)
        api = leaving.enter_context(running_api(system, tmp_path))
        client = shop.publisher(api_url=api.url)
        password = {"password": "correct horse"}
        seller = {"seller_id": "s-1", "destination_id": "d-1"}
        client.request("seller.enrolled", seller, secrets=password | {"destination": ACCOUNT})
        client.request("order.paid", shop.order())
        shop.await_event("hold.released")

        def withdraw(withdrawal_id):
            data = seller | {"withdrawal_id": withdrawal_id, "amount": 400, "currency": "EUR"}
            return client.request("withdrawal.requested", data, secrets=password)

        def state():
            question = {"request_id": "q", "seller_id": "s-1"}
            return client.request("balance.requested", question).data["balances"][0]["verification"]

        verdict = {"seller_id": "s-1", "status": "verified", "decided_at": now(), "reference": "case-1"}
        with pytest.raises(ValueError, match="holder_name would be sent unencrypted"):
            client.publish(VERDICT, verdict | {"holder_name": "Seller One"})
        # The shop's own key has the scopes `orders` and `sellers`.
        client.publish(VERDICT, verdict, secrets={"holder_name": "Seller One"})
        with pytest.raises(Rejected, match="not_verified"):
            withdraw("w-1")
        assert state() == "unverified"

        _schedule, example = python_blocks(CHECKOUT / "docs/shops/sellers.md")
        publisher = shop.publisher(key=tmp_path / "compliance.key", api_url=api.url)
        exec(example, {"holdfast": publisher})  # noqa: S102 - our own page
        withdraw("w-2")
        assert shop.await_event("payout.settled").data["amount"] == 400
        assert state() == "verified"

        own, compliance = (
            HttpShop(api.url, add_api_key(system, shop.id, *scopes)[1]) for scopes in ((), ("compliance",))
        )
        negative = verdict | {"status": "unverified"}
        assert [own.post(VERDICT, negative).status_code, compliance.get("events").status_code] == [403, 403]
        answers = [compliance.ask(VERDICT, negative, "e-1").json() for _ in range(2)]
        assert (answers[0]["type"], answers[1]) == ("seller.accepted", answers[0])
        with pytest.raises(Rejected, match="not_verified"):
            withdraw("w-3")
    assert "wrong_scope" in system.holdfast("quarantine", "list")
    assert system.broken_promises() == []
