"""Final-state checks that must hold wherever the process crashed."""

from typing import Any

from tests.crash.crash_sites import Site
from tests.workflow_support.outsider import Received


def assert_paid_once(site: Site, withdrawal: str, settled: Received) -> None:
    """Assert that the withdrawal has one transfer, which the bank has made once."""
    transfers = site.rows(
        "SELECT t.end_to_end_id FROM transfers AS t JOIN withdrawals AS w USING (payout_id)"
        " WHERE w.withdrawal_id = :withdrawal",
        withdrawal=withdrawal,
    )
    assert [row.end_to_end_id for row in transfers] == [settled.data["end_to_end_id"]]
    assert site.bank.journal(settled.data["end_to_end_id"], "transfer_accepted") == 1


def received_events(site: Site, type_: str, **data: Any) -> list[Received]:
    site.shop.count_received(type_)
    return [
        event
        for event in site.shop.received
        if event.type == type_ and all(event.data.get(name) == value for name, value in data.items())
    ]
