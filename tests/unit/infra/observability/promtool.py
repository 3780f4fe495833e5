"""Prometheus' own checker of configurations and rules."""

import os
import shutil
import subprocess
from pathlib import Path
from typing import Any

import yaml

# It makes and deletes a database for each scenario: in memory where there is such a folder, and with
# less collecting of garbage, that takes half the time.
_IN_MEMORY = "/dev/shm"  # noqa: S108 - promtool makes folders of its own there
_QUICKLY = {"GOGC": "400", "GOMAXPROCS": "1"} | (
    {"TMPDIR": _IN_MEMORY} if os.access(_IN_MEMORY, os.W_OK) else {}
)
CHECKOUT = Path(__file__).parents[4]
OBSERVABILITY = CHECKOUT / "holdfast" / "deploy" / "files" / "monitoring"
RULES = sorted((OBSERVABILITY / "alerts").glob("*.yaml"))


def promtool(*arguments: str | Path) -> str:
    """Run promtool, assert that it succeeds, and return its output."""
    program = shutil.which("promtool")
    assert program is not None, "promtool is missing: tools/setup.sh installs Debian's prometheus"
    ran = subprocess.run(
        [program, *arguments],
        env=os.environ | _QUICKLY,
        capture_output=True,
        text=True,
        check=False,
        timeout=60,
    )
    assert ran.returncode == 0, ran.stdout + ran.stderr
    return ran.stdout


def write_yaml(path: Path, document: Any) -> Path:
    path.write_text(yaml.dump(document, Dumper=yaml.CSafeDumper))
    return path
