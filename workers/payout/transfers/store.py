"""SQL for transfers, the one bank instruction of each payout, and for platform balance payouts."""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import asdict, dataclass
from datetime import datetime
from typing import Final
from uuid import UUID

from sqlalchemy import Connection, insert, select, text, update

from accounting.actions.store import is_agreed_sql
from accounting.journal.postings import SellerCurrency
from infra.postgres.bulk import insert_rows
from infra.postgres.tables import receivables, shop_payouts, transfers
from ledger.accounts import NO_SELLER
from ledger.ids import SellerId, ShopId, key_id
from ledger.states import ShopPayoutState, TransferState
from workers.payout.gate.decisions import GateReason
from workers.payout.identity.destinations.store import DestinationKey
from workers.payout.pauses.store import may_be_paid_sql
from workers.payout.transfers.decisions import TransferSource
from workers.payout.transfers.instruction_store import BankInstruction, InstructionTable

TRANSFERS: Final = InstructionTable(
    "transfers",
    "payout_id",
    """
    state = given.state, cash_account = coalesce(transfers.cash_account, given.cash_account),
    returned_minor = coalesce(given.returned_minor, transfers.returned_minor),
    submitted_at = CASE WHEN given.state IN ('submitted', 'settled', 'returned')
                        THEN coalesce(submitted_at, :now) ELSE submitted_at END,
    settled_at = CASE WHEN given.state IN ('settled', 'returned')
                      THEN coalesce(settled_at, :now) ELSE settled_at END
    """,
)


@dataclass(frozen=True, slots=True)
class Transfer(BankInstruction):
    """A transfer joined with its withdrawal or platform balance payout."""

    payout_id: UUID
    source: TransferSource
    reference: str
    destination_id: str
    details_encrypted: bytes
    is_destination_removed: bool

    @property
    def key(self) -> UUID:
        return self.payout_id

    @property
    def destination_key(self) -> DestinationKey:
        return self.shop_id, self.seller_id, self.destination_id

    @property
    def balance_key(self) -> SellerCurrency:
        return SellerCurrency(self.shop_id, self.seller_id, self.currency)


def insert_transfers(
    connection: Connection,
    rows: Sequence[tuple[UUID, str]],
    *,
    now: datetime,
    state: TransferState = TransferState.READY,
) -> None:
    """Write the one bank instruction of each payout: (payout id, end-to-end id); a ready one is unsent."""
    insert_rows(
        connection,
        transfers,
        [
            {
                "payout_id": payout_id,
                "end_to_end_id": end_to_end_id,
                "state": state.value,
                "created_at": now,
                "sent_at": None if state is TransferState.READY else now,
                "touched_at": now,
            }
            for payout_id, end_to_end_id in rows
        ],
    )


_TRANSFERS_BY_ID: Final = """
    SELECT t.payout_id, t.end_to_end_id, t.state, p.source, p.shop_id, p.reference, p.seller_id,
           p.amount_minor, p.currency, p.destination_id, d.details_encrypted, t.reason, t.refused_at,
           t.never_seen_at, t.doubted_at IS NOT NULL AS is_doubted,
           coalesce(t.doubted_at, t.sent_at, t.created_at) AS waiting_since, e.verdict,
           leaving.bank_id || '/' || leaving.account_key AS cash_account, leaving.account AS from_account,
           d.removed_at IS NOT NULL AS is_destination_removed
    FROM transfers AS t
    JOIN payouts AS p ON p.payout_id = t.payout_id
    -- Until submission, the default payout account for its currency.
    LEFT JOIN bank_accounts AS leaving
        ON CASE WHEN t.cash_account IS NOT NULL
           THEN leaving.bank_id || '/' || leaving.account_key = t.cash_account
           ELSE t.state = 'ready' AND leaving.pays_out AND leaving.currency = p.currency END
    JOIN destinations AS d ON (d.shop_id, d.seller_id, d.destination_id)
                            = (p.shop_id, p.seller_id, p.destination_id)
    LEFT JOIN ended_instructions AS e ON e.end_to_end_id = t.end_to_end_id
    WHERE t.payout_id = ANY(CAST(:ids AS uuid[])) ORDER BY t.payout_id
"""


