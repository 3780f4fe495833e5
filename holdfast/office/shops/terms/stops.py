"""Which changes of a shop's terms close a proposal: those of an option that the proposal gives."""

from collections.abc import Collection, Sequence
from dataclasses import dataclass
from typing import Final

from accounting.actions.stops import Stop
from accounting.actions.store import LoggedAction
from holdfast.office.shops.actions import (
    PASSKEY_REQUIREMENT_ENDED,
    PASSKEYS_REQUIRED,
    SHOP_CREDIT_LIMIT_CHANGED,
    SHOP_EXPOSURE_CHANGED,
    SHOP_REFUND_ADVANCE_CHANGED,
    SHOP_RETURN_LIMIT_CHANGED,
    SHOP_TERMS_CHANGED,
    SHOP_TOLERANCE_CHANGED,
    VERIFICATION_ENDED,
    VERIFICATION_REQUIRED,
)
from ledger.ids import ShopId

# The options that are not in `Terms`, with the actions that record them.
_OWN_ACTIONS: Final = {
    "exposure": (SHOP_EXPOSURE_CHANGED,),
    "tolerance": (SHOP_TOLERANCE_CHANGED,),
    "refund_advance": (SHOP_REFUND_ADVANCE_CHANGED,),
    "credit_limit": (SHOP_CREDIT_LIMIT_CHANGED,),
    "return_limit": (SHOP_RETURN_LIMIT_CHANGED,),
    "verification": (VERIFICATION_REQUIRED, VERIFICATION_ENDED),
    "require_passkey": (PASSKEYS_REQUIRED, PASSKEY_REQUIREMENT_ENDED),
}


@dataclass(frozen=True, slots=True)
class _TermsStop(Stop):
    options: Collection[str] = ()

    def select(self, actions: Sequence[LoggedAction]) -> list[LoggedAction]:
        return [action for action in super().select(actions) if self._changes_an_option(action)]

    def _changes_an_option(self, action: LoggedAction) -> bool:
        if action.action != SHOP_TERMS_CHANGED.name:
            return True
        before = action.details["before"]
        after = action.details["after"]
        return any(before.get(option) != after.get(option) for option in self.options)


def stop_of_terms(shop_id: ShopId, options: Collection[str], currency: str) -> Stop:
    """Return the terms that a command sets, given the names of its options."""
    actions = {SHOP_TERMS_CHANGED: "changed one of these terms"}
    for option in options:
        actions |= dict.fromkeys(_OWN_ACTIONS.get(option, ()), f"changed --{option.replace('_', '-')}")
    return _TermsStop(shop_id, actions, currency=currency, options=options)
