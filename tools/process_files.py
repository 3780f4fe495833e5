"""Write the lists of processes in files that are not templates: the Procfile, alerts and dashboards."""

import re
from collections.abc import Mapping
from pathlib import Path
from typing import Final

from holdfast.deploy.manifests import FILES
from holdfast.launcher.catalogue import PROCESSES, Process

_PROCFILE: Final = Path(__file__).parent.parent / "Procfile"
_ALERTS: Final = FILES / "monitoring" / "alerts" / "workers.yaml"
_DASHBOARD: Final = FILES / "monitoring" / "dashboards" / "workers.json"
_ABSENT_JOBS: Final = re.compile(r'(?:( +)or absent\(up\{job="holdfast-[\w-]+", installation=""\}\)\n)+')
_WORKER_JOBS: Final = re.compile(r"holdfast-\(payment\|[\w|-]+\)")


def render(processes: Mapping[str, Process]) -> dict[Path, str]:
    """Return each file's text for these processes."""
    workers = f"holdfast-({'|'.join(name for name, one in processes.items() if one.is_worker)})"
    absent = "".join(
        rf'\1or absent(up{{job="holdfast-{name}", installation=""}})\n'
        for name, one in processes.items()
        if not one.optional
    )
    return {
        _PROCFILE: "".join(
            f"{name}: holdfast worker {name}{' --optional' if one.optional else ''}\n"
            for name, one in processes.items()
        ),
        _ALERTS: _WORKER_JOBS.sub(workers, _ABSENT_JOBS.sub(absent, _ALERTS.read_text())),
        _DASHBOARD: _WORKER_JOBS.sub(workers, _DASHBOARD.read_text()),
    }


if __name__ == "__main__":
    for path, text in render(PROCESSES).items():
        path.write_text(text)
