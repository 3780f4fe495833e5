"""What `holdfast status` reports about a local installation."""

import urllib.error
import urllib.request
from dataclasses import dataclass
from pathlib import Path

from sqlalchemy import create_engine, text
from sqlalchemy.exc import SQLAlchemyError

from holdfast.launcher.supervisor import ProcessState
from holdfast.sandbox.errors import DISK_IS_FULL
from holdfast.sandbox.full_disk import has_free_space
from holdfast.sandbox.installation import Installation
from holdfast.sandbox.process_states import metrics_ports, process_states
from workers.recovery.data_loss_store import Loss, find_losses

_ANSWER_SECONDS = 2.0
# Bypass any proxy in the environment: these processes are local.
_DIRECTLY = urllib.request.build_opener(urllib.request.ProxyHandler({}))
# A process that is still waiting for its servers at start-up counts as running.
_RUNS = frozenset({ProcessState.STARTING, ProcessState.READY})


@dataclass(frozen=True, slots=True)
class ProcessStatus:
    """One supervised process; `problem` is why a running one is not ready."""

    name: str
    state: ProcessState
    crashes: int
    metrics_url: str | None
    problem: str | None


@dataclass(frozen=True, slots=True)
class Status:
    """An installation's processes, and the problems that concern all of them."""

    folder: Path
    processes: list[ProcessStatus]
    problems: list[str]
    console_url: str | None
    api_url: str | None


def read_status(installation: Installation) -> Status:
    """Ask each process whether it is ready, and the database whether it has lost data."""
    folders = installation.folders
    ports = metrics_ports(folders)
    processes = [
        ProcessStatus(
            name=name,
            state=state,
            crashes=crashes,
            metrics_url=f"http://127.0.0.1:{ports[name]}/metrics" if name in ports else None,
            problem=_unhealthy(ports[name]) if name in ports and state in _RUNS else None,
        )
        for name, (state, crashes) in process_states(folders).items()
    ]
    problems = [DISK_IS_FULL] if folders.run.exists() and not has_free_space(folders.run) else []
    problems += [
        f"data loss detected: {loss}; payouts are stopped: see `holdfast doctor`"
        for loss in (_losses(installation.database_url, installation.schema) if processes else ())
    ]
    return Status(
        folder=installation.folder,
        processes=processes,
        problems=problems,
        console_url=installation.console_url,
        api_url=installation.api_url,
    )


def _losses(database_url: str, schema: str) -> list[Loss]:
    """Return the detected data losses. An unreachable database shows in the process states instead."""
    engine = create_engine(
        "postgresql+psycopg://" + database_url.partition("://")[2],
        connect_args={"connect_timeout": int(_ANSWER_SECONDS)},
    )
    try:
        with engine.connect() as connection:
            connection.execute(text(f"SET statement_timeout = {_ANSWER_SECONDS * 1000:.0f}"))
            connection.execute(text(f'SET search_path = "{schema}"'))
            return find_losses(connection)
    except SQLAlchemyError:
        return []
    finally:
        engine.dispose()


def _unhealthy(port: int) -> str | None:
    """Return a running process's readiness problem, or None if it is ready."""
    try:
        with _DIRECTLY.open(f"http://127.0.0.1:{port}/readyz", timeout=_ANSWER_SECONDS):
            return None
    except urllib.error.HTTPError as error:
        return error.read(200).decode(errors="replace").strip()
    except OSError:
        return "does not answer"