def lock_transfers(connection: Connection, payout_ids: Iterable[UUID]) -> list[Transfer]:
    """Lock transfers in id order until the transaction ends."""
    ids = list(payout_ids)
    TRANSFERS.lock(connection, ids)
    return [
        Transfer.from_row(
            row,
            source=TransferSource(row.source),
            details_encrypted=bytes(row.details_encrypted),
            # The funds are reserved, so nothing else can spend them.
            may_be_sent=True,
            # Funds that the seller has withdrawn since become the seller's debt.
            funds_reused=False,
        )
        for row in connection.execute(text(_TRANSFERS_BY_ID), {"ids": ids})
    ]


def mark_cancelled(connection: Connection, payout_ids: Sequence[UUID], reason: GateReason) -> None:
    """Make the gate cancel these locked transfers."""
    connection.execute(
        update(transfers).where(transfers.c.payout_id.in_(payout_ids)).values(cancel_reason=reason.value)
    )


def add_return_reasons(
    connection: Connection, reasons: Mapping[str, str]
) -> list[tuple[DestinationKey, str]]:
    """
    Give locked, returned transfers that have no reason the one listed for their end-to-end id.

    Return the (shop, seller, destination) and the reason of those that are withdrawals.
    """
    rows = connection.execute(
        text("""
            WITH explained AS (
                UPDATE transfers AS t SET reason = given.reason
                FROM unnest(CAST(:ids AS text[]), CAST(:reasons AS text[])) AS given(end_to_end_id, reason)
                WHERE t.end_to_end_id = given.end_to_end_id AND t.state = 'returned' AND t.reason IS NULL
                RETURNING t.payout_id, t.reason
            )
            SELECT w.shop_id, w.seller_id, w.destination_id, explained.reason
            FROM explained JOIN withdrawals AS w USING (payout_id)
        """),
        {"ids": list(reasons), "reasons": list(reasons.values())},
    )
    return [((row.shop_id, row.seller_id, row.destination_id), row.reason) for row in rows]


def is_cancelled(connection: Connection, payout_id: UUID) -> bool:
    return connection.scalar(select(transfers.c.cancel_reason).filter_by(payout_id=payout_id)) is not None


def mark_losses_checked(connection: Connection, payout_id: UUID, losses: int) -> None:
    connection.execute(update(transfers).filter_by(payout_id=payout_id).values(losses_checked=losses))


def find_awaiting_balance_check(connection: Connection) -> dict[UUID, ShopId]:
    """Return the shop of each payout that the gate holds until its platform balance is checked again."""
    query = text(f"""
        SELECT key, shop_id FROM transfer_gate
        WHERE kind = 'shop_payout' AND is_open AND reason = '{GateReason.BALANCE_CHECK}'
    """)
    return {row.key: row.shop_id for row in connection.execute(query)}


def mark_names_compared(connection: Connection, payout_ids: Sequence[UUID], *, now: datetime) -> None:
    connection.execute(
        update(transfers).where(transfers.c.payout_id.in_(payout_ids)).values(names_compared_at=now)
    )


@dataclass(frozen=True, slots=True)
class ShopPayout:
    """A payout of a shop's platform balance; the amount is in minor units."""

    shop_id: ShopId
    reference: str
    source: TransferSource
    amount_minor: int
    currency: str
    destination_id: str

    @property
    def payout_id(self) -> UUID:
        """The payout's id; deterministic, so that the bank recognises a payout resent after a restore."""
        return key_id("shop_payout", self.shop_id, self.reference)


@dataclass(frozen=True, slots=True)
class StoredPayout:
    """A proposed payout and its current state."""

    payout: ShopPayout
    state: str
    proposed_by: str
    decided_by: str | None


