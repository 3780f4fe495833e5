"""Selects the RabbitMQ and PostgreSQL programs to use: installed ones, or packages that it downloads.

Both `setup.sh` and the private servers rely on this module. It uses only the standard library, because it
runs before any package is installed:

    python -m holdfast.sandbox.programs missing [broker] [database]      lists missing servers, one per line
    python -m holdfast.sandbox.programs unpack-root                      the folder of the unpacked packages
    python -m holdfast.sandbox.programs conda [broker] [database]        gets missing servers from conda-forge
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
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from holdfast.sandbox.errors import LocalServiceError

OLDEST_POSTGRES: Final = (15,)
OLDEST_RABBITMQ: Final = (3, 10)
CACHE_VARIABLE: Final = "HOLDFAST_CACHE_FOLDER"
# Names the folder of another RabbitMQ's start scripts, whose Erlang must be first on the PATH.
BROKER_VARIABLE: Final = "HOLDFAST_RABBITMQ_FOLDER"
_SHARED_FOLDER = Path("/var/tmp")  # noqa: S108 - see `_shared_cache`

# Debian and conda-forge use the same names.
_PACKAGES: Final = {"broker": "rabbitmq-server", "database": "postgresql"}
# Marks a finished conda environment, which cannot be built under another name and moved.
_COMPLETE: Final = "holdfast-complete"

# RabbitMQ's start scripts do not quote their path.
_PLAIN_PATH = re.compile(r"[A-Za-z0-9/._-]+")
_VERSION = re.compile(r"(\d+)(?:\.(\d+))?(?:\.(\d+))?")

Announce = Callable[[str], object]


@dataclass(frozen=True, slots=True)
class Programs:
    """
    Where one server's programs are.

    Attributes:
        folder: the folder of its start scripts or programs.
        version: empty if it is unknown.
        root: the folder that stands for `/` where the packages were unpacked without root; else None.
        prefix: the conda environment that Holdfast made for it, if any.
    """

    folder: Path
    version: tuple[int, ...]
    root: Path | None = None
    prefix: Path | None = None

    def environment(self) -> dict[str, str]:
        """Return the PATH and library variables that a server needs; nothing else is passed to it."""
        path = os.environ.get("PATH", os.defpath)
        if self.prefix is not None:
            path = f"{self.prefix / 'bin'}{os.pathsep}{path}"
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
    configured_folder = os.environ.get(CACHE_VARIABLE)
    if configured_folder:
        return Path(configured_folder)
    home = os.environ.get("XDG_CACHE_HOME") or os.path.join(os.path.expanduser("~"), ".cache")  # noqa: PTH111, PTH118 - Path.home raises where there is none
    usual = Path(home) / "holdfast"
    if _PLAIN_PATH.fullmatch(str(usual)) and _can_be_made(usual):
        return usual
    return _shared_cache()


def _shared_cache() -> Path:
    """Create the user's folder below /var/tmp, or exit if another user could have put programs in it."""
    folder = _SHARED_FOLDER / f"holdfast-{os.getuid()}"
    folder.mkdir(mode=0o755, exist_ok=True)
    found = folder.lstat()
    if found.st_uid != os.getuid() or found.st_mode & (stat.S_IWGRP | stat.S_IWOTH):
        raise SystemExit(f"others can write to {folder}: name a folder of your own in {CACHE_VARIABLE}")
    return folder


def unpack_root() -> Path:
    """Return the folder that Debian's packages are unpacked into, which acts as their root (`/`)."""
    return cache_folder() / "debian"


def _conda_folder() -> Path:
    # Root runs PostgreSQL as another user, who cannot enter root's home.
    is_shared = os.getuid() == 0 and not os.environ.get(CACHE_VARIABLE)
    return (_shared_cache() if is_shared else cache_folder()) / "conda"


def _conda_prefix(kind: str) -> Path | None:
    prefix = _conda_folder() / _PACKAGES[kind]
    return prefix if (prefix / _COMPLETE).is_file() else None


def wheel_folder() -> Path:
    """Return the folder of the PostgreSQL that releases before 0.7 took from PyPI; old data needs it."""
    return cache_folder() / "wheel"


