"""The current state of a withdrawal and its seller, for the operators who review it."""

from typing import Final

from sqlalchemy import Connection

from accounting.actions.command import WARNING, Facts
from accounting.actions.result import command_line, utc
from accounting.amounts import money
from accounting.journal.balances import read_seller_balances
from accounting.journal.postings import SellerCurrency
from holdfast.office.payouts.proposed_reviews import read_proposed_warnings
from ledger.ids import SellerId, ShopId
from workers.payout.gate.reports import is_unsent
from workers.payout.gate.store import find_open_transfer
from workers.payout.identity.destinations.store import DestinationDetails, find_seller
from workers.payout.identity.verification.store import CurrentVerdict, find_verdict, find_verification
from workers.payout.ids import end_to_end_id_of, payout_id_of
from workers.payout.pauses.freeze_store import find_freeze
from workers.payout.withdrawals import store
from workers.payout.withdrawals.decisions import Limits
from workers.payout.withdrawals.limit_store import find_limits_of
from workers.payout.withdrawals.reviews.decisions import (
    LIMITS,
    NEEDS_THE_KEY,
    Cause,
    ReviewWarning,
    find_unseen,
)
from workers.payout.withdrawals.reviews.store import is_approval_proposed, read_warnings

# What a list of withdrawals cannot show among their warnings.
NOT_CHECKED_IN_LISTS: Final = (
    f"Not checked here: {NEEDS_THE_KEY}. A proposal to approve a withdrawal checks these."
)


def read_withdrawal_facts(connection: Connection, shop_id: ShopId, withdrawal_id: str) -> Facts:
    """Return a withdrawal's warnings, amount, seller, destination and limits; nothing if it is unknown."""
    row = store.find_withdrawal(connection, shop_id, withdrawal_id)
    if row is None:
        return []
    of_seller, of_shop = find_limits_of(connection, SellerCurrency(shop_id, row.seller_id, row.currency))
    owed = [
        balance for balance in read_seller_balances(connection, shop_id, {row.seller_id}) if balance.owed > 0
    ]
    state = _describe_waiting(connection, row)
    return [
        *(read_warning_facts(connection, shop_id, withdrawal_id, row.seller_id) if state else []),
        ("Amount", money(row.amount_minor, row.currency)),
        ("Withdrawal", state or f"no longer waits: it is {row.state}"),
        *([("Cooling-off ends", utc(row.pending_until))] if row.pending_until else []),
        *read_seller_facts(connection, shop_id, row.seller_id, row.destination_id),
        ("Seller's limits", _describe_limits(of_seller, row.currency)),
        ("Shop's limits", _describe_limits(of_shop, row.currency)),
        *(("Debt", money(balance.owed, balance.currency)) for balance in owed),
    ]


def _describe_waiting(connection: Connection, withdrawal: store.StoredWithdrawal) -> str | None:
    transfer = find_open_transfer(connection, end_to_end_id_of(withdrawal.payout_id))
    if transfer is not None and is_unsent(transfer):
        review = "; in review" if transfer.in_review else ""
        return f"accepted, and not sent yet{review}"
    if withdrawal.state != "pending":
        return None
    # The column `over_limit` holds every cause of a review.
    return "in review" if withdrawal.over_limit and withdrawal.pending_reason == "over_limit" else "pending"


def read_warning_facts(
    connection: Connection, shop_id: ShopId, withdrawal_id: str, seller_id: SellerId
) -> Facts:
    """Return an unsent withdrawal's current warnings, and those that a proposal to approve it has found."""
    payout_id = payout_id_of(shop_id, withdrawal_id)
    is_proposed = is_approval_proposed(connection, shop_id, withdrawal_id)
    proposed = read_proposed_warnings(connection, shop_id, withdrawal_id) if is_proposed else None
    current = read_warnings(connection, [payout_id])[payout_id]
    earlier = proposed.warnings if proposed else []
    warnings = {warning.cause: warning for warning in (*earlier, *current)}
    facts = [
        _as_fact(warnings[cause], is_current=warnings[cause] in current)
        for cause in Cause
        if cause in warnings
    ]
    if Cause.NAME_MISMATCH in warnings:
        facts.append(_describe_mismatch(shop_id, seller_id))
    if proposed and find_unseen(current, earlier):
        facts.append(("Proposal", "a warning is newer than the proposal, so it must be proposed again"))
    if not (proposed and proposed.has_checked_account):
        facts.append(("Not checked yet", f"{NEEDS_THE_KEY}. A proposal to approve it checks these"))
    return facts


