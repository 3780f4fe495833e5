"""`holdfast deploy write`: renders the files in `files/` for the processes in `processes.py`."""

import re
from collections.abc import Collection, Iterator, Mapping
from importlib.metadata import version
from pathlib import Path
from typing import Final

from jinja2 import Environment, FileSystemLoader, StrictUndefined

from accounting.actions.errors import BadUsage, CommandFailed
from holdfast.deploy.host import Host
from holdfast.deploy.processes import (
    BANK,
    BANK_PORT,
    JOB_DEADLINE_HOURS,
    JOBS,
    SET_UP,
    Job,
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
_EACH: Final[Mapping[str, Collection[Process | Job]]] = {"PROCESS": PROCESSES.values(), "JOB": JOBS}
# The image is built in a checkout, and a name with an underscore holds macros.
_NOT_WRITTEN: Final = ("Dockerfile", "_", ".")


def render_files(image: str = DEFAULT_IMAGE, host: Host | None = None) -> dict[str, str]:
    """Return each file's text by its relative path."""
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
        "processes": PROCESSES,
        "jobs": JOBS,
        "job_deadline_hours": JOB_DEADLINE_HOURS,
        "host": host or Host(),
        "memory_limit_mib": memory_limit_mib,
        "set_up": SET_UP,
        "bank_port": BANK_PORT,
        "bank_clients": [
            process.name for process in PROCESSES.values() if process.has_bank_url and process != BANK
        ],
        "alerts": {
            path.stem: path.read_text("utf-8") for path in sorted(FILES.glob("monitoring/alerts/*.yaml"))
        },
        "secrets_of": secrets_of,
        "optional_secrets_of": optional_secrets_of,
        "secret_key": secret_key,
        "variable_of": variable_of,
    }
    return dict(file for path in sorted(FILES.rglob("*")) for file in _render(templates, path))


def _render(templates: Environment, path: Path) -> Iterator[tuple[str, str]]:
    name = path.relative_to(FILES).as_posix()
    if not path.is_file() or path.name.startswith(_NOT_WRITTEN):
        return
    if path.suffix != _TEMPLATE:
        yield name, path.read_text("utf-8")
        return
    template, name = templates.get_template(name), name.removesuffix(_TEMPLATE)
    each = next((word for word in _EACH if word in name), None)
    if each is None:
        yield name, template.render()
        return
    for one in _EACH[each]:
        yield name.replace(each, one.name), template.render({each.lower(): one})


def write_files(folder: Path, *, image: str, overwrite: bool, host: Host | None = None) -> list[str]:
    """
    Write all files, and return their relative paths.

    Raises:
        CommandFailed: a file exists with other content, which may be the user's edit; nothing was written.
        OSError: the folder cannot be written.
    """
    if not _IMAGE.fullmatch(image):
        raise BadUsage("--image must be an image reference, such as registry.example.com/holdfast:1.0")
    files = render_files(image, host)
    differing = [
        name
        for name, text in files.items()
        if (folder / name).exists() and (folder / name).read_bytes() != text.encode()
    ]
    if differing and not overwrite:
        raise CommandFailed(
            f"nothing was written, because files in {folder} differ from this release's:"
            f" {', '.join(differing)}. Write to a new folder and compare, or pass --force"
        )
    for name, text in files.items():
        write_whole(folder / name, text)
    return list(files)
