"""Which changes of a shop's terms close a proposal: those of an option that the proposal gives."""

from collections.abc import Collection, Sequence
from dataclasses import dataclass
from typing import Final

from accounting.actions.stops import Stop
from accounting.actions.store import LoggedAction
from ledger.ids import ShopId
from workers.payout.identity.passkeys.store import ENDED, REQUIRED

_TERMS_CHANGED: Final = "shop_terms_changed"
# The options that are not in `Terms`, with the actions that record them.
_OWN_ACTIONS: Final = {
    "exposure": ("shop_exposure_changed",),
    "tolerance": ("shop_tolerance_changed",),
    "refund_advance": ("shop_refund_advance_changed",),
    "credit_limit": ("shop_credit_limit_changed",),
    "return_limit": ("shop_return_limit_changed",),
    "verification": ("verification_required", "verification_ended"),
    "require_passkey": (REQUIRED, ENDED),
}


@dataclass(frozen=True, slots=True)
class _TermsStop(Stop):
    options: Collection[str] = ()

    def select(self, actions: Sequence[LoggedAction]) -> list[LoggedAction]:
        return [action for action in super().select(actions) if self._changes_an_option(action)]

    def _changes_an_option(self, action: LoggedAction) -> bool:
        if action.action != _TERMS_CHANGED:
            return True
        before = action.details["before"]
        after = action.details["after"]
        return any(before.get(option) != after.get(option) for option in self.options)


def stop_of_terms(shop_id: ShopId, options: Collection[str], currency: str) -> Stop:
    """Return the terms that a command sets, given the names of its options."""
    actions = {_TERMS_CHANGED: "changed one of these terms"}
    for option in options:
        actions |= dict.fromkeys(_OWN_ACTIONS.get(option, ()), f"changed --{option.replace('_', '-')}")
    return _TermsStop(shop_id, actions, currency=currency, options=options)
