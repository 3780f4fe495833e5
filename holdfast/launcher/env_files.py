"""Each process's settings from a folder: `settings.env` for all, then `NAME.env`."""

import os
from collections.abc import Mapping
from io import StringIO
from pathlib import Path

from dotenv.parser import parse_stream

from holdfast.launcher.catalogue import LaunchError, find_process
from infra.files import BadText, read_text, write_whole

_SHARED = "settings.env"


class NotConfigured(LaunchError):
    """An optional process lacks its file or the setting that enables it."""


def read_variables(name: str, folder: Path | None) -> dict[str, str]:
    """
    Return the variables that a process gets on top of the inherited environment.

    Raises:
        NotConfigured: the process is optional and not set up.
        LaunchError: the name is unknown, or a file is missing or malformed.
    """
    process = find_process(name)
    variables: dict[str, str] = {}
    if folder is not None:
        # Unlike `Path.exists`, this reports a folder that is missing or closed to this user.
        try:
            present = {path.name for path in folder.iterdir()}
        except OSError as error:
            raise LaunchError(f"cannot read the folder {folder}: {error.strerror}") from None
        process_file = folder / f"{name}.env"
        if process.optional and process_file.name not in present:
            raise NotConfigured(f"{name} is not configured: there is no {process_file}")
        if _SHARED in present:
            variables |= read_file(folder / _SHARED)
        variables |= read_file(process_file)
    if process.enabled_by and not (os.environ | variables).get(process.enabled_by):
        raise NotConfigured(f"{name} is not configured: {process.enabled_by} is not set")
    return variables


def write_folder(folder: Path, shared: Mapping[str, str], own: Mapping[str, Mapping[str, str]]) -> None:
    """Write the variables of all processes, and each one's own, in files that only their owner can read."""
    folder.mkdir(mode=0o700, exist_ok=True)
    files = {_SHARED: shared} | {f"{name}.env": variables for name, variables in own.items()}
    for file, variables in files.items():
        lines = [f'{name}="{_escaped(value)}"\n' for name, value in sorted(variables.items())]
        write_whole(folder / file, "".join(lines), mode=0o600)


def _escaped(value: str) -> str:
    return value.replace("\\", "\\\\").replace('"', '\\"')


def read_file(path: Path) -> dict[str, str]:
    """Return a file's variables; raises `LaunchError`, which never quotes a line."""
    try:
        text = read_text(path)
    except OSError as error:
        raise LaunchError(f"cannot read {path}: {error.strerror}") from None
    except BadText as error:
        raise LaunchError(f"cannot read {path}: {error}") from None
    variables = {}
    # `dotenv_values` would skip a malformed line, and the process would run without that setting.
    for line in parse_stream(StringIO(text)):
        if line.key is not None and line.value is not None:
            variables[line.key] = line.value
        elif line.error or line.key is not None:
            raw = line.original.string
            number = line.original.line + raw[: len(raw) - len(raw.lstrip())].count("\n")
            raise LaunchError(f"{path}, line {number}: expected NAME=value")
    return variables
