"""The page's own SQL. It only reads, and each query is limited to one seller."""

from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from datetime import UTC, datetime
from enum import Enum, auto
from typing import Any, Final, NamedTuple

from sqlalchemy import (
    Connection,
    Engine,
    RowMapping,
    Select,
    and_,
    case,
    func,
    or_,
    select,
    text,
)

from holdfast.sellers.account_choice import PayoutOutcome
from infra.postgres.tables import (
    destinations,
    holds,
    password_attempts,
    sellers,
    shops,
    transfers,
    withdrawals,
)
from ledger.postings import RELEASES
from ledger.states import HoldState, Purpose, TransferState, WithdrawalState
from schemas.reasons import Reason
from workers.payout.identity.links.store import LiveLink
from workers.query.listing.paging import Page, plan_for_pages, read_page
from workers.query.sellers.held_sales import HELD_SALE_COLUMNS
from workers.query.sellers.unpaid_holds import IS_UNPAID, is_open_hold_of, of_order

_PAGE_SIZE: Final = 20
# Notices and the choice of an account rest on this many of a seller's latest payouts.
_RECENT_PAYOUTS: Final = 100
_NAMED_FROZEN_ORDERS: Final = 10
# As text, so that the partial indexes apply.
_IS_FROZEN: Final = text(f"holds.state = '{HoldState.FROZEN}'")
_UNDONE: Final = (TransferState.FAILED.value, TransferState.RETURNED.value)


@contextmanager
def snapshot(engine: Engine) -> Iterator[Connection]:
    """Yield a connection whose queries all see the same moment."""
    with engine.connect().execution_options(isolation_level="REPEATABLE READ") as connection:
        plan_for_pages(connection)
        yield connection


def read_clock(connection: Connection) -> datetime:
    now: datetime = connection.execute(text("SELECT clock_timestamp()")).scalar_one()
    return now.astimezone(UTC)


def find_reach(connection: Connection) -> object:
    """Return which accounts the bank connector can pay, as it recorded that; None if it has not."""
    # The browser gets this, and `routing` names the paying accounts.
    return connection.execute(text("SELECT reach - 'routing' FROM bank_reach")).scalar_one_or_none()


class Enrolment(NamedTuple):
    enrolled_at: datetime
    password_changed_at: datetime
    password_reset_until: datetime | None
    money_waited: bool
    failed_attempts: int
    locked_until: datetime | None
    locked_by_failures: bool
    erased_at: datetime | None


def find_enrolment(connection: Connection, link: LiveLink) -> Enrolment | None:
    """Return the state of the seller's password; None if they have not enrolled."""
    query = select(*sellers.c[Enrolment._fields]).filter_by(shop_id=link.shop_id, seller_id=link.seller_id)
    row = connection.execute(query).one_or_none()
    return None if row is None else Enrolment(**row._asdict())


class PasskeyState(NamedTuple):
    """Whether the shop requires a passkey, and the seller's credential id, its host name and its date."""

    is_required: bool
    id: str | None
    host: str | None
    set_at: datetime | None


def read_passkey_state(connection: Connection, link: LiveLink) -> PasskeyState:
    s = sellers.c
    query = (
        select(shops.c.require_passkey, s.passkey_id, s.passkey_host, s.passkey_set_at)
        .outerjoin_from(shops, sellers, and_(s.shop_id == shops.c.shop_id, s.seller_id == link.seller_id))
        .where(shops.c.shop_id == link.shop_id)
    )
    row = connection.execute(query).one()
    return PasskeyState(
        is_required=row.require_passkey, id=row.passkey_id, host=row.passkey_host, set_at=row.passkey_set_at
    )


def has_waiting_change(connection: Connection, link: LiveLink) -> bool:
    """Return whether a request about the seller's password, passkey, accounts or schedules is undecided."""
    a = password_attempts.c
    waiting = select(a.attempt_id).where(
        a.shop_id == link.shop_id,
        a.seller_id == link.seller_id,
        # As text, so that the index of undecided attempts applies.
        text("state IN ('waiting', 'counted')"),
        a.purpose.not_in([Purpose.WITHDRAWAL.value, Purpose.REPEAT.value]),
    )
    return bool(connection.scalar(select(waiting.exists())))


