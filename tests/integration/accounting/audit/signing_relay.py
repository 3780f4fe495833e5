"""A relay that signs the hash chain."""

from pathlib import Path
from types import SimpleNamespace
from typing import cast

from tests.workflow_support.harness import Harness
from workers.runtime.process import WorkerProcess


def a_relay(harness: Harness, folder: Path) -> WorkerProcess:
    settings = SimpleNamespace(chain_export_folder=folder, chain_head_seconds=0.000001)
    return cast(
        "WorkerProcess", SimpleNamespace(engine=harness.engine, vault=harness.vault, settings=settings)
    )
