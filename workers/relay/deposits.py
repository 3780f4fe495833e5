"""Notify shops when work waits for their platform balance."""

from accounting.journal.unit_of_work import UnitOfWork
from ledger.ids import key_id
from schemas.outgoing import ShopDepositNeeded
from workers.query.shops.deposits import find_missing_deposits
from workers.relay.deposit_store import find_needed, write_needed


def request_deposits(work: UnitOfWork) -> None:
    """Emit `shop.deposit_needed` where more is missing than at the last scan. Needs the scan's lock."""
    before = find_needed(work.connection)
    missing = {
        (deposit.shop, deposit.currency): deposit.amount for deposit in find_missing_deposits(work.connection)
    }
    for shop_id, currency in sorted(before.keys() | missing.keys()):
        before_minor = before.get((shop_id, currency), 0)
        amount_minor = missing.get((shop_id, currency), 0)
        if amount_minor != before_minor:
            write_needed(work.connection, shop_id, currency, amount_minor)
        if amount_minor > before_minor:
            work.emit(
                key_id("deposit_needed", shop_id, currency, work.now.isoformat()),
                shop_id,
                ShopDepositNeeded(shop_id=shop_id, amount=amount_minor, currency=currency),
            )