class HoldList(Enum):
    """The lists of open holds. A frozen hold is also in one of the other two."""

    PAID = auto()
    UNPAID = auto()
    FROZEN = auto()


def find_holds(
    connection: Connection, link: LiveLink, currency: str, after: str | None, *, among: HoldList
) -> Page[RowMapping]:
    """Return a page of open holds, the earliest release first."""
    h = holds.c
    is_listed = _IS_FROZEN if among is HoldList.FROZEN else IS_UNPAID.is_(among is HoldList.UNPAID)
    query = select(
        h.release_at,
        h.hold_id,
        h.order_id,
        *HELD_SALE_COLUMNS,
        h.starts_at_funding,
        of_order("p.provider IS NOT NULL").label("is_card"),
    ).where(is_open_hold_of(link.shop_id, link.seller_id, currency), is_listed)
    return read_page(connection, query, ("release_at", "hold_id"), after, size=_PAGE_SIZE)


class FrozenOrders(NamedTuple):
    """The ids of the newest frozen orders, and how many older ones there are."""

    order_ids: list[str]
    more: int


def find_frozen_orders(connection: Connection, link: LiveLink) -> FrozenOrders:
    """Return the seller's frozen orders in all currencies, paid or not."""
    h = holds.c
    frozen = (
        select(h.order_id, h.held_at)
        .where(h.shop_id == link.shop_id, h.seller_id == link.seller_id, _IS_FROZEN)
        .cte()
        # Otherwise the order may come from the index of all the seller's holds.
        .prefix_with("MATERIALIZED")
    )
    query = select(frozen.c.order_id, func.count().over().label("total"))
    newest_first = query.order_by(frozen.c.held_at.desc(), frozen.c.order_id)
    rows = connection.execute(newest_first.limit(_NAMED_FROZEN_ORDERS)).all()
    total = rows[0].total if rows else 0
    return FrozenOrders([row.order_id for row in rows], more=total - len(rows))


def _select_withdrawals(link: LiveLink) -> Select[*tuple[Any, ...]]:
    """Select withdrawals; `missing_minor` is what a returned one lacks, and nobody has made good."""
    w = withdrawals.c
    d = destinations.c
    returned = transfers.alias("returned").c
    missing_minor = select(w.amount_minor - returned.returned_minor - returned.made_good_minor).where(
        returned.payout_id == w.payout_id
    )
    same_account = and_(
        d.shop_id == w.shop_id, d.seller_id == w.seller_id, d.destination_id == w.destination_id
    )
    return (
        select(
            w.reserved_at, w.payout_id, w.withdrawal_id, w.requested_at, w.currency, w.schedule_id, d.masked
        )
        .add_columns(func.coalesce(missing_minor.scalar_subquery(), 0).label("missing_minor"))
        .select_from(withdrawals.outerjoin(destinations, same_account))
        .where(w.shop_id == link.shop_id, w.seller_id == link.seller_id)
    )


def find_payouts(connection: Connection, link: LiveLink, after: str | None) -> Page[RowMapping]:
    """Return a page of the withdrawals for which money was reserved, the latest first."""
    query = _select_withdrawals(link).where(withdrawals.c.reserved_at.is_not(None))
    return read_page(connection, query, ("reserved_at", "payout_id"), after, descending=True, size=_PAGE_SIZE)


def find_withdrawal(connection: Connection, link: LiveLink, withdrawal_id: str) -> RowMapping | None:
    query = _select_withdrawals(link).where(withdrawals.c.withdrawal_id == withdrawal_id)
    return connection.execute(query).mappings().one_or_none()


def find_previous_payout(connection: Connection, link: LiveLink, payout: RowMapping) -> RowMapping | None:
    """Return the last payout before this one, in its currency, whose money did not come back."""
    w = withdrawals.c
    t = transfers.c
    came_back = select(t.payout_id).where(t.payout_id == w.payout_id, t.state.in_(_UNDONE)).exists()
    query = _select_withdrawals(link).where(
        w.currency == payout["currency"],
        w.reserved_at < payout["reserved_at"],
        w.state != WithdrawalState.REJECTED.value,
        ~came_back,
    )
    return connection.execute(query.order_by(w.reserved_at.desc()).limit(1)).mappings().one_or_none()