def forget() -> None:
    """Delete the unpacked packages.

    The folder may be the user's own, so remove it only if it is then empty.
    """
    cache = cache_folder()
    for name in (unpack_root().name, f"{unpack_root().name}.new", wheel_folder().name, "apt"):
        shutil.rmtree(cache / name, ignore_errors=True)
    for package in _PACKAGES.values():
        shutil.rmtree(_conda_folder() / package, ignore_errors=True)
    with suppress(OSError):
        _conda_folder().rmdir()
    (cache / "unpacked-packages").unlink(missing_ok=True)
    with suppress(OSError):
        cache.rmdir()


def find_broker() -> Programs | None:
    """Return the RabbitMQ programs to start; None if none is installed or it is too old."""
    return _first_usable(_brokers(), OLDEST_RABBITMQ)


def find_database(major: str | None = None) -> Programs | None:
    """Return the PostgreSQL to start: the newest, or a given major version.

    Returns None if there is none that is recent enough.
    """
    fitting = (found for found in _databases() if major is None or found.version == _numbers(major))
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


def fetch_missing(announce: Announce, *, broker: bool, database: bool) -> None:
    """
    Download the wanted servers that are missing into the cache: Debian's packages, or else conda-forge's.

    Raises:
        LocalServiceError: a server is still missing.
    """
    wanted = [kind for kind, is_wanted in (("broker", broker), ("database", database)) if is_wanted]
    _fetch(wanted, [_unpack_from_apt, _install_from_conda], announce)


def _fetch(
    wanted: Sequence[str], sources: Sequence[Callable[[Sequence[str], Announce], str]], announce: Announce
) -> None:
    """Try each source for the missing packages; it returns the cause to report if one is still missing."""
    if not any(missing(wanted)):
        return
    causes = []
    with _locked_cache():
        for source in sources:
            if not (packages := [_PACKAGES[line.split()[0]] for line in missing(wanted)]):
                break
            causes.append(source(packages, announce))
    if still := list(missing(wanted)):
        raise LocalServiceError(
            f"no usable {' and '.join(still)}: {'; '.join(causes)}. {_advice()}, or set"
            " HOLDFAST_BROKER_URL and HOLDFAST_DATABASE_URL to your servers"
        )


@contextmanager
def _locked_cache() -> Iterator[None]:
    """Download one at a time; setup.sh takes the same lock."""
    cache_folder().mkdir(parents=True, exist_ok=True)
    lock = os.open(cache_folder(), os.O_RDONLY)
    try:
        fcntl.flock(lock, fcntl.LOCK_EX)
        yield
    finally:
        os.close(lock)


def _unpack_from_apt(packages: Sequence[str], announce: Announce) -> str:
    if not (shutil.which("apt-get") and shutil.which("dpkg")):
        return "there is no apt"
    announce(f"unpacking Debian's {' and '.join(packages)} into {unpack_root()}")
    failure = _run("bash", Path(__file__).with_name("unpack.sh"), unpack_root(), *packages)
    return failure or "this system's packages are too old"


def _install_from_conda(packages: Sequence[str], announce: Announce) -> str:
    conda = _find_conda()
    if conda is None:
        return "there is no conda or micromamba"
    for package in packages:
        prefix = _conda_folder() / package
        announce(f"installing conda-forge's {package} into {prefix}")
        shutil.rmtree(prefix, ignore_errors=True)
        channel = ("--override-channels", "--channel", "conda-forge")
        if failure := _run(conda, "create", "--yes", "--quiet", "--prefix", prefix, *channel, package):
            return failure
        (prefix / _COMPLETE).touch()
    return "conda-forge's packages do not work here"


def _find_conda() -> str | None:
    # Where these are shell functions, the variables name their programs.
    names = ("micromamba", "mamba", os.environ.get("MAMBA_EXE"), "conda", os.environ.get("CONDA_EXE"))
    for name in names:
        if name and (program := shutil.which(name)):
            return program
    return None


def _run(*command: str | Path) -> str | None:
    """Run an installer; return the end of its output if it fails."""
    done = subprocess.run(command, check=False, capture_output=True, text=True, umask=0o022)  # noqa: S603 - no shell
    if done.returncode == 0:
        return None
    return " ".join((done.stderr or done.stdout).strip().splitlines()[-2:]) or f"{command[0]} failed"


