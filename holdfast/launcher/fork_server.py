"""
Start several processes from one that has imported their code, so that they share its time and memory.

The server gets no settings and opens no connection or thread. Each child reads its own environment only after
the fork, and becomes a direct child of the process that asked for it, so it outlives the server. A module
must therefore not read a setting or draw a secret while it is imported. This needs Linux.
"""

import ctypes
import gc
import json
import os
import runpy
import select
import signal
import socket
import subprocess
import sys
import threading
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass
from importlib import import_module
from pathlib import Path
from typing import Any, Final

from holdfast.launcher.catalogue import python_command
from holdfast.launcher.process_records import IS_LINUX
from infra.failpoints import CRASH_AT_VARIABLE
from infra.stop_signals import exit_if_stopped

# Variables that take effect when Python starts or imports. The server gets only these.
_START_UP_NAMES: Final = frozenset({"PATH", "HOME", "LANG", "TZ", "NO_COLOR", CRASH_AT_VARIABLE})
_START_UP_PREFIXES: Final = (
    "PYTHON", "LC_", "LD_", "GLIBC_", "MALLOC_", "OPENSSL_",
    "PROMETHEUS_", "PSYCOPG_", "PYDANTIC_", "dramatiq_",
)  # fmt: skip
# Reserves the memory in which /proc shows a child's environment.
_PADDING_VARIABLE: Final = "HOLDFAST_FORK_PADDING"
_PADDING_BYTES: Final = 32_768
# These are imported at first use, which is after the fork.
_IMPORTED_LATE: Final = ("sqlalchemy.dialects.postgresql.psycopg", "httpx", "joserfc.jwe", "schwifty")
# The addresses at which the arguments and the environment begin and end, in /proc/self/stat after the name.
_ADDRESS_FIELDS: Final = slice(45, 49)
_PR_SET_PDEATHSIG: Final = 1
_PR_SET_CHILD_SUBREAPER: Final = 36
_libc: Final = ctypes.CDLL(None, use_errno=True)


@dataclass(slots=True)
class ForkedProcess:
    """A child process, with the part of `subprocess.Popen` that a supervisor needs."""

    pid: int
    returncode: int | None = None

    def poll(self) -> int | None:
        if self.returncode is None:
            pid, status = os.waitpid(self.pid, os.WNOHANG)
            if pid:
                self.returncode = os.waitstatus_to_exitcode(status)
        return self.returncode

    def wait(self) -> int:
        if self.returncode is None:
            self.returncode = os.waitstatus_to_exitcode(os.waitpid(self.pid, 0)[1])
        return self.returncode

    def terminate(self) -> None:
        if self.poll() is None:
            os.kill(self.pid, signal.SIGTERM)


def can_fork(command: Sequence[str], environment: Mapping[str, str]) -> bool:
    """Whether a fork behaves like this command started anew."""
    is_module = tuple(command) == python_command(command[-1])
    return IS_LINUX and is_module and _start_up_variables(environment) == _start_up_variables(os.environ)


def end_with_parent() -> None:
    """Make the kernel send this process SIGTERM when its parent dies; only Linux can."""
    if IS_LINUX:
        _libc.prctl(_PR_SET_PDEATHSIG, ctypes.c_ulong(signal.SIGTERM))


def _start_up_variables(environment: Mapping[str, str]) -> dict[str, str]:
    return {
        name: value
        for name, value in environment.items()
        if name in _START_UP_NAMES or name.startswith(_START_UP_PREFIXES)
    }


