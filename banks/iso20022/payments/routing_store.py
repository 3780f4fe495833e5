"""Stores the connector's `Routing` inside the journal's `reach`."""

from datetime import datetime

from pydantic import ValidationError
from sqlalchemy import Connection, text

from banks.iso20022.payments.reach import describe_reach
from banks.iso20022.payments.routing import Routing, renew_routing
from banks.iso20022.payments.store import write_reach
from banks.iso20022.profile import Profile


def record_reach(
    connection: Connection, profile: Profile, *, polled_at: datetime | None, now: datetime
) -> None:
    """Record which accounts the connector can pay, for the seller page and for enrolments."""
    reach = describe_reach(profile)
    routing = renew_routing(find_routing(connection), profile, polled_at=polled_at, now=now)
    if reach and routing:
        reach["routing"] = routing.model_dump(mode="json", exclude_defaults=True)
    write_reach(connection, reach)


def find_routing(connection: Connection) -> Routing | None:
    """Return the record, however old; None if there is none, or it has another release's keys."""
    # Not from the view `bank_reach`: that lapses during a long outage, whose replay needs the record.
    recorded = connection.scalar(text("SELECT reach -> 'routing' FROM connector.journal"))
    try:
        return None if recorded is None else Routing.model_validate(recorded)
    except ValidationError:
        return None
