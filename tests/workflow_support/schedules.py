"""Builders for payout schedules and their runs."""

from datetime import UTC, datetime

from msgspec import structs

from tests.workflow_support.events import PASSWORD, an_event
from tests.workflow_support.links import enable_page
from workers.payout.schedules.decisions import ScheduleKey, run_id


def allow_schedules(harness, shop):
    harness.execute("UPDATE shops SET scheduled_payouts = true WHERE shop_id = :shop", shop=shop)
    enable_page(harness, shop)


def a_run(shop, seller, amount, *, schedule_id="sch-1", due=None, event_id=None, **changes):
    """Return the event that a scheduler sends; by default, for today."""
    withdrawal_id = run_id(ScheduleKey(shop, seller, schedule_id), due or datetime.now(UTC).date())
    data = {"withdrawal_id": withdrawal_id, "seller_id": seller, "amount": amount, "currency": "CNY"}
    data |= {"destination_id": "d-1", "schedule_id": schedule_id}
    return an_event(f"/shops/{shop}", "withdrawal.requested", data | changes, event_id=event_id)


def set_schedule(shop, seller, destination_id="d-1"):
    """Set a daily schedule as the external client of a running system."""
    terms = {"schedule_id": "sch-1", "seller_id": seller, "destination_id": destination_id}
    event_id, data = shop.seals(terms | {"currency": "CNY", "interval": "daily"}, password=PASSWORD)
    shop.send_event("seller.schedule_set", data, event_id=event_id)
    shop.wait_for_event("seller.accepted", event_id=event_id)


def signed_at(event, moment):
    """Change the time of an event's signature, for a test whose database has another clock."""
    return structs.replace(event, message=structs.replace(event.message, timestamp=int(moment.timestamp())))
