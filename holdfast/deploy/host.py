"""What the systemd units must know about one machine: its programs, its TLS files and the bank's folders."""

import os
import re
import sys
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Final

from accounting.errors import BadUsage
from banks.iso20022.profile import BadProfile, Folders, Profile, read_profile
from holdfast.deploy.processes import BANK, WEB_SERVERS
from holdfast.deploy.secret_files import SETTINGS, SecretFiles
from infra.settings import variable_of

BANK_STATE: Final = Path("/var/lib/holdfast-bank")
DEFAULT_PROGRAMS: Final = Path("/opt/holdfast/venv/bin")
# ProtectHome= and PrivateTmp= replace these with empty folders.
_HIDDEN: Final = ("/home", "/root", "/run/user", "/tmp", "/var/tmp")  # noqa: S108
# Unit files give a meaning to spaces, quotes, colons, `%` and `$`.
_PLAIN_PATH: Final = re.compile(r"/[\w/.@+=,-]*")


@dataclass(frozen=True, slots=True)
class Host:
    """The defaults are those of an installation without TLS files, whose bank folders are in `BANK_STATE`."""

    folder: Path = Path("/etc/holdfast")
    tls_files: Mapping[str, tuple[Path, Path]] = field(default_factory=dict)
    """Each web server's certificate and key."""
    bank_folders: Sequence[Path] = ()
    """What the connector writes to outside `BANK_STATE`."""
    bank_incoming: Path = BANK_STATE / "in"
    programs: Path = DEFAULT_PROGRAMS
    """The folder with `holdfast` and `python`."""


def is_hidden(path: Path) -> bool:
    """Whether the units' sandbox hides this absolute path."""
    return any(path.is_relative_to(folder) for folder in _HIDDEN)


def running_environment_problem() -> str | None:
    """Return why a unit cannot start the Python environment that runs this command; None if it can."""
    python = Path(sys.executable)
    programs = python.parent
    if not _PLAIN_PATH.fullmatch(str(programs)):
        return f"{programs} has characters other than letters, digits and /._@+=,-"
    for path in (programs, programs.resolve(), python.resolve(), Path(sys.base_prefix).resolve()):
        if is_hidden(path):
            return f"their sandbox hides {path}"
    missing = [name for name in ("holdfast", "python") if not (programs / name).exists()]
    return f"there is no {programs / missing[0]}" if missing else None


def read_host(folder: Path) -> Host:
    """
    Read the folder that `holdfast init` wrote, and the bank's profile that it names.

    The programs are those of the running environment, if a unit can start them. Symbolic links are kept,
    because a virtual environment's `python` is a link to an interpreter that lacks its packages.

    Raises:
        BadUsage: it is another folder, the profile is invalid, or a unit file cannot name a path.
    """
    files = SecretFiles(plain_path(folder.absolute(), "--env-dir"))
    if not files.path(SETTINGS).exists():
        raise BadUsage(f"--env-dir: there is no {files.path(SETTINGS)}; run `holdfast init` first")
    tls_files = {}
    for name in WEB_SERVERS:
        settings = f"{name}_tls_certificate", f"{name}_tls_key"
        given = {setting: files.get(name, setting) for setting in settings}
        paths = [plain_path(Path(path), variable_of(setting)) for setting, path in given.items() if path]
        if len(paths) == len(settings):
            tls_files[name] = paths[0], paths[1]
    programs = DEFAULT_PROGRAMS if running_environment_problem() else Path(sys.executable).parent
    host = Host(files.folder, tls_files, programs=programs)
    found = find_profile(files)
    if found is None:
        return host
    profile_path, profile = found
    folders = profile.folders
    writable = [
        plain_path(bank_folder, f"{profile_path}: folders") for bank_folder in _find_writable(folders)
    ]
    return replace(
        host, bank_folders=writable, bank_incoming=plain_path(folders.incoming, f"{profile_path}: folders.in")
    )


def find_profile(files: SecretFiles) -> tuple[Path, Profile] | None:
    """Return the connector's profile and its path, if there is one; raise `BadUsage` if it is invalid."""
    path = files.get(BANK.name, "bank_profile")
    try:
        return None if path is None else (Path(path), read_profile(Path(path)))
    except BadProfile as error:
        raise BadUsage(f"the bank's profile {path}: {error}") from None


def _find_writable(folders: Folders) -> list[Path]:
    """Return the fewest folders that cover the connector's."""
    # Each writable folder is a mount of its own, and a file cannot be renamed from one mount to another.
    renamed_between = (folders.incoming, folders.done, folders.refused)
    common = Path(os.path.commonpath([folder.resolve() for folder in renamed_between]))
    if common == common.parent:
        raise BadUsage("the bank's folders `in`, `done` and `refused` must be inside one folder other than /")
    wanted = {BANK_STATE, common, folders.out.resolve(), folders.kept.resolve()}
    return sorted(folder for folder in wanted - {BANK_STATE} if wanted.isdisjoint(folder.parents))


def plain_path(path: Path, source: str) -> Path:
    """Return a path that units and scripts can name without quoting, or raise `BadUsage`."""
    if not _PLAIN_PATH.fullmatch(str(path)):
        raise BadUsage(f"{source}: {path} must be an absolute path of letters, digits and /._@+=,-")
    return path
