"""
Payout pauses and seller freezes, which block submissions to the bank.

A pause is a row that workers read when they mark a transfer as being sent. Stopping workers instead would
also stop status checks, and a setting would need restarts and leave no record.

A frozen seller's withdrawals wait here too. Rejecting them would be final and would reveal a silent freeze,
and freezing holds would block buyers' refunds. One operator can freeze, since that only stops money.
"""

from collections.abc import Iterable
from dataclasses import dataclass
from datetime import datetime
from typing import Final

from sqlalchemy import Connection, delete, text
from sqlalchemy.dialects.postgresql import insert

from accounting.actions.result import command_line
from accounting.actions.stop_store import PauseKind, with_later_causes_sql
from accounting.actions.store import call
from infra.postgres.advisory_locks import AdvisoryLock, lock_key
from infra.postgres.deployment import Gate
from infra.postgres.tables import payout_pauses, shortfall_pauses
from ledger.ids import ALL_SHOPS, ShopId
from ledger.states import Freeze
from workers.business_keys import SellerKey
from workers.payout.pauses.decisions import DataLossStop

_WORKER: Final = "holdfast"


def may_have_lost_data(connection: Connection) -> bool:
    """Return whether payouts are stopped by a known or possible data loss, as opposed to a pause."""
    return bool(connection.scalar(text("SELECT EXISTS (SELECT FROM open_data_losses)")))


def find_frozen(connection: Connection, sellers: Iterable[SellerKey]) -> dict[SellerKey, Freeze]:
    """
    Return the frozen sellers among these (shop, seller) keys.

    A shared lock blocks freezing and unfreezing until the transaction ends, so an unfreeze sees everything
    that is waiting for it.
    """
    keys = set(sellers)
    if not keys:
        return {}
    share_pauses(connection)
    return {
        (row.shop_id, row.seller_id): Freeze.SILENT if row.is_silent else Freeze.TOLD
        for row in connection.execute(
            text("""
                SELECT shop_id, seller_id, is_silent FROM seller_freezes
                WHERE ended_at IS NULL AND (shop_id, seller_id) IN (
                    SELECT * FROM unnest(CAST(:shops AS text[]), CAST(:sellers AS text[]))
                )
            """),
            {"shops": [shop for shop, _ in keys], "sellers": [seller for _, seller in keys]},
        )
    }


def share_pauses(connection: Connection) -> None:
    """Block pauses, freezes and verification verdicts until the transaction ends."""
    connection.execute(
        text("SELECT pg_advisory_xact_lock_shared(:key)"),
        {"key": lock_key(connection, AdvisoryLock.PAYOUT_PAUSES)},
    )


def lock_pauses(connection: Connection) -> None:
    """
    Take the pause lock exclusively, waiting for submissions and uploads that are passing the gate.

    The holder must not lock any row that workers lock: workers wait for this lock while holding row locks.
    """
    connection.execute(
        text("SELECT pg_advisory_xact_lock(:key)"), {"key": lock_key(connection, AdvisoryLock.PAYOUT_PAUSES)}
    )


def pause_all(connection: Connection, *, why: str, is_shortfall: bool = False) -> None:
    """Pause all payouts on a worker's initiative; after the commit, no worker starts a new submission."""
    lock_pauses(connection)
    # Workers of the previous release would take a shortfall's own pause for a data loss.
    has_own_pause = is_shortfall and Gate.RELEASE_0_14.is_open(connection)
    connection.execute(
        insert(shortfall_pauses if has_own_pause else payout_pauses)
        .values(shop_id=ALL_SHOPS, paused_by=_WORKER, reason=why)
        .on_conflict_do_nothing(index_elements=["shop_id"])
    )


@dataclass(frozen=True, slots=True)
class PayoutPause:
    """A pause of payouts; `shop` is None for a pause of all shops."""

    shop: ShopId | None
    paused_at: datetime
    paused_by: str
    reason: str
    is_shortfall: bool = False

    @property
    def resume_command(self) -> str:
        """The command that ends it, without its `--why`."""
        if self.is_shortfall:
            return "holdfast payouts resume --shortfall"
        return command_line("payouts resume", **({"shop": self.shop} if self.shop else {}))


def find_pauses(connection: Connection) -> list[PayoutPause]:
    """Return the payout pauses: a shortfall's first, then ordered by shop."""
    query = text(f"""
        SELECT nullif(shop_id, '{ALL_SHOPS}') AS shop, paused_at, paused_by, reason, is_shortfall FROM (
            SELECT shop_id, paused_at, paused_by, {with_later_causes_sql(PauseKind.PAYOUTS, "p")} AS reason,
                   false AS is_shortfall
            FROM payout_pauses AS p
            UNION ALL
            SELECT shop_id, paused_at, paused_by, {with_later_causes_sql(PauseKind.SHORTFALL, "p")}, true
            FROM shortfall_pauses AS p
        ) AS pauses ORDER BY is_shortfall DESC, shop_id
    """)
    return [PayoutPause(**row._asdict()) for row in connection.execute(query)]


def find_data_loss_stops(connection: Connection) -> list[DataLossStop]:
    """Return what holds all payouts besides a pause: a data loss, or a check for one that is still due."""
    rows = connection.execute(
        text("""
            SELECT state = 'unresolved' AS is_detected, CASE state
                WHEN 'unresolved' THEN (SELECT min(found_at) FROM forgotten WHERE forgotten.state <> 'ended')
                ELSE pg_postmaster_start_time() END AS since
            FROM open_data_losses ORDER BY since
        """)
    )
    return [DataLossStop(**row._asdict()) for row in rows]


def has_payment_to_another_account(connection: Connection) -> bool:
    """Return whether operators have yet to resolve a transfer that took the id of a lost payment."""
    query = text("SELECT EXISTS (SELECT FROM unverified_payees WHERE payee_check = 'differs' AND is_open)")
    return bool(connection.scalar(query))


def delete_pause(connection: Connection, shop_id: ShopId | None, *, is_shortfall: bool) -> bool:
    """Lift a pause; False if there was none."""
    pauses = shortfall_pauses if is_shortfall else payout_pauses
    return connection.execute(delete(pauses).filter_by(shop_id=shop_id or ALL_SHOPS)).rowcount == 1


def may_be_paid_sql(shop: str) -> str:
    """SQL for whether `shop` is the parameter `:shop` (NULL for any) and its payouts are not stopped."""
    return f"""
        (CAST(:shop AS text) IS NULL OR {shop} = :shop)
        AND NOT EXISTS (SELECT FROM stopped_payouts AS stopped WHERE stopped.shop_id IN ('*', {shop}))
    """


def pause_payouts(connection: Connection, shop_id: ShopId | None, *, by: str, why: str) -> bool:
    """Pause a shop's payouts, or everybody's, with an operator's login; False if already paused."""
    values = {"shop": shop_id, "by": by, "why": why}
    return bool(call(connection, text("SELECT pause_payouts(:shop, :by, :why)"), values))
