"""Runs `holdfast` commands in processes of their own; on Linux, without importing the code for each."""

import threading
from collections.abc import Mapping, Sequence
from subprocess import DEVNULL, CompletedProcess, run
from tempfile import TemporaryFile
from typing import Final

from holdfast.launcher.catalogue import python_command
from holdfast.launcher.fork_server import ForkServer
from holdfast.launcher.process_records import IS_LINUX
from holdfast.sandbox.errors import LocalServiceError

_MODULES: Final = ("holdfast", "holdfast.cli.preloaded")


class CommandRunner:
    """A fork server for commands, which runs from the first command until `close`."""

    def __init__(self) -> None:
        self._server: ForkServer | None = None
        self._starting = threading.Lock()

    def run(self, arguments: Sequence[str], environment: Mapping[str, str]) -> CompletedProcess[str]:
        """
        Run one command to its end. Variables such as PYTHONPATH must be those of the first command.

        Raises:
            LocalServiceError: it could not be started.
        """
        if not IS_LINUX:
            command = [*python_command("holdfast"), *arguments]
            return run(command, env=environment, stdin=DEVNULL, capture_output=True, text=True, check=False)  # noqa: S603 - our own
        with self._starting:
            server = self._server = self._server or ForkServer(_MODULES, environment)
        with TemporaryFile("w+") as printed, TemporaryFile("w+") as errors:
            outputs = (printed.fileno(), errors.fileno())
            try:
                child = server.fork(
                    ["holdfast", *arguments], environment, outputs=outputs, ends_with_parent=True
                )
            except OSError as error:
                self.close()
                raise LocalServiceError(f"cannot start `holdfast {arguments[0]}`: {error}") from None
            try:
                exit_code = child.wait()
            finally:
                child.terminate()
            printed.seek(0)
            errors.seek(0)
            return CompletedProcess(arguments, exit_code, printed.read(), errors.read())

    def close(self) -> None:
        with self._starting:
            if self._server is not None:
                self._server.close()
                self._server = None
