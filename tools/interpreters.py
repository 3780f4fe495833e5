"""`python -m tools.interpreters`: validate the recorded messages with every installed Python version.

Workers may run on different Python versions and must reach the same result for a message. Each version gets a
small environment with the pinned packages that `schemas/` needs.
"""

import os
import re
import subprocess
import sys
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Final

_CHECKOUT: Final = Path(__file__).parents[1]
_ENVIRONMENTS: Final = _CHECKOUT / ".local" / "interpreters"
_LOCK: Final = _CHECKOUT / "requirements/dev.lock"
_TEST: Final = "tests/unit/schemas/test_verdicts_on_every_interpreter.py"
_OLDEST_MINOR: Final = 15
# What `schemas/` imports, and pytest; with what these need.
_PACKAGES: Final = frozenset(
    {
        *("annotated-types", "iso4217", "msgspec", "pydantic", "pydantic-core", "typing-extensions"),
        *("typing-inspection", "schwifty", "pycountry", "rstr"),
        *("pytest", "iniconfig", "packaging", "pluggy", "pygments"),
    }
)


def pinned(lock: str) -> str:
    """Return the lock file's entries, with hashes, for the packages that `schemas/` needs."""
    blocks = re.finditer(r"^([a-z0-9-]+)==(?:.*\\\n)*.*\n", lock, re.MULTILINE)
    return "".join(block[0] for block in blocks if block[1] in _PACKAGES)


def interpreters() -> Mapping[int, Path]:
    """Return the oldest working interpreter of each supported Python 3 minor version."""
    working: set[tuple[int, int, Path]] = set()
    for minor, program in _candidates():
        if minor >= _OLDEST_MINOR:
            # A candidate may be a broken shim, or unable to create virtual environments.
            ask = [str(program), "-c", "import sys, venv, ensurepip; print(sys.version_info.micro)"]
            asked = subprocess.run(ask, check=False, capture_output=True, text=True)  # noqa: S603
            if asked.returncode == 0:
                working.add((minor, int(asked.stdout), program))
    found: dict[int, Path] = {}
    for minor, _, program in sorted(working):
        found.setdefault(minor, program)
    return found


def _candidates() -> Iterator[tuple[int, Path]]:
    pyenv = Path(os.environ.get("PYENV_ROOT") or "~/.pyenv").expanduser() / "versions"
    # The Python that set-up installs is not on PATH.
    running = Path(sys.base_prefix) / "bin"
    for folder in (running, *map(Path, os.get_exec_path()), *sorted(pyenv.glob("*/bin"))):
        for path in folder.glob("python3.*"):
            if named := re.fullmatch(r"python3\.(\d+)", path.name):
                yield int(named[1]), path


def _prepare(program: Path, environment: Path) -> Path:
    """Create a virtual environment with the pinned packages, unless it is up to date; return its Python."""
    wanted = pinned(_LOCK.read_text())
    python, requirements = environment / "bin" / "python", environment / "requirements.txt"
    if not requirements.exists() or requirements.read_text() != wanted:
        subprocess.run([program, "-m", "venv", "--clear", environment], check=True)  # noqa: S603
        part = environment / "requirements.new"
        part.write_text(wanted)
        install = ("install", "--quiet", "--require-hashes", "--no-deps", "--no-compile", "-r", str(part))
        subprocess.run([python, "-m", "pip", *install], check=True)  # noqa: S603
        part.rename(requirements)
    return python


def _validates_identically(python: Path) -> bool:
    # Without the checkout's own settings and fixtures, which need every package.
    alone = ["-c", os.devnull, "--rootdir", str(_CHECKOUT), "--noconftest", "-p", "no:cacheprovider"]
    done = subprocess.run(  # noqa: S603 - our own test
        [python, "-m", "pytest", "--quiet", *alone, _TEST],
        check=False,
        cwd=_CHECKOUT,
        env=os.environ | {"PYTHONPATH": str(_CHECKOUT)},
    )
    return done.returncode == 0


def main() -> int:
    """Return 0 if every version reproduces the recorded results, else 1."""
    different = []
    for minor, program in interpreters().items():
        name = f"3.{minor}"
        sys.stdout.write(f"Python {name}:\n")
        sys.stdout.flush()
        if not _validates_identically(_prepare(program, _ENVIRONMENTS / name)):
            different.append(name)
    if different:
        sys.stderr.write(
            f"these versions validate recorded messages differently: Python {', '.join(different)}\n"
        )
    return 1 if different else 0


if __name__ == "__main__":
    sys.exit(main())
