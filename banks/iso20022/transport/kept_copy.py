"""Copies the folder `kept` off this machine with the profile's `copy_command`, one file at a time.

The copy has a payment file and its `started` record before the upload begins, so it lacks no payment that the
bank may have. That is no proof after a restore, since its storage may have been rolled back. But operators
then need to enter only the files that it lacks.
"""

import hashlib
import json
import os
import signal
import subprocess
import tempfile
from collections.abc import Callable, Sequence
from pathlib import Path

from banks.iso20022.transport.kept_files import KeptFiles, encode_upload, list_in_batches
from banks.iso20022.transport.upload_stages import Upload
from infra.files import read_json_object, write_whole

_PROGRESS = "copied"
_TIMEOUT_SECONDS = 60
_QUOTED_CHARACTERS = 200
_TEMPORARY = (".lock", ".part", ".blanked")


def forget_copy(kept: KeptFiles) -> None:
    """Have a later command copy everything: without one, the copy falls behind, and operators delete it."""
    (kept.local / _PROGRESS).unlink(missing_ok=True)


class KeptCopy:
    """Keeps the copy up to date. Methods raise `OSError` if the command fails. Not thread-safe."""

    def __init__(self, kept: KeptFiles, command: Sequence[str]) -> None:
        self._kept = kept
        self._command = command
        self._destination = hashlib.sha256(json.dumps(command).encode()).hexdigest()
        self._progress = kept.local / _PROGRESS
        # The hidden files, which the reader of statements writes, with the version that was copied.
        self._hidden: dict[str, object] = {}
        self._listed: object = None
        self._find_uncopied()

    def _find_uncopied(self) -> None:
        """Queue what has changed since the last complete copy; everything if the command is new."""
        folder = self._kept.folder
        progress = read_json_object(self._progress)
        since_ns = progress.get("until_ns") if progress.get("destination") == self._destination else 0
        for names in list_in_batches(folder):
            self._kept.changed.update(
                name
                for name in names
                if name[0] != "."
                if not isinstance(since_ns, int) or (folder / name).stat().st_ctime_ns >= since_ns
            )

    def update(self, may_go_on: Callable[[], bool]) -> bool:
        """Copy what has changed; return False if `may_go_on` has ended that early."""
        folder = self._kept.folder
        changed = self._kept.changed
        # By the file system's clock.
        began_ns = folder.stat().st_ctime_ns
        self._survey()
        if not changed:
            return True
        # A record, NAME.upload, comes before its file: a file without one is never uploaded.
        for name in sorted(changed.copy()):
            if not may_go_on():
                return False
            changed.discard(name)
            try:
                if (folder / name).exists():
                    self._run(folder / name)
            except BaseException:
                changed.add(name)
                raise
        if not changed:
            self._save_progress(began_ns)
        return True

    def announce(self, message_id: str, started: Upload) -> None:
        """Copy a record before `kept` has it, so that a stop still holds the file while the command runs."""
        name = self._kept.upload_path(message_id).name
        # If the upload does not start after all, the next update corrects the copy.
        self._kept.changed.add(name)
        self._copy_content(name, encode_upload(started))

    def _survey(self) -> None:
        """Queue the hidden files that have changed."""
        folder = self._kept.folder
        if (version := self._kept.version()) != self._listed:
            for names in list_in_batches(folder):
                for name in names:
                    if name[0] == "." and not name.endswith(_TEMPORARY):
                        self._hidden.setdefault(name, None)
            self._listed = version
        for name, copied in [*self._hidden.items()]:
            try:
                status = (folder / name).stat()
            except FileNotFoundError:
                del self._hidden[name]
                continue
            if copied != (status.st_size, status.st_mtime_ns):
                self._hidden[name] = status.st_size, status.st_mtime_ns
                self._kept.changed.add(name)

    def _save_progress(self, until_ns: int) -> None:
        write_whole(self._progress, json.dumps({"destination": self._destination, "until_ns": until_ns}))

    def _copy_content(self, name: str, content: bytes) -> None:
        path = self._kept.local / name
        write_whole(path, content.decode(), mode=0o600)
        try:
            self._run(path)
        finally:
            path.unlink()

    def _run(self, path: Path) -> None:
        arguments = [
            argument.replace("{name}", path.name).replace("{path}", str(path)) for argument in self._command
        ]
        # The command needs none of the connector's passwords and keys.
        environment = {name: value for name, value in os.environ.items() if not name.startswith("HOLDFAST_")}
        failure = f"folders.copy_command did not copy {path.name}, so no payment file is uploaded"
        with tempfile.TemporaryFile(dir=self._kept.local) as output:
            try:
                process = subprocess.Popen(  # noqa: S603 - the operator's own command, without a shell
                    arguments,
                    stdin=subprocess.DEVNULL,
                    stdout=output,
                    stderr=output,
                    env=environment,
                    start_new_session=True,
                )
            except OSError as error:
                raise OSError(f"{failure}: {error}") from None
            try:
                exit_code = process.wait(_TIMEOUT_SECONDS)
            except subprocess.TimeoutExpired:
                # With its children, one of which could later replace a newer record.
                os.killpg(process.pid, signal.SIGKILL)
                process.wait()
                raise OSError(f"{failure}: it took more than {_TIMEOUT_SECONDS} seconds") from None
            if exit_code:
                output.seek(max(0, output.seek(0, os.SEEK_END) - _QUOTED_CHARACTERS))
                printed = " ".join(output.read().decode(errors="replace").split())
                raise OSError(f"{failure}: exit code {exit_code}: {printed}")
