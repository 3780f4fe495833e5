"""Measures the CPU time and memory of process trees, and defines the error for a failed measurement."""

import os
import time
from collections.abc import Mapping, Sequence
from contextlib import suppress
from pathlib import Path

from holdfast.launcher.process_records import find_running

Figures = dict[str, float]


class MeasurementFailed(Exception):
    """The work was not completed correctly, so a figure would mean nothing."""


class Stopwatch:
    """Measures elapsed time and the CPU time of named process trees, from its creation."""

    def __init__(self, roots: Mapping[str, int]) -> None:
        self._roots = roots
        self._cpu_before = self._cpu_now()
        self._began = time.monotonic()

    def seconds(self) -> float:
        return time.monotonic() - self._began

    def cpu_seconds(self) -> dict[str, float]:
        """Return the CPU time by name; `clients` is this process, which plays shop and bank."""
        return {name: used - self._cpu_before[name] for name, used in self._cpu_now().items()}

    def _cpu_now(self) -> dict[str, float]:
        stats = _read_stats()
        # A process's own user and system time, and that of its children that have ended.
        ticks = {
            name: sum(sum(map(int, stats[pid][11:15])) for pid in _tree(root, stats))
            for name, root in self._roots.items()
        }
        used = {name: count / os.sysconf("SC_CLK_TCK") for name, count in ticks.items()}
        return used | {"clients": time.process_time()}


def pss_mib(root: int) -> float:
    """Return the memory of a process tree, with each shared page divided among the processes that map it."""
    kib = 0
    for pid in _tree(root, _read_stats()):
        with suppress(OSError):
            rollup = Path(f"/proc/{pid}/smaps_rollup").read_text(encoding="ascii")
            kib += sum(int(line.split()[1]) for line in rollup.splitlines() if line.startswith("Pss:"))
    return kib / 1024


def _read_stats() -> dict[int, list[str]]:
    """Return each process's fields after its command's name; see proc(5)."""
    stats = {}
    for stat in Path("/proc").glob("[0-9]*/stat"):
        with suppress(OSError):
            fields = stat.read_text(errors="replace").rpartition(")")[2]
            stats[int(stat.parent.name)] = fields.split()
    return stats


def _tree(root: int, stats: Mapping[int, Sequence[str]]) -> list[int]:
    children = (pid for pid, fields in stats.items() if int(fields[1]) == root)
    return [root, *(pid for child in children for pid in _tree(child, stats))] if root in stats else []


def pid_of(record: Path) -> int:
    """Return the pid stored in a process record file; see `holdfast.launcher.process_records`."""
    running = find_running(record)
    if running is None:
        raise MeasurementFailed(f"the process of {record} is not running")
    return running.pid


def server_pids(folder: Path) -> dict[str, int]:
    return {
        "broker": pid_of(folder / "rabbitmq" / "server.pid.json"),
        "database": pid_of(folder / "postgres" / "server.pid.json"),
    }
