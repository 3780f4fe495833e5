"""
After a real restore, newer events take the place of lost ones.

Nothing is paid until operators have applied the report's remedies. All balances are then correct.
"""

import pytest

from tests.recovery.restorable_site import BY_TWO, RESUME, WHY, Site
from tests.recovery.restored_system import a_held_order, an_order, fund, report, settled
from tests.workflow_support.events import PASSWORD
from tests.workflow_support.outsider import Ed25519Key, dispute_of, fresh, order_data
from tests.workflow_support.passkeys import Device
from tests.workflow_support.postgres_pair import eventually
from tests.workflow_support.system import sql


def open_shop(site, device):
    """The order whose id will be taken must not be released before operators have acted."""
    system = site.system
    shop = site.shop
    site.enrol("a", "b", "guarded", "changed", "honest")
    site.enrol("guarded", destination_id="d-2")
    site.run(
        ("shop", "page", "enable", shop.id, "--name=Market", f"--ed25519={Ed25519Key().public}"),
        ("shop", "update", shop.id, "--require-passkey"),
    )
    site.accepted(shop.sets_passkey("guarded", device))
    an_order(system, shop, {"a": 90_000, "b": 90_000, "guarded": 90_000, "changed": 9_000, "honest": 500})
    site.run(("releases", "pause", *WHY))
    site.postgres.back_up()
    site.mark_restore_point()


def undo_the_withdrawal(site):
    """The remedy for `w-1` of seller A, whose id another seller's withdrawal has taken."""
    doubted = "SELECT 1 FROM transfers WHERE doubted_at IS NOT NULL"
    eventually(lambda: sql(site.system, doubted), "the newer transfer can be resolved")
    site.run(
        ("withdrawal", "resolve", site.shop.id, "w-1", "--not-paid", "--evidence", "the report", *BY_TWO),
        ("clawback", "add", "--shop", site.shop.id, "--seller", "a", "--amount", "900.00 CNY", *BY_TWO),
    )


def secure_the_sellers(site):
    """The remedy for the lost removal and the lost password change."""
    shop_id = site.shop.id
    sellers = ("guarded", "changed")
    site.run(*(("seller", "freeze", shop_id, seller, "--reason=review", *WHY) for seller in sellers))
    site.run(("seller", "destination", "remove", shop_id, "guarded", "d-2", *WHY))
    site.reject("w-4")
    site.repeat_password("changed")
    site.run(*(("seller", "unfreeze", shop_id, seller, *BY_TWO) for seller in sellers))


def give_the_credit_to_its_order(site, order):
    """The remedy for a displaced order; return the order that replaces it."""
    shop = site.shop
    again = order | {"order_id": fresh("o"), "bank_reference": fresh("REF")}
    [(entry,)] = sql(site.system, "SELECT statement_line FROM bank_credits WHERE amount_minor = 10000")
    shop.send_event("order.paid", again)
    shop.wait_for_event("order.held", order_id=again["order_id"])
    site.run(
        ("suspense", "undo", "sim", entry, *BY_TWO),
        ("suspense", "assign", "sim", entry, "--shop", shop.id, "--order", again["order_id"], *BY_TWO),
        ("order", "cancel", shop.id, order["order_id"], *BY_TWO),
    )
    return again


@pytest.mark.release
@pytest.mark.timeout(900)
def test_nothing_is_paid_until_operators_have_seen_each_displaced_event(system, postgres):
    site = Site(system, postgres)
    device = Device()
    shop = site.shop
    open_shop(site, device)

    lost_payout = site.withdraw("w-1", "a", 90_000)
    repeated = site.withdraw("w-2", "honest", 500)
    settled(shop, "w-1", "w-2")
    account = {"seller_id": "guarded", "destination_id": "d-2"}
    secrets = {"password": PASSWORD}
    removal = site.accepted(site.ask("seller.destination_removed", account, signed_by=device, **secrets))
    change = site.change_password("changed")
    order = order_data(splits={"maker": 10_000})
    lost_order = shop.send_event("order.paid", order)
    fund(system, shop, order)
    site.fail()

    newer_payout = site.withdraw("w-1", "b", 90_000)
    outside = {"withdrawal_id": "w-2", "seller_id": "honest", "amount": 500, "currency": "CNY"}
    site.ask("withdrawal.requested", outside | {"destination_id": "d-1"}, event_id=repeated, **secrets)
    site.junk(removal, "guarded")
    site.junk(change, "changed")
    site.withdraw("w-3", "guarded", 90_000, "d-2")
    site.withdraw("w-4", "changed", 9_000)
    newer_order = shop.send_event(
        "order.paid", order | {"splits": [{"seller_id": "other", "amount": 10_000}]}
    )
    site.restore()
    site.await_replay()
    for withdrawal in ("w-1", "w-3", "w-4"):
        shop.wait_for_event("withdrawal.accepted", withdrawal_id=withdrawal)

    displaced = site.displaced()
    assert displaced.keys() == {lost_payout, removal, change, lost_order}
    assert newer_payout in displaced[lost_payout]
    assert newer_order in displaced[lost_order]
    assert sql(system, "SELECT state FROM forgotten") == [("open",)]
    assert sorted(site.paid()) == [500, 90_000]
    assert "\n  the bank has its transfer" in system._terminal.run(["recover", "report"])[1]

    undo_the_withdrawal(site)
    secure_the_sellers(site)
    again = give_the_credit_to_its_order(site, order)
    site.run((*RESUME, "--override", "event_displaced=4"))
    site.run(("payouts", "resume", *WHY), ("releases", "resume", *WHY))

    shop.wait_for_event("payout.failed", withdrawal_id="w-1")
    # The thieves' transfers fail some minutes later, once no request for them can be in transit.
    refused = "SELECT reason FROM transfers WHERE state IN ('sending', 'unknown') AND refused_at IS NOT NULL"
    eventually(lambda: len(sql(system, refused)) == 2, "they are being cancelled")
    site.withdraw("w-5", "b", 90_000)
    settled(shop, "w-2", "w-5")
    shop.wait_for_event("hold.released", order_id=again["order_id"])
    assert sorted(site.paid()) == [500, 90_000, 90_000]
    assert site.money("a", "b", "guarded", "changed", "maker", "other") == [0, 0, 90_000, 9_000, 10_000, 0]
    assert shop.count_received("payout.settled", withdrawal_id="w-1") == 0
    assert report(system) == (True, {})
    assert system.broken_promises() == []


