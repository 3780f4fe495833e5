"""Protects the private servers when the disk fills up.

RabbitMQ's disk alarm blocks publishers but not its own log writes. If RabbitMQ 3.10 cannot write those,
streams and quorum queues stay down permanently. It does survive a power cut, so it is killed before the disk
is completely full.
"""

import shutil
import threading
from collections.abc import Callable
from pathlib import Path

from holdfast.launcher.process_records import find_running, kill_group
from holdfast.sandbox.errors import LocalServiceError
lazy from holdfast.sandbox.services import services_in, start_services

# A fast writer fills the remaining space in about this time.
_CHECK_SECONDS = 0.05
_AGAIN_SECONDS = 5.0
# Below `_FULL_BYTES` RabbitMQ accepts no messages anyway; `_FREE_BYTES` is what setup.sh requires.
_FULL_BYTES = 50_000_000
_FREE_BYTES = 100 << 20


def has_free_space(folder: Path) -> bool:
    """Whether a folder's disk has enough free space to start the servers."""
    return shutil.disk_usage(folder).free >= _FREE_BYTES


def guard_servers(folder: Path, stopping: threading.Event, say: Callable[[str], None]) -> None:
    """Kill an installation's broker when its disk is full, and restart the servers once space is free."""
    records = {name: folder / name / "server.pid.json" for name in ("rabbitmq", "postgres")}
    broker, database = (find_running(path) is not None for path in records.values())
    was_full = False
    while (broker or database) and not stopping.wait(_CHECK_SECONDS):
        if not was_full and shutil.disk_usage(folder).free < _FULL_BYTES:
            was_full = True
            if broker and (running := find_running(records["rabbitmq"])):
                kill_group(running)
            say("disk_full")
        elif was_full and has_free_space(folder):
            try:
                start_services(services_in(folder, broker=broker, database=database))
            except LocalServiceError, OSError:
                say("servers_not_started")
                stopping.wait(_AGAIN_SECONDS)
            else:
                was_full = False
                say("servers_started_again")
