"""
Which revocations close a proposal to add a key: those of a key that was added after the proposal.

That may be the proposed key, added by another proposal. Revoking an older key leaves the proposal open,
because it may be for that key's replacement.
"""

from collections.abc import Sequence
from typing import Final

from accounting.actions.stops import Stop
from accounting.actions.store import LoggedAction
from holdfast.office.shops.actions import (
    BANK_KEY_ADDED,
    BANK_KEY_EXPIRES,
    BANK_KEY_REVOKED,
    SHOP_API_KEY_ADDED,
    SHOP_KEY_ADDED,
    SHOP_KEY_EXPIRES,
    SHOP_KEY_REVOKED,
)
from infra.keys.senders import SenderKind

KEY_ADDED: Final = {"shop": SHOP_KEY_ADDED, "bank": BANK_KEY_ADDED}
_KEY_REVOKED: Final = {"shop": SHOP_KEY_REVOKED, "bank": BANK_KEY_REVOKED}
_KEY_EXPIRES: Final = {"shop": SHOP_KEY_EXPIRES, "bank": BANK_KEY_EXPIRES}
_ADDITIONS: Final = {SHOP_KEY_ADDED.name, SHOP_API_KEY_ADDED.name, BANK_KEY_ADDED.name}


class _KeyStop(Stop):
    def select(self, actions: Sequence[LoggedAction]) -> list[LoggedAction]:
        additions = [action for action in actions if action.action in _ADDITIONS]
        new_keys = {action.details["key_id"] for action in additions}
        return [
            action for action in actions if action not in additions and action.details["key_id"] in new_keys
        ]


def stop_of_keys(kind: SenderKind, sender_id: str) -> Stop:
    """Return the revocations that adding a key of this shop or bank could undo."""
    actions = {
        KEY_ADDED[kind]: "added a key",
        _KEY_REVOKED[kind]: "revoked a new key",
        _KEY_EXPIRES[kind]: "set the expiry of a new key",
    }
    if kind == "shop":
        actions[SHOP_API_KEY_ADDED] = "added an API key"
    return _KeyStop(sender_id, actions)
