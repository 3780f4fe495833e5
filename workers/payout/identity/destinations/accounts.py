"""Sellers' bank accounts in the clear: their numbers, and those that are refused or shared."""

import json
from collections import defaultdict
from collections.abc import Collection, Iterable

from sqlalchemy import Connection

from infra.crypto.destinations import destination_context
from infra.crypto.encryption import Vault
from ledger.ids import SellerId, ShopId
from workers.business_keys import SellerKey
from workers.payout.identity.destinations import store
from workers.payout.identity.destinations.decisions import AccountNumber, normalise_number
from workers.payout.identity.destinations.store import DestinationKey


def find_refused(connection: Connection, vault: Vault, keys: Iterable[DestinationKey]) -> set[DestinationKey]:
    """
    Return the destinations whose account number operators have refused. Their sellers must be locked.

    One that has the number of a refused destination, even of a removed one, is marked as refused too.
    """
    refused: set[DestinationKey] = set()
    for key in sorted(set(keys)):
        shop_id, seller_id, destination_id = key
        rows = store.find_with_refused(connection, key)
        numbers = {
            row.destination_id: _read_number(
                vault, (shop_id, seller_id, row.destination_id), row.details_encrypted
            )
            for row in rows
        }
        for row in rows:
            if row.refused_payout_id and numbers[row.destination_id] == numbers.get(destination_id):
                store.mark_refused(connection, key, row.refused_payout_id)
                refused.add(key)
                break
    return refused


def find_shared_accounts(
    connection: Connection,
    vault: Vault,
    shop_id: ShopId,
    given: Collection[tuple[SellerId, str]],
    *,
    by_ending: bool = False,
) -> list[set[tuple[SellerId, str]]]:
    """
    Return the groups of (seller, destination) in which several sellers have one account number.

    It compares the given destinations, and those of the shop's other ones that have the same mask.
    `by_ending` takes all that end in the same two characters instead, so it also finds an IBAN's national
    form. That decrypts about 1 % of the shop's accounts for each given one.

    A single approval uses `by_ending`. A batch does not, so it recognises an IBAN and its national form only
    among its own withdrawals. Numbers are compared without the bank's code.
    """
    by_number: dict[AccountNumber, set[tuple[SellerId, str]]] = defaultdict(set)
    similar = store.find_with_same_masks(connection, shop_id, given, by_ending=by_ending)
    for seller, destination, encrypted in similar:
        by_number[_read_number(vault, (shop_id, seller, destination), encrypted)].add((seller, destination))
    return [group for group in by_number.values() if len({seller for seller, _ in group}) > 1]


def read_account_numbers(connection: Connection, vault: Vault, seller: SellerKey) -> dict[str, str]:
    """Return the IBAN or account number of each destination that is not erased; removed ones come last."""
    numbers = {}
    for row in store.list_encrypted(connection, *seller):
        context = destination_context(*seller, row.destination_id)
        details = json.loads(vault.decrypt(row.details_encrypted, context))
        numbers[row.destination_id] = details.get("iban") or details["account_number"]
    return numbers


def _read_number(vault: Vault, key: DestinationKey, encrypted: bytes) -> AccountNumber:
    return normalise_number(json.loads(vault.decrypt(encrypted, destination_context(*key))))
