"""The environment files that point a shell at an installation: `. .local/env`."""

import hashlib
import os
import shlex
import sys
from collections.abc import Collection, Mapping
from pathlib import Path

from holdfast.sandbox.variables import SHOPS_API_VARIABLE, SHOPS_VARIABLE, SIMULATED_BANK_VARIABLE
from infra.files import write_whole

# Has a digest of each variable whose value an installation has generated. The shell keeps this record,
# because its variables outlast `make clean`, which deletes every file that could identify them.
_GENERATED_VARIABLE = "_HOLDFAST_GENERATED"


def write_env_file(path: Path, environment: Mapping[str, str], *, generated: Collection[str] = ()) -> None:
    """
    Write a file that a shell can source: Holdfast's variables, and the PATH to its programs.

    Args:
        path: the file.
        environment: the variables; those of other programs are left out.
        generated: the names of the variables that `without_generated` shall remove again.
    """
    variables = {
        name: value
        for name, value in environment.items()
        if name.startswith("HOLDFAST_")
        or name in {SHOPS_VARIABLE, SHOPS_API_VARIABLE, SIMULATED_BANK_VARIABLE}
    }
    digests = [_digest(name, value) for name, value in sorted(variables.items()) if name in generated]
    variables[_GENERATED_VARIABLE] = " ".join(digests)
    lines = [f"export {name}={shlex.quote(value)}" for name, value in sorted(variables.items())]
    lines.append(f'export PATH={shlex.quote(str(programs()))}:"$PATH"')
    write_whole(path, "\n".join(lines) + "\n", mode=0o600)


def without_generated(environment: Mapping[str, str]) -> dict[str, str]:
    """Return a shell's environment without the addresses and secrets that a sourced file has put there.

    What the user gave to that installation stays, and so does a variable that they have changed since.
    """
    digests = environment.get(_GENERATED_VARIABLE, "").split()
    return {
        name: value
        for name, value in environment.items()
        if name != _GENERATED_VARIABLE and _digest(name, value) not in digests
    }


def _digest(name: str, value: str) -> str:
    return hashlib.sha256(os.fsencode(f"{name}={value}")).hexdigest()[:16]


def programs() -> Path:
    """Return the folder with `python` and `holdfast`: that of the environment this runs in."""
    return Path(sys.prefix) / "bin"
