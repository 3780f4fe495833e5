"""With the shop's key and the right password, a thief can only pay the seller: real workers and the API."""

from types import SimpleNamespace

import pytest

from schemas.inbound import INBOUND
from tests.workflow_support.canaries import plant
from tests.workflow_support.http_api import ACCOUNT, problem, running_api
from tests.workflow_support.outsider import PASSWORD, fresh, order_data
from tests.workflow_support.passkey_thief import (
    REFUSED,
    a_shop_with_schedules,
    copier_of_last_signature,
    guarded_changes,
)
from tests.workflow_support.passkeys import Device


class WatchedDevice(Device):
    """A device whose registration is sent encrypted, and must appear in no table, queue, log or metric."""

    def register(self, event_id):
        registration = super().register(event_id)
        plant(registration.partition(".")[2])
        return registration


@pytest.fixture(scope="module")
def shops(system, tmp_path_factory):
    with running_api(system, tmp_path_factory.mktemp("api")) as api:
        http, shop = a_shop_with_schedules(system, api, "--require-passkey")
        order = order_data(splits={"robbed": 9_000, "reset": 9_000})
        shop.send_event("order.paid", order)
        system.buyers_pay(order)
        yield http, shop


def enrol(shop, seller):
    device = WatchedDevice()
    event_id = shop.enrols(seller, registers=device)
    shop.wait_for_event("seller.accepted", event_id=event_id, has_new_passkey=True)
    return device


def add_account(shop, seller, device):
    event_id = shop.enrols(seller, destination_id=fresh("d"), signed_by=device)
    assert shop.wait_for_outcomes([event_id]) == {event_id: "destination_added"}


def assert_every_change_fails(http, shop, seller, copier):
    for device in (None, copier):
        changes = guarded_changes(shop, seller, device)
        queued = {shop.send_event(type_, data, event_id=id_): REFUSED for type_, id_, data in changes}
        for type_, id_, data in guarded_changes(shop, seller, device):
            assert problem(http.ask(type_, data, id_), 422)["reason"] == REFUSED, type_
        assert shop.wait_for_outcomes(queued) == queued


def assert_withdrawals_reach_the_seller(system, http, shop, seller):
    shop.wait_for_event("hold.released", seller_id=seller)
    posted = {"withdrawal_id": fresh("w"), "seller_id": seller, "destination_id": "d-1"}
    id_, data = shop.seals(posted | {"amount": 4_000, "currency": "CNY"}, password=PASSWORD)
    http.ask("withdrawal.requested", data, id_).raise_for_status()
    ids = {
        shop.wait_for_event("payout.settled", withdrawal_id=withdrawal_id).data["end_to_end_id"]
        for withdrawal_id in (posted["withdrawal_id"], shop.withdraws(seller, 5_000))
    }
    paid = [transfer for transfer in system.transfers_at_bank() if transfer["end_to_end_id"] in ids]
    assert {transfer["destination"]["iban"] for transfer in paid} == {ACCOUNT["iban"]}
    assert sum(transfer["amount"] for transfer in paid) == 9_000


def test_every_passkey_protected_change_is_accepted_when_signed_with_the_sellers_passkey(shops):
    http, shop = shops
    for type_ in (type_ for type_, model in INBOUND.items() if "passkey_signature" in model.model_fields):
        seller = fresh("s")
        changes = guarded_changes(shop, seller, enrol(shop, seller))
        [(_, id_, data)] = (change for change in changes if change[0] == type_)
        response = http.ask(type_, data, id_)
        assert response.json()["type"] == "seller.accepted", response.text


def test_thief_without_the_passkey_can_only_withdraw_to_the_sellers_account(system, shops):
    http, shop = shops
    add_account(shop, "robbed", enrol(shop, "robbed"))
    assert_every_change_fails(http, shop, "robbed", copier_of_last_signature(shop))
    assert_withdrawals_reach_the_seller(system, http, shop, "robbed")


@pytest.mark.release
def test_sellers_passkey_is_still_required_after_a_password_reset_is_cancelled(system, shops):
    http, shop = shops
    device = enrol(shop, "reset")
    add_account(shop, "reset", device)
    copier = copier_of_last_signature(shop)
    http.ask("seller.reset_requested", {"seller_id": "reset"}, request := fresh("e")).raise_for_status()
    reset = ("seller", "reset-password", shop.id, "reset", "--why=ticket 4711")
    approval = (*reset, f"--event={request}", "--identity-check=a call")
    system.holdfast(*approval, "--operator=ada")
    assert system.holdfast_json(*approval, "--operator=ben")["reset"] == "open"
    assert system.holdfast_json(*reset, "--cancel")["reset"] == "cancelled"

    id_, data = shop.seals({"seller_id": "reset"}, new_password="the thief's choice", registers=Device())
    assert problem(http.ask("seller.password_changed", data, id_), 422)["reason"] == REFUSED
    assert_every_change_fails(http, shop, "reset", copier)
    assert_withdrawals_reach_the_seller(system, http, shop, "reset")
    add_account(shop, "reset", device)


def test_malformed_signatures_and_registrations_are_rejected(shops):
    _, shop = shops
    device = enrol(shop, seller := fresh("s"))

    def rejection(new, signed_by):
        event_id = shop.sets_passkey(seller, new, signed_by=signed_by)
        return shop.wait_for_event("seller.rejected", event_id=event_id).data

    for junk in (5, "", "a.b", "a.b.c", "AAAA.AAAA", "AAAA.e30.AAAA", "\x00.提.现", "x" * 5_000):
        broken = SimpleNamespace(sign=lambda _, junk=junk: junk, register=lambda _, junk=junk: junk)
        assert rejection(Device(), broken)["reason"] in {"invalid_data", REFUSED}, junk
        answer = rejection(broken, device)
        assert answer["reason"] == "invalid_data", answer
        assert "new_passkey" in answer["detail"], answer
    add_account(shop, seller, device)