def _as_fact(warning: ReviewWarning, *, is_current: bool) -> tuple[str, str]:
    label = "Limit" if warning.cause in LIMITS else WARNING
    return label, warning.message if is_current else f"found with the proposal: {warning.message}"


def _describe_mismatch(shop_id: ShopId, seller_id: SellerId) -> tuple[str, str]:
    return "Account holder", (
        "not the verified name; an approval may also allow later withdrawals to this account."
        f" `{command_line('seller names', shop_id, seller_id)}` shows both names"
    )


def read_seller_facts(
    connection: Connection, shop_id: ShopId, seller_id: SellerId, destination_id: str | None = None
) -> Facts:
    """Return the account to be paid, and the seller's last changes of password, passkey and accounts."""
    seller = find_seller(connection, shop_id, seller_id)
    if seller is None:
        return [("Seller", f"{seller_id}, not enrolled")]
    enrolled_at = seller.enrolled_at
    accounts = seller.destinations
    frozen = ", frozen" if find_freeze(connection, shop_id, seller_id) else ""
    enrolled = "not enrolled" if enrolled_at is None else f"enrolled {utc(enrolled_at)}"
    facts = [("Seller", f"{seller_id}, {enrolled}{frozen}")]
    if find_verification(connection, shop_id, seller_id) is not None:
        facts.append(("Verification", describe_verdict(find_verdict(connection, shop_id, seller_id))))
    if destination_id is not None:
        account = next((account for account in accounts if account.destination_id == destination_id), None)
        described = "unknown or removed" if account is None else describe_account(account)
        facts.append(("Destination", f"{destination_id}: {described}"))
    changed_at = seller.password_changed_at
    if enrolled_at is None or changed_at is None:
        return facts
    password = f"changed {utc(changed_at)}" if changed_at > enrolled_at else "unchanged since enrolment"
    if seller.erased_at is not None:
        password = f"erased {utc(seller.erased_at)}"
    if seller.password_reset_until is not None:
        password += "; a reset is open"
    if seller.password_reset_lapsed:
        password += "; invalid since a reset that was not used"
    added = [
        f"{account.destination_id} added {utc(account.added_at)}"
        for account in accounts
        if account.added_at > enrolled_at
    ]
    facts.append(("Password", password))
    if seller.passkey_set_at is not None:
        facts.append(("Passkey", f"registered {utc(seller.passkey_set_at)}"))
    return [*facts, ("Accounts", "; ".join(added) or "none added since enrolment")]


def describe_account(account: DestinationDetails) -> str:
    """Describe one of `find_seller`'s destinations for operators: its masked number, and any warnings."""
    parts = [account.destination]
    if account.is_by_operators:
        parts.append("registered by operators, not by the seller")
    if account.closed_at:
        parts.append(f"reported closed {utc(account.closed_at)}")
    if account.refused_payout_id:
        parts.append("operators rejected a payout to it, and an approval lifts that")
    return "; ".join(filter(None, parts))


def describe_verdict(verdict: CurrentVerdict | None) -> str:
    """Describe the result of `find_verdict` in one line."""
    if verdict is None:
        return "unverified: there is no verdict"
    decider = " by operators" if verdict.by_operators else ""
    parts = [f"{verdict.state}: decided {utc(verdict.decided_at)}{decider}"]
    if verdict.valid_until:
        parts.append(f"valid until {utc(verdict.valid_until)}")
    if verdict.reference:
        parts.append(f"reference {verdict.reference}")
    return ", ".join(parts)


def _describe_limits(limits: Limits, currency: str) -> str:
    amounts = ((limits.per_withdrawal_minor, "per withdrawal"), (limits.per_day_minor, "per day"))
    parts = [
        f"{money(limit_minor, currency)} {per}" for limit_minor, per in amounts if limit_minor is not None
    ]
    if limits.per_hour_count is not None:
        parts.append(f"{limits.per_hour_count} withdrawals per hour")
    return ", ".join(parts) or "none"
