"""Chooses free loopback ports and saves them, so that a restarted service keeps its address."""

import json
import secrets
import socket
from collections.abc import Iterable
from pathlib import Path

from holdfast.sandbox.errors import LocalServiceError
from infra.files import read_json_object, write_whole

LOOPBACK = "127.0.0.1"

# Below the kernel's ephemeral port range, so that no outgoing connection can take a port between the check
# and the service's bind.
_FIRST_PORT = 20_000
_LAST_PORT = 32_000
_TRIES = 500
_FORMER = "former"


def is_free(port: int) -> bool:
    """Tell whether a service could listen on this loopback port now."""
    with socket.socket(socket.AF_INET, socket.SOCK_STREAM) as probe:
        # Servers set this option too: they can bind a port whose last connections are still closing.
        probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        try:
            probe.bind((LOOPBACK, port))
        except OSError:
            return False
    return True


def _reserve(port: int) -> bool:
    """Keep an unused port from other callers, in any process, while its service starts.

    A closed connection holds the port in TIME_WAIT for a minute. During that time only a socket with
    SO_REUSEADDR can bind it, which servers set and this function does not.
    """
    with socket.socket(socket.AF_INET, socket.SOCK_STREAM) as listener:
        try:
            listener.bind((LOOPBACK, port))
            # The accepted connection inherits this; without it, the service could not bind either.
            listener.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            listener.listen()
            with socket.create_connection((LOOPBACK, port)):
                # The side that closes first enters TIME_WAIT.
                listener.accept()[0].close()
        except OSError:
            return False
    return True


def _free_port(taken: set[int]) -> int:
    for _ in range(_TRIES):
        port = _FIRST_PORT + secrets.randbelow(_LAST_PORT - _FIRST_PORT)
        if port not in taken and _reserve(port):
            return port
    raise LocalServiceError(f"no free port between {_FIRST_PORT} and {_LAST_PORT} on {LOOPBACK}")


def remembered_ports(path: Path) -> dict[str, int]:
    """Return the ports of a service as they were last chosen."""
    return {name: port for name, port in read_json_object(path).items() if isinstance(port, int)}


def ports_ever_chosen(path: Path) -> set[int]:
    """Return a service's ports, and those that it gave up because another program had taken them."""
    former = read_json_object(path).get(_FORMER)
    return {*remembered_ports(path).values(), *(former if isinstance(former, list) else ())}


def choose_ports(path: Path, names: Iterable[str]) -> dict[str, int]:
    """Return a free port for each name: the remembered one, or another if that is taken.

    Call this only while the service that owns these ports is down.
    """
    remembered = remembered_ports(path)
    chosen: dict[str, int] = {}
    for name in names:
        port = remembered.get(name)
        if port is None or port in chosen.values() or not is_free(port):
            port = _free_port({*chosen.values(), *remembered.values()})
        chosen[name] = port
    former = sorted(ports_ever_chosen(path) - {*chosen.values()})
    write_whole(path, json.dumps(chosen | ({_FORMER: former} if former else {}), indent=1) + "\n")
    return chosen