@pytest.mark.release
@pytest.mark.timeout(900)
def test_requests_deferred_to_the_second_replay_pass_are_checked_for_displacement(system, postgres):
    """
    The lost withdrawal is deferred because its money comes from a lost order, which gets no hold
    while the escrow worker is down.
    """
    site = Site(system, postgres)
    shop = site.shop
    site.enrol("a", "b")
    an_order(system, shop, {"b": 90_000})
    postgres.back_up()
    site.mark_restore_point()
    an_order(system, shop, {"a": 99_000})
    lost_payout = site.withdraw("w-1", "a", 90_000)
    settled(shop, "w-1")
    change = site.change_password("a")
    site.fail()

    site.restore(without=["escrow"])
    site.await_replay("deferred")
    newer_payout = site.withdraw("w-1", "b", 90_000)
    site.junk(change, "a")
    shop.wait_for_event("seller.rejected", event_id=change)
    site.withdraw("w-2", "a", 9_000)
    eventually(lambda: len(sql(system, "SELECT 1 FROM withdrawals")) == 2, "both are booked")
    system.processes["escrow"].start()
    site.await_replay()

    displaced = site.displaced()
    assert displaced.keys() == {lost_payout, change}
    assert newer_payout in displaced[lost_payout]
    shop.wait_for_event("withdrawal.accepted", withdrawal_id="w-2")
    assert sql(system, "SELECT state FROM forgotten") == [("open",)]
    assert site.paid() == [90_000]


@pytest.mark.release
@pytest.mark.timeout(900)
def test_disputes_and_refunds_overtaking_a_lost_payout_end_with_correct_balances(system, postgres):
    """Each seller was paid 100.00, and then a buyer disputes the order or gets 30.00 back."""
    site = Site(system, postgres, "--refund-days", "90")
    shop = site.shop
    sellers = ("disputed", "refunded", "late")
    site.enrol(*sellers)
    postgres.back_up()
    orders = {"late": an_order(system, shop, {"late": 10_000})}
    orders |= {seller: a_held_order(shop, {seller: 10_000}) for seller in sellers[:2]}
    site.mark_restore_point()
    for seller in sellers[:2]:
        fund(system, shop, orders[seller])
        shop.wait_for_event("hold.released", seller_id=seller)
    for seller in sellers:
        site.withdraw(f"w-{seller}", seller, 10_000)
    settled(shop, *(f"w-{seller}" for seller in sellers))
    site.fail()

    dispute = dispute_of(orders["disputed"])
    shop.send_event("dispute.opened", dispute)
    for seller in sellers[1:]:
        refund = {"refund_id": f"r-{seller}", "refunds": [{"seller_id": seller, "amount": 3_000}]}
        shop.send_event("refund.requested", refund | {"order_id": orders[seller]["order_id"]})
    site.restore(without=["relay"])
    shop.wait_for_event("dispute.accepted")
    shop.wait_for_event("refund.accepted", refund_id="r-refunded")
    system.processes["relay"].start()
    site.await_replay()
    payout = system.processes["payout"]
    eventually(lambda: "payouts_wait_for_decisions" in payout.log, "payouts stay stopped", timeout_s=300)
    is_ok, decisions = report(system)
    assert is_ok is False
    assert sum(map(len, decisions.values())) == 3
    assert decisions.keys() <= {"transfer_unknown_to_us", "transfer_paid_though_refused"}
    assert site.paid() == [10_000] * 3

    shop.send_event("dispute.resolved", {"dispute_id": dispute["dispute_id"], "refunds": []})
    for seller in sellers[:2]:
        shop.wait_for_event("hold.released", seller_id=seller)
    # If the refund came between the replay's look at the balance and the decision, the withdrawal waits.
    undecided = "SELECT 1 FROM withdrawals WHERE state = 'checking'"
    eventually(lambda: not sql(system, undecided), "no withdrawal waits for money", timeout_s=300)
    for seller in sellers:
        payment = ("--withdrawal", f"w-{seller}", "--seller", seller, "--destination", "d-1")
        site.run(("recover", "import", "payout", "--shop", shop.id, *payment, *BY_TWO))
    site.run(("recover", "resume", *WHY))
    for seller in sellers[1:]:
        shop.wait_for_event("refund.settled", refund_id=f"r-{seller}")
    settled(shop, *(f"w-{seller}" for seller in sellers))
    assert site.paid() == [10_000] * 3 + [3_000] * 2
    assert site.money(*sellers) == [0, -3_000, -3_000]
    assert report(system) == (True, {})
    assert system.broken_promises() == []
