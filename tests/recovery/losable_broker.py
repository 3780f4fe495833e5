"""A broker that a disaster empties, for the recovery drill."""

import secrets
from typing import Any

from tests.workflow_support import broker_nodes


class LosableBroker:
    """A vhost that a disaster empties: messages, queues and exchanges are gone, the address is the same."""

    def __init__(self, node: Any) -> None:
        self._node = node
        self._vhost = f"test-{secrets.token_hex(6)}"
        broker_nodes.add_vhost(node, self._vhost)
        self.url: str = node.url(self._vhost)

    def is_lost(self) -> None:
        broker_nodes.delete_vhost(self._node, self._vhost)
        broker_nodes.add_vhost(self._node, self._vhost)

    def close(self) -> None:
        broker_nodes.delete_vhost(self._node, self._vhost)
