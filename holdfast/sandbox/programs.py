"""Selects the RabbitMQ and PostgreSQL programs to use: installed ones, or unpacked packages.

Both `setup.sh` and the private servers rely on this module. It uses only the standard library, because it
runs before any package is installed:

    python -m holdfast.sandbox.programs missing [broker] [database]      lists missing servers, one per line
    python -m holdfast.sandbox.programs unpack-root                      the folder of the unpacked packages
    python -m holdfast.sandbox.programs wheel-folder                     the folder of PostgreSQL without apt
    python -m holdfast.sandbox.programs versions                         versions of Python and the servers
    python -m holdfast.sandbox.programs forget                           deletes the unpacked packages
"""

import fcntl
import os
import platform
import re
import shutil
import stat
import subprocess
import sys
import sysconfig
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from holdfast.sandbox.errors import LocalServiceError

OLDEST_POSTGRES: Final = (15,)
OLDEST_RABBITMQ: Final = (3, 10)
CACHE_VARIABLE: Final = "HOLDFAST_CACHE_FOLDER"
# Names the folder of another RabbitMQ's start scripts, whose Erlang must be first on the PATH.
BROKER_VARIABLE: Final = "HOLDFAST_RABBITMQ_FOLDER"
_SHARED_FOLDER = Path("/var/tmp")  # noqa: S108 - see `_own_folder`

_DEBIAN_PACKAGES: Final = {"broker": "rabbitmq-server", "database": "postgresql"}

# RabbitMQ's start scripts do not quote their path.
_PLAIN_PATH = re.compile(r"[A-Za-z0-9/._-]+")
_VERSION = re.compile(r"(\d+)(?:\.(\d+))?(?:\.(\d+))?")


@dataclass(frozen=True, slots=True)
class Programs:
    """
    Where one server's programs are.

    Attributes:
        folder: the folder of its start scripts or programs.
        version: as far as the path tells it; empty where it does not.
        root: the folder that stands for `/` where the packages were unpacked without root; else None.
    """

    folder: Path
    version: tuple[int, ...]
    root: Path | None = None

    def environment(self) -> dict[str, str]:
        """Return the PATH and library variables that a server needs; nothing else is passed to it."""
        path = os.environ.get("PATH", os.defpath)
        if self.root is None:
            return {"PATH": path}
        libraries = [
            self.root / "usr/lib" / _multiarch(),
            self.root / "lib" / _multiarch(),
            self.root / "usr/lib",
        ]
        return {
            "PATH": f"{self.root / 'usr/bin'}{os.pathsep}{path}",
            "LD_LIBRARY_PATH": os.pathsep.join(map(str, libraries)),
        }

    def which(self, program: str) -> str | None:
        """Find a program that came with this server, such as `epmd`."""
        return shutil.which(program, path=self.environment()["PATH"])


def cache_folder() -> Path:
    """
    Return where unpacked packages are kept from one checkout to the next.

    HOLDFAST_CACHE_FOLDER, else the user's cache, else a folder of the user's below /var/tmp: the first that
    can be written and has a plain name.
    """
    named = os.environ.get(CACHE_VARIABLE)
    if named:
        return Path(named)
    home = os.environ.get("XDG_CACHE_HOME") or os.path.join(os.path.expanduser("~"), ".cache")  # noqa: PTH111, PTH118 - Path.home raises where there is none
    usual = Path(home) / "holdfast"
    if _PLAIN_PATH.fullmatch(str(usual)) and _can_be_made(usual):
        return usual
    return _own_folder(_SHARED_FOLDER / f"holdfast-{os.getuid()}")


def _own_folder(folder: Path) -> Path:
    """Create the folder, or exit if another user could have put programs in it."""
    folder.mkdir(mode=0o755, exist_ok=True)
    found = folder.lstat()
    if found.st_uid != os.getuid() or found.st_mode & (stat.S_IWGRP | stat.S_IWOTH):
        raise SystemExit(f"others can write to {folder}: name a folder of your own in {CACHE_VARIABLE}")
    return folder


