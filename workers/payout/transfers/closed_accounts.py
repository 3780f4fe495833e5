"""Stop paying to sellers' accounts that the bank reports closed."""

from collections.abc import Iterable

from accounting.journal.unit_of_work import UnitOfWork
from ledger.states import ScheduleEnd
from workers.payout.identity.destinations import store
from workers.payout.identity.destinations.decisions import is_closed_account
from workers.payout.identity.destinations.store import DestinationKey
from workers.payout.schedules.ending import end_schedules


def close_accounts(work: UnitOfWork, came_back: Iterable[tuple[DestinationKey, str | None]]) -> None:
    """Take the bank's reasons for payouts that came back; mark each closed account and end its schedules."""
    for key in sorted({key for key, reason in came_back if is_closed_account(reason)}):
        store.mark_closed(work.connection, key, now=work.now)
        shop_id, seller_id, destination_id = key
        end_schedules(
            work, (shop_id, seller_id), ScheduleEnd.DESTINATION_CLOSED, destination_id=destination_id
        )