def lock_shop_payout(connection: Connection, shop_id: ShopId, reference: str) -> StoredPayout | None:
    """Lock a payout until the transaction ends; None if there is none of that reference."""
    row = connection.execute(
        select(shop_payouts).filter_by(shop_id=shop_id, reference=reference).with_for_update()
    ).one_or_none()
    if row is None:
        return None
    payout = ShopPayout(
        shop_id=shop_id,
        reference=reference,
        source=TransferSource(row.source),
        amount_minor=row.amount_minor,
        currency=row.currency,
        destination_id=row.destination_id,
    )
    return StoredPayout(payout, state=row.state, proposed_by=row.proposed_by, decided_by=row.decided_by)


def insert_shop_payout(
    connection: Connection, payout: ShopPayout, *, by: str, why: str, now: datetime
) -> None:
    connection.execute(
        insert(shop_payouts).values(
            **asdict(payout),
            payout_id=payout.payout_id,
            state=ShopPayoutState.PROPOSED.value,
            proposed_by=by,
            proposed_why=why,
            proposed_at=now,
        )
    )


def renew_shop_payout(
    connection: Connection, payout: ShopPayout, *, by: str, why: str, now: datetime
) -> None:
    """Record who has proposed a locked payout again, after its first proposal lapsed."""
    connection.execute(
        update(shop_payouts)
        .filter_by(payout_id=payout.payout_id)
        .values(proposed_by=by, proposed_why=why, proposed_at=now)
    )


def decide_shop_payout(
    connection: Connection, payout: ShopPayout, state: ShopPayoutState, *, by: str, why: str, now: datetime
) -> None:
    connection.execute(
        update(shop_payouts)
        .filter_by(payout_id=payout.payout_id)
        .values(state=state.value, decided_by=by, decided_why=why, decided_at=now)
    )


def shop_payout_state_sql(alias: str) -> str:
    """SQL for a shop payout's state as operators see it: `lapsed` if its proposal is no longer open."""
    agreed = is_agreed_sql("'shop payout propose'", shop=f"{alias}.shop_id", reference=f"{alias}.reference")
    return f"CASE WHEN {alias}.state = 'proposed' AND NOT {agreed} THEN 'lapsed' ELSE {alias}.state END"


@dataclass(frozen=True, slots=True)
class ListedShopPayout:
    """A shop's payout in minor units, as `holdfast shop payout list --json` prints it."""

    reference: str
    source: str
    amount: int
    currency: str
    destination_id: str
    destination: str | None
    state: str
    proposed_by: str
    proposed_why: str
    proposed_at: datetime
    decided_by: str | None
    decided_why: str | None
    decided_at: datetime | None
    # The state of its transfer. This and the rest are None while it has none.
    transfer: str | None
    end_to_end_id: str | None
    reason: str | None
    settled_at: datetime | None


def find_shop_payouts(connection: Connection, shop_id: ShopId) -> list[ListedShopPayout]:
    """Return a shop's platform balance payouts with their transfer status, the latest first."""
    return [
        ListedShopPayout(**row._asdict())
        for row in connection.execute(
            text(f"""
                SELECT p.reference, p.source, p.amount_minor AS amount, p.currency, p.destination_id,
                       d.masked AS destination, {shop_payout_state_sql("p")} AS state,
                       p.proposed_by, p.proposed_why, p.proposed_at,
                       p.decided_by, p.decided_why, p.decided_at, t.state AS transfer, t.end_to_end_id,
                       t.reason, t.settled_at
                FROM shop_payouts AS p
                LEFT JOIN transfers AS t ON t.payout_id = p.payout_id
                LEFT JOIN destinations AS d ON (d.shop_id, d.seller_id, d.destination_id)
                                             = (p.shop_id, :nobody, p.destination_id)
                WHERE p.shop_id = :shop ORDER BY p.proposed_at DESC, p.reference
            """),
            {"shop": shop_id, "nobody": NO_SELLER},
        )
    ]


def find_platform_currencies(connection: Connection, shop_id: ShopId) -> list[str]:
    """Return the currencies in which a shop has ever had a platform balance."""
    return list(
        connection.execute(
            text("""
                SELECT DISTINCT currency FROM balance_lines
                WHERE shop_id = :shop AND account IN ('fees', 'recovered') ORDER BY currency
            """),
            {"shop": shop_id},
        ).scalars()
    )


