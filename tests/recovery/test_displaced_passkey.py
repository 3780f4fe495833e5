"""A thief reuses the id of a registration that a real restore has lost. Payouts then wait for operators."""

import json

import pytest

from tests.recovery.restored_system import an_order, database_time, enrol, settled
from tests.workflow_support.links import RETURN_URL
from tests.workflow_support.outsider import PASSWORD, Ed25519Key, Message, fresh, signed
from tests.workflow_support.passkeys import Device
from tests.workflow_support.postgres_pair import eventually
from tests.workflow_support.system import WORKERS, sql

WHY = ("--why", "restored")


def register_on_the_page(shop, page_key, seller):
    link = {"link_id": seller.encode().hex().zfill(64), "seller_id": seller, "return_url": RETURN_URL}
    shop.send_event("seller.link_requested", link)
    shop.wait_for_event("seller.link_created", seller_id=seller)
    id_ = fresh("page")
    _, data = shop.seals({"seller_id": seller}, event_id=id_, password=PASSWORD, registers=Device())
    body = json.dumps(shop.event("seller.passkey_set", data, event_id=id_)).encode()
    shop.publish(Message(body, "seller.passkey_set", signed(page_key, id_, body)))
    shop.wait_for_event("seller.accepted", event_id=id_)
    return id_


@pytest.mark.release
@pytest.mark.timeout(900)
def test_displaced_passkey_is_reported_and_the_thief_is_not_paid(system, postgres):
    shop = system.a_shop()
    page_key = Ed25519Key()
    relay = system.processes["relay"]
    system.holdfast("shop", "page", "enable", shop.id, "--name=Market", f"--ed25519={page_key.public}")
    enrol(shop, "robbed", "spared")
    system.holdfast("shop", "update", shop.id, "--require-passkey")
    an_order(system, shop, {"robbed": 9_000, "spared": 9_000})
    postgres.back_up()
    restore_point = database_time(postgres)
    lost = register_on_the_page(shop, page_key, "robbed")
    register_on_the_page(shop, page_key, "spared")
    an_order(system, shop, {"spared": 100})
    postgres.archive_all()
    for name in WORKERS:
        system.processes[name].kill()

    shop.send_event("seller.passkey_set", {"seller_id": "robbed", "sealed": "x"}, event_id=lost)
    postgres.restore(restore_point)
    for name in set(WORKERS) - {"relay"}:
        system.processes[name].start()
    shop.wait_for_event("seller.rejected", event_id=lost, timeout_s=300)
    relay.start()
    eventually(lambda: sql(system, "SELECT state FROM replays") == [("finished",)], "the replay has ended")
    [named] = [line for line in relay.log.splitlines() if "replay_may_lack_passkey" in line]
    assert "robbed" in named
    assert sql(system, "SELECT state FROM forgotten") == [("open",)]

    device = Device()
    shop.wait_for_event("seller.accepted", event_id=shop.sets_passkey("robbed", device))
    shop.wait_for_event(
        "seller.accepted", event_id=shop.enrols("robbed", destination_id="d-2", signed_by=device)
    )
    stolen = shop.withdraws("robbed", 5_000, destination_id="d-2")
    honest = shop.withdraws("spared", 1_000)
    shop.wait_for_event("withdrawal.accepted", withdrawal_id=stolen)

    system.holdfast("seller", "freeze", shop.id, "robbed", "--reason=review", *WHY)
    system.holdfast("seller", "destination", "remove", shop.id, "robbed", "d-2", *WHY)
    by_two = ("--operator", "ada", "--second-operator", "ben", *WHY)
    overrides = ("--override=event_displaced=1", "--override=passkey_not_restored=1")
    system.holdfast_of_the_owner(("recover", "resume", *overrides, *by_two))
    settled(shop, honest)
    assert [transfer["amount"] for transfer in system.transfers_at_bank()] == [1_000]
