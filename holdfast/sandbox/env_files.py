"""The environment files that point a shell at an installation: `. .local/env`."""

import shlex
import sys
from collections.abc import Mapping
from pathlib import Path

from holdfast.sandbox.variables import SHOPS_API_VARIABLE, SHOPS_VARIABLE, SIMULATED_BANK_VARIABLE
from infra.files import write_whole


def write_env_file(path: Path, environment: Mapping[str, str]) -> None:
    """Write a file that a shell can source: Holdfast's variables, and the PATH to its programs."""
    variables = {
        name: value
        for name, value in environment.items()
        if name.startswith("HOLDFAST_")
        or name in {SHOPS_VARIABLE, SHOPS_API_VARIABLE, SIMULATED_BANK_VARIABLE}
    }
    lines = [f"export {name}={shlex.quote(value)}" for name, value in sorted(variables.items())]
    lines.append(f'export PATH={shlex.quote(str(programs()))}:"$PATH"')
    write_whole(path, "\n".join(lines) + "\n", mode=0o600)


def programs() -> Path:
    """Return the folder with `python` and `holdfast`: that of the environment this runs in."""
    return Path(sys.prefix) / "bin"
