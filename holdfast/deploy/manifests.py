"""`holdfast deploy write`: renders the files in `files/` for the processes in `processes.py`."""

import re
from collections.abc import Collection, Iterator, Mapping
from importlib.metadata import version
from pathlib import Path
from typing import Final

from jinja2 import Environment, FileSystemLoader, StrictUndefined

from accounting.errors import BadUsage, CommandFailed
from holdfast.deploy.backup import Backup
from holdfast.deploy.host import Host, is_hidden
from holdfast.deploy.identity import NAME_FILE, VHOST_FILE, Identity
from holdfast.deploy.processes import (
    BANK,
    BANK_PORT,
    JOB_DEADLINE_HOURS,
    JOBS,
    SET_UP,
    DailyJob,
    memory_limit_mib,
    optional_secrets_of,
    secret_key,
    secrets_of,
)
from holdfast.launcher.catalogue import PROCESSES, Process
from infra.files import write_whole
from infra.settings import variable_of

FILES: Final = Path(__file__).parent / "files"
DEFAULT_IMAGE: Final = f"holdfast:{version('holdfast')}"
_IMAGE: Final = re.compile(r"[a-z0-9][A-Za-z0-9._/:@-]*[A-Za-z0-9]")
_TEMPLATE: Final = ".j2"
# In a template's name, these stand for each process and each job in turn.
_EACH: Final[Mapping[str, Collection[Process | DailyJob]]] = {"PROCESS": PROCESSES.values(), "JOB": JOBS}
# The image is built in a checkout, and a name with an underscore holds macros.
_NOT_WRITTEN: Final = ("Dockerfile", "_", ".")
_UNNAMED: Final = Identity()


def render_files(
    image: str = DEFAULT_IMAGE,
    host: Host | None = None,
    identity: Identity = _UNNAMED,
    backup: Backup | None = None,
) -> dict[str, str]:
    """Return each file's text by its relative path, in the order in which to write them."""
    templates = Environment(
        loader=FileSystemLoader(FILES),
        undefined=StrictUndefined,
        trim_blocks=True,
        lstrip_blocks=True,
        keep_trailing_newline=True,
        autoescape=False,  # noqa: S701 - none of the files is HTML
    )
    templates.globals |= {
        "image": image,
        "installation": identity,
        "processes": PROCESSES,
        "jobs": JOBS,
        "job_deadline_hours": JOB_DEADLINE_HOURS,
        "host": host or Host(),
        "backup": backup,
        "is_hidden": is_hidden,
        "memory_limit_mib": memory_limit_mib,
        "set_up": SET_UP,
        "bank_port": BANK_PORT,
        "bank_clients": [
            process.name for process in PROCESSES.values() if process.has_bank_url and process != BANK
        ],
        "alerts": {
            path.stem: _read(path, identity) for path in sorted(FILES.glob("monitoring/alerts/*.yaml"))
        },
        "secrets_of": secrets_of,
        "optional_secrets_of": optional_secrets_of,
        "secret_key": secret_key,
        "variable_of": variable_of,
    }
    # These come first, so that the folder remembers its installation also after an interruption.
    remembered = {NAME_FILE: identity.name, VHOST_FILE: identity.vhost}
    files = {name: f"{value}\n" for name, value in remembered.items() if value}
    paths = [path for path in sorted(FILES.rglob("*")) if backup or not path.is_relative_to(FILES / "backup")]
    return files | dict(file for path in paths for file in _render(templates, path, identity))


def _read(path: Path, identity: Identity) -> str:
    """Return a file that is no template: Prometheus and Grafana have their own use for double braces."""
    text = path.read_text()
    if path.match("monitoring/alerts/*.yaml"):
        return identity.scope_rules(text)
    if path.match("monitoring/dashboards/*.json"):
        return identity.scope_dashboard(text)
    return text


def _render(templates: Environment, path: Path, identity: Identity) -> Iterator[tuple[str, str]]:
    name = path.relative_to(FILES).as_posix()
    if not path.is_file() or path.name.startswith(_NOT_WRITTEN):
        return
    if path.suffix != _TEMPLATE:
        yield name, _read(path, identity)
        return
    template = templates.get_template(name)
    name = name.removesuffix(_TEMPLATE)
    placeholder = next((word for word in _EACH if word in name), None)
    if placeholder is None:
        yield name, template.render()
        return
    for process_or_job in _EACH[placeholder]:
        yield (
            name.replace(placeholder, process_or_job.name),
            template.render({placeholder.lower(): process_or_job}),
        )


def write_files(
    folder: Path,
    *,
    image: str,
    overwrite: bool,
    host: Host | None = None,
    identity: Identity = _UNNAMED,
    backup: Backup | None = None,
) -> list[str]:
    """
    Write all files, and return their relative paths.

    Raises:
        CommandFailed: a file exists with other content, which may be the user's edit; nothing was written.
        OSError: the folder cannot be written.
    """
    if not _IMAGE.fullmatch(image):
        raise BadUsage("--image must be an image reference, such as registry.example.com/holdfast:1.0")
    files = render_files(image, host, identity, backup)
    differing = [
        name
        for name, text in files.items()
        if (folder / name).exists() and (folder / name).read_bytes() != text.encode()
    ]
    if differing and not overwrite:
        option = f" with --installation {identity.name}" if identity.name else ""
        raise CommandFailed(
            f"nothing was written, because files in {folder} differ from this release's:"
            f" {', '.join(differing)}. Write to a new folder{option} and compare, or pass --force"
        )
    for name, text in files.items():
        write_whole(folder / name, text, mode=0o755 if text.startswith("#!") else 0o644)
    return list(files)
