"""A shop that knows only HTTP reports a card dispute. The cart is A 60.00 and B 40.00, at 10 %."""

import json

import pytest

from tests.workflow_support.cards import line, parts_of
from tests.workflow_support.child_processes import wait_until
from tests.workflow_support.http_api import an_http_shop, running_api
from tests.workflow_support.outsider import Amqp, Message, fresh, now, signed


@pytest.fixture
def api(system, tmp_path):
    with running_api(system, tmp_path) as running:
        yield running


def report(system, provider, *lines):
    """Deliver a provider's report, and its payout."""
    settlement_id = fresh("po")
    [data] = parts_of(provider, settlement_id, list(lines))
    event = {"specversion": "1.0", "id": fresh("e"), "source": "/banks/sim", "type": "provider.settled"}
    body = json.dumps(event | {"time": now(), "datacontenttype": "application/json", "data": data}).encode()
    bank = Amqp(system.broker_url)
    bank.publish(Message(body, event["type"], signed(system.bank_key, event["id"], body)))
    bank.close()
    system.buyers_pay({"bank_reference": settlement_id, "amount": data["net"], "currency": data["currency"]})


def test_card_dispute_lost_during_shop_suspension_charges_only_the_named_seller(system, api):
    (shop, signer) = an_http_shop(system, api, "--fee-bps", "1000")
    provider = fresh("psp")
    system.holdfast("provider", "add", provider, "--shop", signer.id, "--format", "generic")
    payment = {"provider": provider, "provider_reference": fresh("pi")}
    order = shop.order(splits={"a": 6_000, "b": 4_000}, **payment)
    shop.ask("order.paid", order).raise_for_status()

    def notify(outcome, **more):
        case = {"case_id": "dp_1", "kind": "dispute", "outcome": outcome, "amount": 6_000, "currency": "CNY"}
        answer = shop.ask("notice.reported", payment | case | {"occurred_at": now()} | more)
        assert (answer.status_code, answer.json()["type"]) == (200, "notice.accepted"), answer.text
        return answer.json()["data"]

    def status():
        return shop.get("order", order_id=order["order_id"]).raise_for_status().json()["data"]

    def parts():
        return [(hold["state"], hold["kept"]) for hold in status()["holds"]]

    shares = [{"seller_id": "a", "amount": 6_000}]
    assert notify("open", shares=shares)["order_id"] == order["order_id"]
    assert parts() == [("frozen", 0), ("held", 4_000)]
    [freeze] = shop.get("disputes").json()["items"]
    assert (freeze["case_id"], freeze["frozen"], status()["disputes"]) == ("dp_1", 6_000, [freeze])

    system.holdfast("shop", "suspend", signer.id, "--why", "a check")
    assert "suspended" in notify("lost")["warning"]
    [case] = status()["cases"]
    assert (case["outcome"], case["amount"], case["shares"]) == ("lost", 6_000, shares)
    system.holdfast("shop", "resume", signer.id, "--why", "it is over")
    system.holdfast("releases", "resume", "--shop", signer.id, "--why", "it is over")

    report(system, provider, line("payment", order), line("chargeback", order, -6_000))
    wait_until(lambda: status()["disputes"][0]["state"] == "resolved", what="the freeze ends")
    wait_until(lambda: parts() == [("refunded", 0), ("released", 4_000)], what="only B is paid")
    balances = [system.balances(signer, seller) for seller in "ab"]
    assert [(balance["held"], balance["available"]) for balance in balances] == [(0, 0), (0, 3_600)]
    assert status()["charged_back"] == 6_000
    assert system.broken_promises() == []
