"""What Holdfast stores about one seller, for an access request."""

import json
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from typing import Any, Final

from sqlalchemy import Connection, text

from accounting.actions.kinds import SubjectKind
from accounting.errors import CommandFailed, unknown
from holdfast.approvals.action_kinds import find_action_names
from infra.crypto.destinations import destination_context, verified_name_context
from infra.crypto.encryption import DecryptionFailed, Vault
from infra.postgres.tables import metadata
from ledger.ids import SellerId, ShopId
from workers.payout.identity.destinations.store import find_seller
from workers.shops.store import is_shop

Record = dict[str, Any]

_FETCHED_AT_ONCE: Final = 2_000
_OF_SELLER: Final = "(r.shop_id, r.seller_id) = (:shop, :seller)"
_OF_PAYOUTS: Final = """r.payout_id IN (
    SELECT payout_id FROM withdrawals WHERE (shop_id, seller_id) = (:shop, :seller))"""
# The same in every row, or meaningless outside the database.
_TECHNICAL: Final = ("shop_id", "seller_id", "xact", "content_hash", "touched_at", "rearmed_at")
_OPERATORS: Final = ("proposed_by", "proposed_why", "decided_by", "decided_why")


@dataclass(frozen=True, slots=True)
class Section:
    """
    The rows `r` of a table that concern the seller.

    `secret` columns are never exported. `internal` columns, and rows that are not `disclosed`, hold
    operators' names and reasons or would reveal a silent freeze.
    """

    table: str
    order: str
    rows: str = _OF_SELLER
    secret: tuple[str, ...] = ()
    internal: tuple[str, ...] = ()
    disclosed: str = "true"


SECTIONS: Final[Mapping[str, Section]] = {
    "enrolment": Section(
        "sellers", "enrolled_at", secret=("password_hash", "password_witness", "passkey_encrypted")
    ),
    "destinations": Section("destinations", "added_at, destination_id", internal=("refused_payout_id",)),
    "password_attempts": Section(
        "password_attempts",
        "requested_at, attempt_id",
        secret=("sealed", "sealed_id", "fingerprint", "passkey_signature"),
    ),
    "password_resets": Section("password_resets", "proposed_at", internal=(*_OPERATORS, "identity_check")),
    "reset_requests": Section("reset_requests", "requested_at"),
    "freezes": Section("seller_freezes", "frozen_at", internal=("is_silent",), disclosed="NOT is_silent"),
    "limits": Section("withdrawal_limits", "currency"),
    "terms": Section("withdrawal_terms", "currency"),
    "links": Section("seller_links", "created_at", secret=("link_id",)),
    "verdicts": Section("seller_verdicts", "decided_at, verdict_id"),
    "verified_names": Section("verified_names", "recorded_at, verdict_id"),
    "schedules": Section("payout_schedules", "set_at, schedule_id"),
    "holds": Section("holds", "held_at, hold_id"),
    "refunds": Section(
        "refund_parts",
        "refund_key",
        rows="r.hold_id IN (SELECT hold_id FROM holds WHERE (shop_id, seller_id) = (:shop, :seller))",
    ),
    "clawbacks": Section("claims", "made_at, claim_id", internal=("reason", "operator", "second_operator")),
    "credits": Section("seller_credits", "credited_at, credit_key", internal=("reason",)),
    "withdrawals": Section(
        "withdrawals", "requested_at, payout_id", internal=("pending_reason", "over_limit", "recovery_state")
    ),
    "withdrawal_reviews": Section("withdrawal_reviews", "proposed_at", rows=_OF_PAYOUTS, disclosed="false"),
    "transfers": Section("transfers", "created_at, payout_id", rows=_OF_PAYOUTS),
    "operator_payouts": Section("seller_payouts", "proposed_at, payout_id", internal=_OPERATORS),
    "postings": Section("postings", "booked_at, posting_id"),
    "events": Section(
        "events", "occurred_at, event_id", rows="r.shop_id = :shop AND r.data ->> 'seller_id' = :seller"
    ),
    "operator_actions": Section(
        "operator_actions",
        "action_id",
        rows="r.subject = CAST(:shop AS text) || '/' || CAST(:seller AS text)"
        " AND r.action = ANY(CAST(:actions AS text[]))",
        disclosed="false",
    ),
}
# The sections that need the encryption key.
ENCRYPTED_SECTIONS: Final = tuple(
    name
    for name, section in SECTIONS.items()
    if any(
        column.name.endswith("_encrypted") and column.name not in section.secret
        for column in metadata.tables[section.table].columns
    )
)


def require_seller(connection: Connection, shop_id: ShopId, seller_id: SellerId) -> None:
    """Raise `CommandFailed` unless the shop has this seller."""
    if not is_shop(connection, shop_id):
        raise unknown("shop", shop_id)
    if find_seller(connection, shop_id, seller_id) is None:
        raise CommandFailed(f"shop {shop_id} has no seller {seller_id}")


def read_section(
    connection: Connection,
    vault: Vault | None,
    shop_id: ShopId,
    seller_id: SellerId,
    name: str,
    *,
    internal: bool,
) -> Iterator[Record]:
    """
    Stream one of `SECTIONS`, with accounts and names decrypted; only `ENCRYPTED_SECTIONS` need the vault.

    Raises:
        CommandFailed: the encryption key does not open one of them.
    """
    section = SECTIONS[name]
    hidden = {*_TECHNICAL, *section.secret, *(() if internal else section.internal)}
    columns = [
        f"r.{column.name}" for column in metadata.tables[section.table].columns if column.name not in hidden
    ]
    statement = f"""
        SELECT {", ".join(columns)} FROM {section.table} AS r
        WHERE {section.rows} AND {"true" if internal else section.disclosed} ORDER BY {section.order}
    """
    values = {"shop": shop_id, "seller": seller_id, "actions": find_action_names(SubjectKind.SELLER)}
    options = {"yield_per": _FETCHED_AT_ONCE}
    with connection.execute(text(statement), values, execution_options=options) as rows:
        for row in rows.mappings():
            try:
                yield dict(row) if vault is None else _decrypted(dict(row), vault, shop_id, seller_id)
            except DecryptionFailed as error:
                raise CommandFailed(
                    f"cannot decrypt the seller's {name}: {error}; check HOLDFAST_ENCRYPTION_KEY"
                ) from None


def _decrypted(record: Record, vault: Vault, shop_id: ShopId, seller_id: SellerId) -> Record:
    if "details_encrypted" in record:
        context = destination_context(shop_id, seller_id, record["destination_id"])
        encrypted = bytes(record.pop("details_encrypted"))
        record["account"] = json.loads(vault.decrypt(encrypted, context)) if encrypted else None
    if "name_encrypted" in record:
        context = verified_name_context(shop_id, seller_id, record["verdict_id"])
        record["holder_name"] = vault.decrypt(bytes(record.pop("name_encrypted")), context).decode()
    return record
