"""A closed proxy leaves nothing open: a leftover database session would keep its locks from the next test."""

import socket
from contextlib import closing
from urllib.parse import urlsplit

import pytest

from tests.workflow_support.child_processes import TIMEOUT_SECONDS
from tests.workflow_support.frozen_link import FrozenLink


def test_closing_ends_both_sides_of_a_connection_and_refuses_new_ones():
    with (
        socket.create_server(("127.0.0.1", 0)) as listener,
        closing(FrozenLink(f"tcp://user@127.0.0.1:{listener.getsockname()[1]}")) as link,
    ):
        address = ("127.0.0.1", urlsplit(link.url).port)
        with socket.create_connection(address, TIMEOUT_SECONDS) as client, listener.accept()[0] as server:
            server.settimeout(TIMEOUT_SECONDS)
            for sender, receiver in ((server, client), (client, server)):
                sender.sendall(b"x")
                assert receiver.recv(1) == b"x"
            link.close()
            assert server.recv(1) == b""
            assert client.recv(1) == b""
        with pytest.raises(ConnectionRefusedError):
            socket.create_connection(address)
