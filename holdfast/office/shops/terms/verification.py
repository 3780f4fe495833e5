"""The part of `holdfast shop update` that requires a shop's sellers to be verified, or stops doing so."""

from enum import StrEnum

from accounting.actions.context import Context
from holdfast.office.payouts.pause_commands import submit_waiting
from holdfast.office.shops.actions import VERIFICATION_ENDED, VERIFICATION_REQUIRED
from ledger.ids import ShopId
from workers.payout.identity.verification.handlers import lock_verdicts
from workers.payout.identity.verification.store import count_unverified
from workers.shops import terms_store as store


class Requirement(StrEnum):
    """Whether a shop's sellers must be verified to be paid."""

    REQUIRED = "required"
    OFF = "off"


def set_requirement(
    context: Context, shop_id: ShopId, requirement: Requirement
) -> tuple[dict[str, object], str]:
    """Apply the option to a locked shop; return the result as JSON fields and as text."""
    was_required = store.lock_requires_verification(context.connection, shop_id)
    if requirement is Requirement.OFF:
        if was_required:
            store.write_verification_since(context.connection, shop_id, None)
            submit_waiting(context.work, shop_id)
            context.record(VERIFICATION_ENDED, shop_id)
        return {"verification": requirement}, "verification off"
    # Counted before the lock, which holds up every shop's payouts.
    stopped, sellers = count_unverified(context.connection, shop_id)
    if not was_required:
        store.write_verification_since(context.connection, shop_id, lock_verdicts(context.work))
        context.record(VERIFICATION_REQUIRED, shop_id, {"sellers_stopped": stopped, "sellers": sellers})
    text = f"verification required (stops {stopped} of {sellers} sellers)"
    return {"verification": requirement, "sellers_stopped": stopped}, text
