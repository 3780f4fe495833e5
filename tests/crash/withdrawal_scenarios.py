"""Crash scenarios for withdrawals: payout, scheduled payout, cooling-off and returned payout."""

from tests.crash.crash_sites import FUNDED_NET, Begin, Site
from tests.crash.outcomes import assert_paid_once, received_events
from tests.workflow_support.child_processes import wait_until
from tests.workflow_support.outsider import fresh, now
from tests.workflow_support.passkeys import Device
from tests.workflow_support.schedules import a_run, set_schedule


def a_seller_withdraws(site: Site, begin: Begin) -> None:
    """A seller enrols, mistypes the password once, and is paid exactly once by a bank that settles late."""
    begin()
    shop = site.shop
    seller = site.a_funded_seller()
    destination = fresh("d")
    site.bank.behaves("late", destination)
    enrolled = shop.enrols(seller, destination_id=destination)
    shop.wait_for_event("seller.accepted", event_id=enrolled)
    wrong = shop.withdraws(seller, 4_000, password="incorrect horse", destination_id=destination)
    shop.wait_for_event("withdrawal.rejected", withdrawal_id=wrong, reason="wrong_password")
    [failed] = site.rows(
        "SELECT failed_attempts FROM sellers WHERE (shop_id, seller_id) = (:shop, :seller)",
        shop=shop.id,
        seller=seller,
    )
    assert failed.failed_attempts == 1, "a guess is counted, and counted once"
    right = shop.withdraws(seller, 4_000, destination_id=destination)
    shop.wait_for_event("withdrawal.accepted", withdrawal_id=right)
    settled = shop.wait_for_event("payout.settled", withdrawal_id=right)
    site.wait_until_idle()
    assert site.balance(seller) == {"available": FUNDED_NET - 4_000}
    assert_paid_once(site, right, settled)


def a_passkey_is_replaced(site: Site, begin: Begin) -> None:
    """The request invalidates its own signature, so a second check must not reject it."""
    shop = site.shop
    seller = fresh("seller")
    old = Device()
    new = Device()
    site.start()
    site.run("shop", "update", shop.id, "--require-passkey")
    shop.wait_for_event("seller.accepted", event_id=shop.enrols(seller, registers=old))
    # Other scenarios use this shop too. The stored passkey stays in force.
    site.run("shop", "update", shop.id, "--no-require-passkey")
    site.wait_until_idle()
    site.kill()
    begin()
    expected = {shop.sets_passkey(seller, new, signed_by=old): "passkey_set"}
    assert shop.wait_for_outcomes(expected) == expected
    expected[shop.enrols(seller, destination_id="d-2", signed_by=old)] = "passkey_required"
    expected[shop.enrols(seller, destination_id="d-3", signed_by=new)] = "destination_added"
    assert shop.wait_for_outcomes(expected) == expected
    site.wait_until_idle()
    assert shop.count_distinct_received("seller.rejected", seller_id=seller) == 1


def a_schedule_runs(site: Site, begin: Begin) -> None:
    """Two schedulers send one run: it is paid once, without a password attempt."""
    shop = site.shop
    seller = site.a_funded_seller()
    destination = fresh("d")
    begin()
    shop.wait_for_event("seller.accepted", event_id=shop.enrols(seller, destination_id=destination))
    set_schedule(shop, seller, destination)
    run = a_run(shop.id, seller, 4_000, destination_id=destination).envelope
    for _ in range(2):
        shop.send_event(run.type, run.data)
    settled = shop.wait_for_event("payout.settled", withdrawal_id=run.data["withdrawal_id"])
    site.wait_until_idle()
    assert site.balance(seller) == {"available": FUNDED_NET - 4_000}
    assert_paid_once(site, run.data["withdrawal_id"], settled)


def a_seller_is_verified(site: Site, begin: Begin) -> None:
    """A verdict that is sent twice is recorded once, together with its name."""
    shop = site.shop
    seller = fresh("seller")
    begin()
    verdict = {"seller_id": seller, "status": "verified", "decided_at": now(), "reference": "case-1"}
    event_id, data = shop.seals(verdict, holder_name="Ada Seller")
    for _ in range(2):
        shop.send_event("seller.verification_changed", data, event_id=event_id)
    shop.wait_for_event("seller.accepted", event_id=event_id)
    site.wait_until_idle()
    for table in ("seller_verdicts", "verified_names"):
        assert len(site.rows(f"SELECT 1 FROM {table} WHERE seller_id = :seller", seller=seller)) == 1


def a_withdrawal_has_cooled_off(site: Site, begin: Begin) -> None:
    """A withdrawal to a new account waits with its money reserved, and is paid once after the cooling-off."""
    # The default is one of the site's days, which is over in a moment.
    site.start(cooling_off_seconds="86400")
    shop = site.shop
    seller = site.a_funded_seller()
    destination = fresh("d")
    for destination_id in (fresh("d"), destination):
        shop.wait_for_event("seller.accepted", event_id=shop.enrols(seller, destination_id=destination_id))
    site.bank.behaves("late", destination)
    withdrawal = shop.withdraws(seller, 4_000, destination_id=destination)
    shop.wait_for_event("withdrawal.pending", withdrawal_id=withdrawal, reason="cooling_off")
    assert site.balance(seller) == {"available": FUNDED_NET - 4_000, "in_payout": 4_000}
    site.wait_for_empty_outbox()
    site.kill()
    # Its timer would fire in 24 hours, so the overdue scan must find it.
    site.excused.add(f"withdrawal.pending of {shop.id}/{withdrawal}")
    site.change(
        "UPDATE withdrawals SET pending_until = clock_timestamp() WHERE withdrawal_id = :w", w=withdrawal
    )
    begin()
    shop.wait_for_event("withdrawal.accepted", withdrawal_id=withdrawal)
    settled = shop.wait_for_event("payout.settled", withdrawal_id=withdrawal)
    site.wait_until_idle()
    assert site.balance(seller) == {"available": FUNDED_NET - 4_000}
    assert_paid_once(site, withdrawal, settled)


def a_payout_is_returned(site: Site, begin: Begin) -> None:
    # Nobody asks for returns until the process that is going to die does.
    site.start(bank_poll_seconds="3600")
    shop = site.shop
    seller = site.a_funded_seller()
    destination = fresh("d")
    site.bank.behaves("return_after_settling", destination)
    shop.wait_for_event("seller.accepted", event_id=shop.enrols(seller, destination_id=destination))
    withdrawal = shop.withdraws(seller, 4_000, destination_id=destination)
    settled = shop.wait_for_event("payout.settled", withdrawal_id=withdrawal)
    site.wait_for_empty_outbox()
    site.kill()
    wait_until(lambda: site.bank.has_returned(settled.data["end_to_end_id"]), what="the money came back")
    begin()
    # The statement says that it left; nothing is booked twice for that.
    site.send_bank_events(
        "bank.debited",
        {"bank_reference": "", "amount": 4_000, "currency": settled.data["currency"]},
        reason="payout",
        kind="transfer",
        end_to_end_id=settled.data["end_to_end_id"],
    )
    returned = shop.wait_for_event("payout.returned", withdrawal_id=withdrawal)
    site.wait_until_idle()
    assert site.balance(seller) == {"available": FUNDED_NET}, "back in available, never in held"
    assert len(received_events(site, "payout.returned", withdrawal_id=withdrawal)) >= 1
    assert returned.data["amount"] == 4_000
    assert_paid_once(site, withdrawal, settled)
