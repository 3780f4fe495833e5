"""The page's own SQL. It only reads, and each query is limited to one seller."""

from collections.abc import Iterator
from contextlib import contextmanager
from datetime import UTC, datetime
from typing import Any, Final

from sqlalchemy import Connection, Engine, Row, RowMapping, Select, and_, select, text

from infra.postgres.tables import destinations, holds, sellers, transfers, withdrawals
from ledger.states import TransferState, WithdrawalState
from workers.payout.links.store import LiveLink
from workers.query.paging import Page, plan_for_pages, read_page

_PAGE_SIZE: Final = 20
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
    return connection.execute(text("SELECT reach FROM bank_reach")).scalar_one_or_none()


def find_enrolment(connection: Connection, link: LiveLink) -> Row[Any] | None:
    """Return the state of the seller's password; None if they have not enrolled."""
    s = sellers.c
    query: Select[Any] = select(
        *(s.enrolled_at, s.password_changed_at, s.password_reset_until, s.money_waited),
        *(s.failed_attempts, s.locked_until, s.locked_by_failures, s.erased_at),
    )
    return connection.execute(query.filter_by(shop_id=link.shop_id, seller_id=link.seller_id)).one_or_none()


def find_holds(connection: Connection, link: LiveLink, currency: str, after: str | None) -> Page[RowMapping]:
    """Return a page of the open holds, the earliest release first."""
    h = holds.c
    query = select(
        *(
            h.release_at,
            h.hold_id,
            h.order_id,
            h.amount_minor,
            h.refunded_minor,
            h.fee_bps,
            h.split_fee_minor,
        ),
        and_(h.delivery_days.is_not(None), h.delivered_at.is_(None)).label("awaits_delivery"),
        h.starts_at_funding,
    ).where(
        *(h.shop_id == link.shop_id, h.seller_id == link.seller_id, h.currency == currency),
        # The predicate of `holds_of_seller_idx`.
        text("state IN ('held', 'frozen')"),
    )
    return read_page(connection, query, ("release_at", "hold_id"), after, size=_PAGE_SIZE)


def _select_withdrawals(link: LiveLink) -> Select[Any]:
    w, d = withdrawals.c, destinations.c
    same_account = and_(
        d.shop_id == w.shop_id, d.seller_id == w.seller_id, d.destination_id == w.destination_id
    )
    return (
        select(
            w.reserved_at, w.payout_id, w.withdrawal_id, w.requested_at, w.currency, w.schedule_id, d.masked
        )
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
    w, t = withdrawals.c, transfers.c
    came_back = select(t.payout_id).where(t.payout_id == w.payout_id, t.state.in_(_UNDONE)).exists()
    query = _select_withdrawals(link).where(
        w.currency == payout["currency"],
        w.reserved_at < payout["reserved_at"],
        w.state != WithdrawalState.REJECTED.value,
        ~came_back,
    )
    return connection.execute(query.order_by(w.reserved_at.desc()).limit(1)).mappings().one_or_none()
