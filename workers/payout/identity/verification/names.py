"""Sellers' verified names, encrypted at rest, and their comparison with the holders of their accounts."""

import json
from collections.abc import Iterable
from dataclasses import dataclass, field
from uuid import UUID

from sqlalchemy import Connection

from infra.crypto.destinations import destination_context, verified_name_context
from infra.crypto.encryption import Vault
from ledger.ids import SellerId, ShopId
from workers.payout.identity.destinations.store import DestinationKey
from workers.payout.identity.verification import store
from workers.payout.identity.verification.name_matching import is_same_name


@dataclass(frozen=True, slots=True)
class Mismatch:
    """An account's holder, and the verdict whose name differs; `verified_name` is empty if it has none."""

    verdict_id: UUID
    verified_name: str = field(repr=False)
    holder_name: str = field(repr=False)


def encrypt_name(vault: Vault, verdict: store.IdentityVerdict, name: str) -> bytes:
    context = verified_name_context(verdict.shop_id, verdict.seller_id, verdict.verdict_id)
    return vault.encrypt(name.encode(), context)


def decrypt_name(
    vault: Vault, verdict: store.NamedVerdict | store.Holder | store.ApprovedMismatch
) -> str | None:
    """Return the name of a verdict; None if it was recorded without one, or the name was erased."""
    if verdict.name_encrypted is None:
        return None
    context = verified_name_context(verdict.shop_id, verdict.seller_id, verdict.verdict_id)
    return vault.decrypt(verdict.name_encrypted, context).decode()


def find_verified_name(
    connection: Connection, vault: Vault, shop_id: ShopId, seller_id: SellerId
) -> str | None:
    """Return the latest name under which a seller was verified, even if that verdict no longer counts."""
    verified = [
        verdict
        for verdict in store.list_verdicts(connection, shop_id, seller_id)
        if verdict.status == "verified"
    ]
    return next(filter(None, (decrypt_name(vault, verdict) for verdict in reversed(verified))), None)


def find_mismatches(
    connection: Connection, vault: Vault, destinations: Iterable[DestinationKey]
) -> dict[DestinationKey, UUID]:
    """Return the id of the verdict for each of `read_mismatches`."""
    return {
        key: mismatch.verdict_id for key, mismatch in read_mismatches(connection, vault, destinations).items()
    }


def read_mismatches(
    connection: Connection, vault: Vault, destinations: Iterable[DestinationKey]
) -> dict[DestinationKey, Mismatch]:
    """
    Return the destinations that are not in their seller's verified name.

    A verdict without a name matches no destination. A destination is left out once operators have approved a
    payout to it, for as long as the verified name stays the same.
    """
    keys = set(destinations)
    mismatched: dict[DestinationKey, Mismatch] = {}
    for row in store.find_holders(connection, keys) if keys else ():
        key = (row.shop_id, row.seller_id, row.destination_id)
        name = decrypt_name(vault, row) or ""
        details = json.loads(vault.decrypt(row.details_encrypted, destination_context(*key)))
        if not is_same_name(name, details["holder_name"]):
            mismatched[key] = Mismatch(row.verdict_id, name, details["holder_name"])
    approved: set[DestinationKey] = set()
    for earlier in store.find_approved_mismatches(connection, mismatched) if mismatched else ():
        key = (earlier.shop_id, earlier.seller_id, earlier.destination_id)
        current = mismatched[key]
        is_same_verdict = earlier.verdict_id == current.verdict_id
        if is_same_verdict or is_same_name(current.verified_name, decrypt_name(vault, earlier) or ""):
            approved.add(key)
    return {key: mismatch for key, mismatch in mismatched.items() if key not in approved}
