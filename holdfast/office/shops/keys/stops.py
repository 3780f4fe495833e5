"""
Which revocations close a proposal to add a key: those of a key that was added after the proposal.

That may be the proposed key, added by another proposal. Revoking an older key leaves the proposal open,
because it may be for that key's replacement.
"""

from collections.abc import Sequence

from accounting.actions.stops import Stop
from accounting.actions.store import LoggedAction
from infra.keys.senders import SenderKind


class _KeyStop(Stop):
    def select(self, actions: Sequence[LoggedAction]) -> list[LoggedAction]:
        additions = [action for action in actions if action.action.endswith("_added")]
        new_keys = {action.details["key_id"] for action in additions}
        return [
            action for action in actions if action not in additions and action.details["key_id"] in new_keys
        ]


def stop_of_keys(kind: SenderKind, sender_id: str) -> Stop:
    """Return the revocations that adding a key of this shop or bank could undo."""
    actions = {
        f"{kind}_key_added": "added a key",
        f"{kind}_api_key_added": "added an API key",
        f"{kind}_key_revoked": "revoked a new key",
        f"{kind}_key_expires": "set the expiry of a new key",
    }
    return _KeyStop(sender_id, actions)
