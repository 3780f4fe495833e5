"""Choose the runs that are due and fix their amounts. It only reads; the payout worker decides each run."""

from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass
from datetime import UTC, date, datetime, time, timedelta
from typing import Final

from sqlalchemy import Connection

from accounting.journal.postings import SellerCurrency
from schemas.withdrawal_requested import WithdrawalRequested
from workers.ordering.replay_store import is_replay_open
from workers.payout.identity.destinations.store import find_active_shops
from workers.payout.pauses.store import may_have_lost_data
from workers.payout.schedules import store
from workers.payout.schedules.decisions import run_id, utc_date
from workers.payout.withdrawals.limit_store import plan_withdrawals
from workers.payout.withdrawals.terms_store import find_conditions

# A run that the broker confirmed is normally booked within seconds; this is for one that was quarantined.
RESEND_AFTER: Final = timedelta(minutes=10)


@dataclass(frozen=True, slots=True)
class Run:
    """A scheduled payout, ready to be signed and sent."""

    shop_id: str
    request: WithdrawalRequested


@dataclass(frozen=True, slots=True)
class _Due:
    candidate: store.Candidate
    on: date

    @property
    def balance(self) -> SellerCurrency:
        schedule = self.candidate.schedule
        return SellerCurrency(schedule.shop_id, schedule.seller_id, schedule.currency)

    @property
    def day_ended_at(self) -> datetime:
        return datetime.combine(self.on + timedelta(days=1), time(), UTC)

    def as_run(self, withdrawal_id: str, amount_minor: int) -> Run:
        schedule = self.candidate.schedule
        request = WithdrawalRequested(
            withdrawal_id=withdrawal_id,
            seller_id=schedule.seller_id,
            amount=amount_minor,
            currency=schedule.currency,
            destination_id=schedule.destination_id,
            schedule_id=schedule.schedule_id,
        )
        return Run(schedule.shop_id, request)


class Planner:
    """
    Plans one scheduler's runs. Several may work at once, because a run's id depends only on its due date.

    What it remembers, by withdrawal id, saves work and repeats. Losing that pays nobody twice.
    """

    def __init__(self) -> None:
        self._unbooked: dict[str, Run] = {}
        self._confirmed_at: dict[str, datetime] = {}
        self._skipped: set[str] = set()

    def plan(self, connection: Connection, shop_ids: Collection[str], *, now: datetime) -> list[Run]:
        """Return the runs to send for these shops; the connection should read from one snapshot."""
        shops = store.find_scheduling_shops(connection, shop_ids) if shop_ids else set()
        # After a restore, a run can look unpaid although the bank has it.
        if not shops or may_have_lost_data(connection) or is_replay_open(connection):
            return []
        due = _find_due(connection, find_active_shops(connection, shops), utc_date(now))
        self._unbooked = {id_: run for id_, run in self._unbooked.items() if id_ in due}
        self._confirmed_at = {id_: at for id_, at in self._confirmed_at.items() if id_ in due}
        self._skipped &= due.keys()
        new = {id_: run for id_, run in due.items() if id_ not in self._unbooked and id_ not in self._skipped}
        self._skipped |= _find_skipped(connection, new, now)
        ready = {id_: run for id_, run in new.items() if id_ not in self._skipped and run.candidate.may_run}
        if ready:
            # Runs under way come first, because they will use part of their shops' limits.
            under_way = [
                *store.find_undecided_balances(connection),
                *(due[id_].balance for id_ in self._unbooked),
            ]
            amounts = plan_withdrawals(
                connection, [*under_way, *(run.balance for run in ready.values())], now=now
            )
            for id_, run in ready.items():
                if run.balance in amounts:
                    self._unbooked[id_] = run.as_run(id_, amounts[run.balance])
        # A run is sent again with its first amount, so that a replay cannot pick another.
        return [
            run
            for id_, run in self._unbooked.items()
            if id_ not in self._confirmed_at or now - self._confirmed_at[id_] >= RESEND_AFTER
        ]

    def confirm(self, runs: Iterable[Run], *, now: datetime) -> None:
        """Note that the broker has these runs."""
        self._confirmed_at.update((run.request.withdrawal_id, now) for run in runs)


def _find_due(connection: Connection, shop_ids: Collection[str], today: date) -> dict[str, _Due]:
    due: dict[str, _Due] = {}
    for candidate in store.find_candidates(connection, shop_ids, today=today):
        due_date = candidate.schedule.open_due_date(today)
        if due_date is not None:
            due[run_id(candidate.schedule.key, due_date)] = _Due(candidate, due_date)
    return due


def is_late(connection: Connection, candidate: store.Candidate, *, now: datetime) -> bool:
    """Return whether a schedule missed its run on an earlier day, and will still make it."""
    due_date = candidate.schedule.open_due_date(utc_date(now))
    if due_date is None or due_date == utc_date(now):
        return False
    return not _find_skipped(
        connection, {run_id(candidate.schedule.key, due_date): _Due(candidate, due_date)}, now
    )


def _find_skipped(connection: Connection, due: Mapping[str, _Due], now: datetime) -> set[str]:
    """
    Return the runs whose day is over, and which could not have been made on that day.

    The others were missed, by an outage or for a limit, and are made late. Without this distinction, a seller
    who had nothing on Monday would get the weekly payout as soon as money is released on Wednesday.

    Only today's minimum, holdback and verification are known. A scheduler that has just started may therefore
    make a run late that was skipped on its day.
    """
    late = {id_: run for id_, run in due.items() if run.day_ended_at <= now}
    if not late:
        return set()
    available_at_day_end = store.find_available_without_credits(
        connection, {run.balance: run.day_ended_at for run in late.values()}
    )
    conditions = find_conditions(connection, (run.balance for run in late.values()), now=now)

    def was_possible(run: _Due) -> bool:
        applying = conditions[run.balance]
        decided_at = run.candidate.previous_decided_at
        return (
            run.candidate.may_run
            and (decided_at is None or decided_at < run.day_ended_at)
            and applying.withdrawable(available_at_day_end.get(run.balance, 0))
            >= max(applying.minimum_minor, 1)
        )

    return {id_ for id_, run in late.items() if not was_possible(run)}
