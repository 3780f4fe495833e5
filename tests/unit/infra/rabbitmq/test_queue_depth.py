"""A queue is not reported as empty when the broker accepts connections and does not answer."""

import socket

import pytest

from infra.rabbitmq import amqp
from infra.rabbitmq.queue_depth import UNKNOWN_DEPTH, QueueDepth


def test_a_broker_that_hangs_leaves_the_depth_unknown(monkeypatch: pytest.MonkeyPatch) -> None:
    """When the broker never answers, pika raises an exception outside its own exception hierarchy."""
    monkeypatch.setattr(amqp, "SOCKET_TIMEOUT_SECONDS", 0.3)
    with socket.create_server(("127.0.0.1", 0)) as silent:
        port = silent.getsockname()[1]
        assert QueueDepth(f"amqp://u:p@127.0.0.1:{port}/")("escrow.release") == UNKNOWN_DEPTH