def find_debts(connection: Connection, shop_id: ShopId, currency: str) -> dict[SellerId, int]:
    """Return the debts of a shop's sellers, in minor units, without a lock."""
    query = select(*receivables.c["seller_id", "owed_minor"]).where(receivables.c.owed_minor > 0)
    rows = connection.execute(query.filter_by(shop_id=shop_id, currency=currency))
    return {row.seller_id: int(row.owed_minor) for row in rows}


# Of a transfer `t` and its payout `p`.
_SHORTFALL_COLUMNS: Final = """
    t.payout_id, t.difference_borne_by, p.source, p.reference, p.shop_id, p.seller_id, p.currency, t.state,
    p.amount_minor - coalesce(t.returned_minor, p.amount_minor) - t.made_good_minor AS missing_minor
"""
_SHORTFALL_BY_LINE: Final = f"""
    SELECT c.credit_id, c.amount_minor AS credited_minor, c.booked_as, c.cash_account, {_SHORTFALL_COLUMNS}
    FROM bank_credits AS c
    JOIN transfers AS t ON t.end_to_end_id = c.end_to_end_id
    JOIN payouts AS p ON p.payout_id = t.payout_id
    WHERE (c.bank_id, c.statement_line) = (:bank, :line) AND c.kind = 'transfer_return'
      AND coalesce(c.booked_as, 'transfer_return') = 'transfer_return' AND c.currency = p.currency
    FOR UPDATE OF c, t
"""
_SHORTFALL_BY_ID: Final = f"""
    SELECT 'transfer_return' AS booked_as, {_SHORTFALL_COLUMNS}
    FROM transfers AS t JOIN payouts AS p ON p.payout_id = t.payout_id
    WHERE t.end_to_end_id = :line FOR UPDATE OF t
"""


@dataclass(frozen=True, slots=True)
class Shortfall:
    """What is missing from a returned payout, and the entry that reports it, if any; minor units."""

    payout_id: UUID
    difference_borne_by: str | None
    source: str
    reference: str
    shop_id: ShopId
    seller_id: SellerId
    currency: str
    state: str
    missing_minor: int
    # None while the entry is in suspense.
    booked_as: str | None
    credit_id: UUID | None = None
    credited_minor: int = 0
    cash_account: str | None = None


def lock_shortfall(connection: Connection, bank_id: str, statement_line: str) -> Shortfall | None:
    """Lock the payout whose return an entry reports, or else the one with that id at the bank."""
    for statement in (_SHORTFALL_BY_LINE, _SHORTFALL_BY_ID):
        row = connection.execute(text(statement), {"bank": bank_id, "line": statement_line}).first()
        if row is not None:
            return Shortfall(**row._asdict())
    return None


def mark_difference_borne(connection: Connection, payout_id: UUID, borne_by: str) -> None:
    connection.execute(update(transfers).filter_by(payout_id=payout_id).values(difference_borne_by=borne_by))


def add_made_good(connection: Connection, payout_id: UUID, amount_minor: int) -> None:
    """Record that a part of a locked payout's shortfall was credited to its seller."""
    connection.execute(
        update(transfers)
        .filter_by(payout_id=payout_id)
        .values(made_good_minor=transfers.c.made_good_minor + amount_minor)
    )


def touch_waiting(
    connection: Connection, shop_id: ShopId | None, *, in_doubt: bool, now: datetime
) -> list[UUID]:
    """
    Set `touched_at` on transfers that are no longer paused, and return their payout ids.

    Selects the unsent transfers, or with `in_doubt` those that may have reached the bank.
    """
    states = "'sending', 'unknown'" if in_doubt else "'ready'"
    statement = text(f"""
        UPDATE transfers AS t SET touched_at = :now FROM payouts AS p
        WHERE p.payout_id = t.payout_id AND t.state IN ({states}) AND {may_be_paid_sql("p.shop_id")}
        RETURNING t.payout_id
    """)
    return sorted(connection.scalars(statement, {"shop": shop_id, "now": now}))