def unpack_root() -> Path:
    """Return the folder that Debian's packages are unpacked into, which acts as their root (`/`)."""
    return cache_folder() / "debian"


def wheel_folder() -> Path:
    """Return the folder for a PostgreSQL installed from a Python wheel, on machines without apt."""
    return cache_folder() / "wheel"


def forget() -> None:
    """Delete the unpacked packages.

    The folder may be the user's own, so remove it only if it is then empty.
    """
    cache = cache_folder()
    for name in (unpack_root().name, f"{unpack_root().name}.new", wheel_folder().name, "apt"):
        shutil.rmtree(cache / name, ignore_errors=True)
    (cache / "unpacked-packages").unlink(missing_ok=True)
    with suppress(OSError):
        cache.rmdir()


def find_broker() -> Programs | None:
    """Return the RabbitMQ programs to start; None if none is installed or it is too old."""
    return _first_usable(_brokers(), OLDEST_RABBITMQ)


def find_database(major: str | None = None) -> Programs | None:
    """Return the PostgreSQL to start: the newest, or a given major version.

    Returns None if there is none that is recent enough. One whose path shows no version matches any.
    """
    fitting = (
        found
        for found in _databases()
        if major is None or not found.version or found.version == _numbers(major)
    )
    return _first_usable(fitting, OLDEST_POSTGRES)


def missing(wanted: Sequence[str]) -> Iterator[str]:
    """List each missing `broker` or `database`, with any installed version that is too old."""
    kinds = {
        "broker": ("RabbitMQ", _brokers, OLDEST_RABBITMQ),
        "database": ("PostgreSQL", _databases, OLDEST_POSTGRES),
    }
    for kind in wanted:
        name, candidates, oldest = kinds[kind]
        if _first_usable(candidates(), oldest) is None:
            old = next(candidates(), None)
            there = (
                ""
                if old is None
                else f" ({name} {_dotted(old.version)} is here, {_dotted(oldest)} is the oldest that works)"
            )
            yield f"{kind}{there}"


def unpack_missing(announce: Callable[[str], None], *, broker: bool, database: bool) -> None:
    """
    Download Debian's packages of the wanted servers that are missing, and unpack them into the cache.

    Raises:
        LocalServiceError: a server is still missing.
    """
    wanted = [kind for kind, is_wanted in (("broker", broker), ("database", database)) if is_wanted]
    packages = [_DEBIAN_PACKAGES[line.split()[0]] for line in missing(wanted)]
    if not packages:
        return
    cause = "there is no apt to download packages with"
    if shutil.which("apt-get") and shutil.which("dpkg"):
        announce(f"unpacking Debian's {' and '.join(packages)} into {unpack_root()}")
        cache_folder().mkdir(parents=True, exist_ok=True)
        # One at a time; setup.sh takes the same lock.
        lock = os.open(cache_folder(), os.O_RDONLY)
        try:
            fcntl.flock(lock, fcntl.LOCK_EX)
            script = ["bash", str(Path(__file__).with_name("unpack.sh")), str(unpack_root()), *packages]
            done = subprocess.run(script, check=False, capture_output=True, text=True)  # noqa: S603 - our own
        finally:
            os.close(lock)
        failure = " ".join(done.stderr.splitlines()[-2:])
        cause = failure if done.returncode else "this system's packages are too old"
    if still := list(missing(wanted)):
        raise LocalServiceError(
            f"no usable {' and '.join(still)}: {cause}. Install RabbitMQ and PostgreSQL, or set"
            " HOLDFAST_BROKER_URL and HOLDFAST_DATABASE_URL to your servers"
        )


def versions() -> Iterator[tuple[str, str]]:
    """Name the versions of this Python and of the servers that would be started."""
    yield "Python", platform.python_version()
    for name, found in (("RabbitMQ", find_broker()), ("PostgreSQL", find_database())):
        yield name, _dotted(found.version) if found else "none"