def _advice() -> str:
    if shutil.which("brew"):
        return "Run `brew install rabbitmq postgresql@17 && brew link --force postgresql@17`"
    if _find_conda() is None:
        return (
            "Install micromamba with `bash <(curl -L https://micro.mamba.pm/install.sh)` and open a new shell"
        )
    return "Put `rabbitmq-server` and `initdb` on the PATH"


def versions() -> Iterator[tuple[str, str]]:
    """Name the versions of this Python and of the servers that would be started."""
    yield "Python", platform.python_version()
    for name, found in (("RabbitMQ", find_broker()), ("PostgreSQL", find_database())):
        yield name, _dotted(found.version) if found else "none"


def _first_usable(candidates: Iterator[Programs], oldest: tuple[int, ...]) -> Programs | None:
    # If the path shows no version, assume it is usable; the server's version is checked once it runs.
    return next((found for found in candidates if not found.version or found.version >= oldest), None)


def _brokers() -> Iterator[Programs]:
    if configured_folder := os.environ.get(BROKER_VARIABLE):
        if not (script := Path(configured_folder, "rabbitmq-server")).is_file():
            raise LocalServiceError(f"{BROKER_VARIABLE}: there is no {script}")
        yield Programs(script.resolve().parent, _rabbitmq_version(script.resolve().parent))
        return
    for root in (None, unpack_root()):
        base = Path("/") if root is None else root
        folder = base / "usr/lib/rabbitmq/bin"
        if (folder / "rabbitmq-server").is_file():
            yield Programs(folder, _rabbitmq_version(folder), root)
    if prefix := _conda_prefix("broker"):
        folder = (prefix / "bin/rabbitmq-server").resolve().parent
        yield Programs(folder, _rabbitmq_version(folder), prefix=prefix)
    if on_path := shutil.which("rabbitmq-server"):
        folder = Path(on_path).resolve().parent
        # A system package puts a wrapper on the PATH, which changes to the user rabbitmq.
        if (folder / "rabbitmq-env").is_file() or not Path("/usr/lib/rabbitmq/bin").is_dir():
            yield Programs(folder, _rabbitmq_version(folder))


def _rabbitmq_version(scripts: Path) -> tuple[int, ...]:
    """Read RabbitMQ's version from the names of its folders; empty if none has it."""
    home = scripts.parent
    candidates = [*home.glob("lib/rabbitmq_server-*"), *home.glob("plugins/rabbit-*"), home]
    versioned = (path.name for path in candidates if path.name.startswith(("rabbitmq_server-", "rabbit-")))
    return max((_numbers(name.partition("-")[2]) for name in versioned), default=())


def _databases() -> Iterator[Programs]:
    for root in (None, unpack_root()):
        base = Path("/") if root is None else root
        versions = sorted(
            (base / "usr/lib/postgresql").glob("[0-9]*/bin/initdb"), reverse=True, key=_by_version
        )
        for initdb in versions:
            yield Programs(initdb.parent, _by_version(initdb), root)
    prefix = _conda_prefix("database")
    on_path = shutil.which("initdb")
    for found in (prefix and prefix / "bin/initdb", on_path, *wheel_folder().glob("*/pginstall/bin/initdb")):
        if found and (version := _postgres_version(folder := Path(found).resolve().parent)):
            yield Programs(folder, version)


def _postgres_version(folder: Path) -> tuple[int, ...]:
    """Ask the server for its major version; empty if it does not run, as in a package of client programs."""
    try:
        printed = subprocess.check_output([folder / "postgres", "--version"], text=True)  # noqa: S603 - no shell
    except OSError, subprocess.CalledProcessError:
        return ()
    return _numbers(printed.partition(") ")[2])[:1]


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
        case ["conda", *wanted]:
            try:
                _fetch(wanted, [_install_from_conda], lambda line: sys.stderr.write(f"  {line}\n"))
            except LocalServiceError as error:
                sys.exit(f"setup: {error}")
        case ["forget"]:
            forget()
        case _:
            sys.stderr.write(__doc__)
            return 2
    return 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
