"""Checks an account before it is stored, whether a seller enrols it or operators add it."""

from datetime import datetime

from sqlalchemy import Connection

from banks.iso20022.payments.routing_store import find_routing
from schemas.seller_enrolled import BankAccountDestination, IbanDestination
from workers.payout.identity.destinations import store
from workers.payout.identity.destinations.decisions import find_destination_problem


def check_new_destination(
    connection: Connection,
    key: store.DestinationKey,
    destination: IbanDestination | BankAccountDestination,
    *,
    requested_at: datetime,
) -> str | None:
    """
    Return `FIELD: problem` if a destination is invalid, or the bank connector could not pay it.

    One that is stored already passes: repeating an earlier request must keep working.
    """
    problem = find_destination_problem(destination)
    if problem is None and (routing := find_routing(connection)):
        problem = routing.find_problem(destination, requested_at)
    return None if problem is None or store.find_destinations(connection, [key]) else problem