def _first_usable(candidates: Iterator[Programs], oldest: tuple[int, ...]) -> Programs | None:
    # If the path shows no version, assume it is usable; the server's version is checked once it runs.
    return next((found for found in candidates if not found.version or found.version >= oldest), None)


def _brokers() -> Iterator[Programs]:
    if named := os.environ.get(BROKER_VARIABLE):
        if not (script := Path(named, "rabbitmq-server")).is_file():
            raise LocalServiceError(f"{BROKER_VARIABLE}: there is no {script}")
        yield Programs(script.resolve().parent, _rabbitmq_version(script.resolve().parent))
        return
    for root in (None, unpack_root()):
        base = Path("/") if root is None else root
        folder = base / "usr/lib/rabbitmq/bin"
        if (folder / "rabbitmq-server").is_file():
            yield Programs(folder, _rabbitmq_version(folder), root)
        if root is None:
            # The system's `rabbitmq-server` on PATH is a wrapper that changes to the user rabbitmq.
            on_path = shutil.which("rabbitmq-server")
            beside = Path(on_path).resolve().parent if on_path else None
            if (
                beside is not None
                and beside.parent.name != "rabbitmq"
                and not (folder / "rabbitmq-server").is_file()
            ):
                yield Programs(beside, _rabbitmq_version(beside))


def _rabbitmq_version(scripts: Path) -> tuple[int, ...]:
    """Read RabbitMQ's version from the name of its `rabbitmq_server-*` folder; empty if there is none."""
    named = [*scripts.parent.glob("lib/rabbitmq_server-*"), scripts.parent]
    versions = [
        _numbers(path.name.removeprefix("rabbitmq_server-"))
        for path in named
        if "rabbitmq_server-" in path.name
    ]
    return max(versions, default=())


def _databases() -> Iterator[Programs]:
    for root in (None, unpack_root()):
        base = Path("/") if root is None else root
        versions = sorted(
            (base / "usr/lib/postgresql").glob("[0-9]*/bin/initdb"), reverse=True, key=_by_version
        )
        for initdb in versions:
            yield Programs(initdb.parent, _by_version(initdb), root)
        if root is None and not versions and (on_path := shutil.which("initdb")):
            yield Programs(Path(on_path).resolve().parent, ())
    # It locates its own libraries. Its version is in the metadata that pip installs next to it.
    for initdb in wheel_folder().glob("*/pginstall/bin/initdb"):
        package = initdb.parents[2]
        told = [path.name.removeprefix(f"{package.name}-") for path in package.parent.glob("*.dist-info")]
        yield Programs(initdb.parent, max(map(_numbers, told), default=())[:1])


def _by_version(initdb: Path) -> tuple[int, ...]:
    return _numbers(initdb.parent.parent.name)


def _numbers(text: str) -> tuple[int, ...]:
    match = _VERSION.match(text)
    return tuple(int(part) for part in match.groups() if part) if match else ()


def _dotted(version: tuple[int, ...]) -> str:
    return ".".join(map(str, version))


def _multiarch() -> str:
    return str(sysconfig.get_config_var("MULTIARCH") or f"{os.uname().machine}-linux-gnu")


def _can_be_made(folder: Path) -> bool:
    """Whether a folder can be created: its nearest existing ancestor must be writable."""
    above = next(path for path in (folder, *folder.parents) if path.exists())
    return above.is_dir() and os.access(above, os.W_OK | os.X_OK)


def main(arguments: Sequence[str]) -> int:
    match arguments:
        case ["missing", *wanted]:
            sys.stdout.writelines(f"{line}\n" for line in missing(wanted))
        case ["unpack-root"]:
            sys.stdout.write(f"{unpack_root()}\n")
        case ["versions"]:
            sys.stdout.writelines(f"{name} {version}\n" for name, version in versions())
        case ["wheel-folder"]:
            sys.stdout.write(f"{wheel_folder()}\n")
        case ["forget"]:
            forget()
        case _:
            sys.stderr.write(__doc__)
            return 2
    return 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