class ForkServer:
    """A running fork server. It exits when it is closed or its owner dies."""

    def __init__(self, modules: Collection[str], environment: Mapping[str, str] = os.environ) -> None:
        """Start importing these modules, without waiting; of `environment` it gets only what Python needs."""
        self._one_request = threading.Lock()
        self._control, theirs = socket.socketpair()
        with theirs:
            self._process = subprocess.Popen(  # noqa: S603 - our own command, no shell is involved
                [*python_command(__name__), *modules],
                stdin=theirs.fileno(),
                env=_start_up_variables(environment) | {_PADDING_VARIABLE: " " * _PADDING_BYTES},
                start_new_session=True,
            )

    @property
    def is_importing(self) -> bool:
        """Whether `fork` would have to wait; a server that has died is not importing."""
        return not select.select([self._control], [], [], 0)[0]

    def fork(
        self,
        arguments: Sequence[str],
        environment: Mapping[str, str],
        *,
        outputs: Sequence[int] = (),
        ends_with_parent: bool,
    ) -> ForkedProcess:
        """
        Run `python -m ARGUMENTS` in a new session; `outputs` replace its standard output and standard error.

        Raises:
            OSError: the server has died or cannot fork; nothing was started.
        """
        ours, theirs = socket.socketpair()
        with ours:
            with theirs, self._one_request:
                self._adopt_child([theirs.fileno(), *outputs])
            if not (pid := ours.recv(32)):
                raise ConnectionError("the fork server started no process")
            request = {
                "arguments": list(arguments),
                "environment": dict(environment),
                "folder": str(Path.cwd()),
                "ends_with": os.getpid() if ends_with_parent else None,
            }
            ours.sendall(json.dumps(request).encode())
        return ForkedProcess(int(pid))

    def _adopt_child(self, descriptors: list[int]) -> None:
        """Have the server fork twice; the kernel gives the orphaned grandchild to the nearest subreaper."""
        # The server sends one byte whenever it is ready for a request.
        self._control.recv(1, socket.MSG_PEEK)
        if _libc.prctl(_PR_SET_CHILD_SUBREAPER, ctypes.c_ulong(1)):
            raise OSError(ctypes.get_errno(), "cannot become a subreaper")
        try:
            self._control.recv(1)
            socket.send_fds(self._control, [b"."], descriptors)
            if not self._control.recv(1, socket.MSG_PEEK):
                raise ConnectionError("the fork server has ended")
        finally:
            # Otherwise this process would have to reap every orphan of its children.
            _libc.prctl(_PR_SET_CHILD_SUBREAPER, ctypes.c_ulong(0))

    def close(self) -> None:
        self._control.close()
        self._process.kill()
        self._process.wait()


def _program_of(module: str) -> str:
    """Return the module that `python -m` runs for this name."""
    return f"{module}.__main__" if hasattr(import_module(module), "__path__") else module


def _import_all(modules: Iterable[str]) -> None:
    gc.disable()
    for name in modules:
        import_module(_program_of(name))
    for name in _IMPORTED_LATE:
        import_module(name)
    # A collection writes to each object that it visits, which would copy the shared pages into every child.
    gc.freeze()
    gc.enable()


def _serve() -> list[int]:
    """Fork once for each request. Return only in a child, with the descriptors that were sent for it."""
    with socket.socket(fileno=os.dup(0)) as control:
        while True:
            try:
                control.sendall(b".")
                _, descriptors, _, _ = socket.recv_fds(control, 1, 3)
            except ConnectionError:
                descriptors = []
            if not descriptors:
                os._exit(0)
            if not (between := os.fork()):
                if os.fork():
                    os._exit(0)
                return descriptors
            os.waitpid(between, 0)
            for descriptor in descriptors:
                os.close(descriptor)


def _detach(line: int, *outputs: int) -> dict[str, Any]:
    """Give this child its own session and standard streams, and return its request."""
    os.setsid()
    with Path(os.devnull).open("rb") as nothing:
        os.dup2(nothing.fileno(), 0)
    for standard, output in enumerate(outputs, start=1):
        os.dup2(output, standard)
        os.close(output)
    with socket.socket(fileno=line) as owner, owner.makefile("rb") as reader:
        owner.sendall(str(os.getpid()).encode())
        request: dict[str, Any] = json.load(reader)
    if request["ends_with"] is not None:
        end_with_parent()
        if os.getppid() != request["ends_with"]:
            os._exit(0)
    return request


def _show_in_proc(command: Sequence[str], environment: Mapping[str, str]) -> None:
    """Make `ps`, `pgrep -f` and /proc show this child's command and environment instead of the server's."""
    fields = Path("/proc/self/stat").read_bytes().rpartition(b")")[2].split()
    addresses = [int(field) for field in fields[_ADDRESS_FIELDS]]
    variables = [f"{name}={value}" for name, value in environment.items()]
    for start, end, strings in zip(addresses[::2], addresses[1::2], (command, variables), strict=False):
        content = b"".join(os.fsencode(string) + b"\0" for string in strings)
        if len(content) <= end - start:
            ctypes.memmove(start, content.ljust(end - start, b"\0"), end - start)


def main() -> None:
    """Serve requests on standard input, for the modules that the arguments name."""
    _import_all(sys.argv[1:])
    # Imports may have added some.
    defaults = _start_up_variables(os.environ)
    request = _detach(*_serve())
    # After this, the C library no longer points into the memory that `_show_in_proc` overwrites.
    os.environ.clear()
    os.environ.update(defaults | request["environment"])
    # Under `sudo -u`, a process may be in a folder that it cannot enter again.
    if Path(request["folder"]) != Path.cwd():
        os.chdir(request["folder"])
    module, *sys.argv[1:] = request["arguments"]
    if not sys.argv[1:]:
        # As `prepare_service_imports` does in a new interpreter.
        exit_if_stopped()
    _show_in_proc([*python_command(module), *sys.argv[1:]], request["environment"])
    # It runs again, as `__main__`.
    sys.modules.pop(_program_of(module), None)
    runpy.run_module(module, run_name="__main__", alter_sys=True)


if __name__ == "__main__":
    main()
