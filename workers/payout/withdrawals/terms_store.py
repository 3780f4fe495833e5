"""SQL for the minimum withdrawal and the holdback."""

from collections.abc import Iterable, Mapping
from dataclasses import replace
from datetime import datetime
from typing import Any, Final

from sqlalchemy import Connection, Row, select, text
from sqlalchemy.dialects.postgresql import insert

from accounting.cards.expected_loss_store import find_expected_losses
from accounting.journal.postings import SellerCurrency, key_arrays
from infra.postgres.advisory_locks import lock_names
from infra.postgres.tables import withdrawal_terms
from ledger.accounts import NO_SELLER
from ledger.ids import SellerId, ShopId
from ledger.postings import RELEASES
from workers.payout.withdrawals.terms import Conditions, PayoutTerms, Share, compute_holdback

# The condition on `credit` lets the sum use `postings_of_seller_idx`.
_CONDITIONS: Final = text(f"""
    SELECT t.*, CASE WHEN t.holdback_bps > 0 THEN (
               SELECT sum(p.amount_minor) FROM postings AS p
               WHERE (p.shop_id, p.seller_id, p.currency) = (t.shop_id, t.seller_id, t.currency)
                 AND p.credit = 'available'
                 AND p.kind IN ({", ".join(f"'{kind}'" for kind in RELEASES)})
                 AND p.booked_at > CAST(:now AS timestamptz) - make_interval(
                     secs => t.holdback_days
                             * coalesce((SELECT protection_day_seconds FROM deployment), 86400))
           ) END AS released_minor
    FROM (
        SELECT given.*, shops.closing_since IS NOT NULL AS is_closing,
               coalesce(own.minimum_minor, every.minimum_minor) AS minimum_minor,
               coalesce(own.holdback_minor, every.holdback_minor) AS holdback_minor,
               coalesce(own.holdback_bps, every.holdback_bps) AS holdback_bps,
               coalesce(own.holdback_days, every.holdback_days) AS holdback_days
        FROM unnest(CAST(:shops AS text[]), CAST(:sellers AS text[]), CAST(:currencies AS text[]))
             AS given(shop_id, seller_id, currency)
        JOIN shops USING (shop_id)
        LEFT JOIN withdrawal_terms AS own
            ON (own.shop_id, own.seller_id, own.currency) = (given.shop_id, given.seller_id, given.currency)
        LEFT JOIN withdrawal_terms AS every
            ON (every.shop_id, every.seller_id, every.currency) = (given.shop_id, '', given.currency)
        WHERE own.shop_id IS NOT NULL OR every.shop_id IS NOT NULL
    ) AS t
""")


def find_conditions(
    connection: Connection, keys: Iterable[SellerCurrency], *, now: datetime
) -> dict[SellerCurrency, Conditions]:
    """
    Return the minimum and the holdback for each of these balances. A closing shop has no minimum.

    To decide a withdrawal, call it after `lock_available`: every release in the balance then counts here too.
    """
    conditions = find_conditions_of_terms(connection, keys, now=now)
    if conditions:
        for key, losses in find_expected_losses(connection, conditions, now=now).items():
            conditions[key] = replace(conditions[key], expected_losses=losses)
    return conditions


def find_conditions_of_terms(
    connection: Connection, keys: Iterable[SellerCurrency], *, now: datetime
) -> dict[SellerCurrency, Conditions]:
    """Like `find_conditions`, without expected losses: a lost withdrawal may be older than their cases."""
    conditions = dict.fromkeys(keys, Conditions())
    if conditions:
        for row in connection.execute(_CONDITIONS, {**key_arrays([*conditions]), "now": now}):
            terms = _terms_of(row)
            conditions[SellerCurrency(row.shop_id, row.seller_id, row.currency)] = Conditions(
                0 if row.is_closing else terms.minimum_minor or 0,
                compute_holdback(terms, int(row.released_minor or 0)),
            )
    return conditions


def deduct_holdbacks(
    connection: Connection, available: Mapping[SellerCurrency, int], *, now: datetime
) -> dict[SellerCurrency, int]:
    """Return what can be withdrawn of these available balances; minor units."""
    conditions = find_conditions(connection, available, now=now)
    return {key: conditions[key].withdrawable(available_minor) for key, available_minor in available.items()}


def find_terms(
    connection: Connection, shop_id: ShopId, seller_id: SellerId = NO_SELLER
) -> dict[str, PayoutTerms]:
    """Return by currency what is set for one seller alone or, without a seller, for all of the shop's."""
    query = select(withdrawal_terms).filter_by(shop_id=shop_id, seller_id=seller_id).order_by("currency")
    found = {row.currency: _terms_of(row) for row in connection.execute(query)}
    return {currency: terms for currency, terms in found.items() if terms != PayoutTerms()}


def find_own_terms(connection: Connection, shop_id: ShopId, currency: str) -> dict[SellerId, PayoutTerms]:
    """Return what is set for single sellers of a shop."""
    query = select(withdrawal_terms).filter_by(shop_id=shop_id, currency=currency).order_by("seller_id")
    return {row.seller_id: _terms_of(row) for row in connection.execute(query) if row.seller_id}


def lock_terms(connection: Connection, shop_id: ShopId) -> None:
    """Serialise changes to the terms of a shop and its sellers until the transaction ends."""
    lock_names(connection, "withdrawal terms", [shop_id])


def write_terms(
    connection: Connection, shop_id: ShopId, seller_id: SellerId, currency: str, terms: PayoutTerms
) -> None:
    """Set the terms of one currency; they apply from the next withdrawal decision."""
    values = {
        "minimum_minor": terms.minimum_minor,
        "holdback_minor": terms.holdback_minor,
        "holdback_bps": terms.share.bps if terms.share else None,
        "holdback_days": terms.share.days if terms.share else None,
    }
    connection.execute(
        insert(withdrawal_terms)
        .values(shop_id=shop_id, seller_id=seller_id, currency=currency, **values)
        .on_conflict_do_update(index_elements=["shop_id", "seller_id", "currency"], set_=values)
    )


def _terms_of(row: Row[Any]) -> PayoutTerms:
    share = None if row.holdback_bps is None else Share(row.holdback_bps, row.holdback_days)
    return PayoutTerms(row.minimum_minor, row.holdback_minor, share)