def find_unpaid_payouts(connection: Connection, link: LiveLink) -> Sequence[RowMapping]:
    """
    Return the payouts that may be waiting, and those whose money came back, the latest first.

    One that came back, at `undone_at`, is left out once the seller has withdrawn that currency again.
    """
    w = withdrawals.c
    t = transfers.c
    undone_at = case(
        (w.state == WithdrawalState.REJECTED.value, w.decided_at), (t.state.in_(_UNDONE), t.ended_at)
    )
    recent = (
        _select_withdrawals(link)
        .outerjoin(transfers, t.payout_id == w.payout_id)
        .add_columns(w.state, undone_at.label("undone_at"))
        .where(w.reserved_at.is_not(None))
        .order_by(w.reserved_at.desc())
        .limit(_RECENT_PAYOUTS)
        .subquery()
    )
    last_at = func.max(recent.c.reserved_at).over(partition_by=recent.c.currency)
    last = select(recent, last_at.label("last_at")).subquery()
    unpaid = or_(last.c.state == WithdrawalState.PENDING.value, last.c.undone_at >= last.c.last_at)
    query = select(last).where(unpaid).order_by(last.c.reserved_at.desc(), last.c.payout_id)
    return connection.execute(query).mappings().all()


def find_payout_outcomes(connection: Connection, link: LiveLink) -> list[PayoutOutcome]:
    """Return how the recent payouts ended. One that failed for a debt says nothing about its account."""
    w = withdrawals.c
    t = transfers.c
    query = (
        select(
            w.destination_id,
            w.currency,
            (t.state == TransferState.SETTLED.value).label("has_arrived"),
            func.coalesce(t.ended_at, w.reserved_at).label("known_at"),
        )
        .join(transfers, t.payout_id == w.payout_id)
        .where(w.shop_id == link.shop_id, w.seller_id == link.seller_id, w.reserved_at.is_not(None))
        .where(t.state.in_((TransferState.SETTLED.value, *_UNDONE)))
        .where(t.reason.is_distinct_from(Reason.INSUFFICIENT_FUNDS.value))
        .order_by(w.reserved_at.desc())
        .limit(_RECENT_PAYOUTS)
    )
    return [PayoutOutcome(**row._asdict()) for row in connection.execute(query)]


class Stops(NamedTuple):
    is_paused: bool
    is_frozen: bool


def find_announced_stops(connection: Connection, link: LiveLink) -> Stops:
    """Return `is_paused`, and `is_frozen` unless the freeze is silent."""
    row = connection.execute(
        text("""
            SELECT EXISTS (SELECT FROM stopped_payouts WHERE shop_id IN ('*', :shop)) AS is_paused,
                   EXISTS (SELECT FROM seller_freezes WHERE (shop_id, seller_id) = (:shop, :seller)
                           AND ended_at IS NULL AND NOT is_silent) AS is_frozen
        """),
        {"shop": link.shop_id, "seller": link.seller_id},
    ).one()
    return Stops(**row._asdict())


def find_share_ends(
    connection: Connection, link: LiveLink, currency: str, *, days: int, now: datetime
) -> tuple[datetime | None, datetime | None]:
    """Return when the first and the last of the recent releases stop counting towards the holdback."""
    first, last = connection.execute(
        text("""
            SELECT min(booked_at + period) AS first, max(booked_at + period) AS last
            FROM make_interval(
                secs => :days * coalesce((SELECT protection_day_seconds FROM deployment), 86400)
            ) AS period, postings
            WHERE (shop_id, seller_id, currency) = (:shop, :seller, :currency) AND credit = 'available'
              AND kind = ANY(CAST(:kinds AS text[])) AND booked_at > CAST(:now AS timestamptz) - period
        """),
        {
            "shop": link.shop_id,
            "seller": link.seller_id,
            "currency": currency,
            "kinds": [kind.value for kind in RELEASES],
            "days": days,
            "now": now,
        },
    ).one()
    return first, last
