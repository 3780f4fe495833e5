"""
A pytest plugin that keeps forced colours out of the output that tests read, also that of subprocesses.

Typer and structlog read these variables when they are imported, so this must run before `conftest.py`.
pytest's own report follows `--color`.
"""

import os

for name in ("GITHUB_ACTIONS", "FORCE_COLOR", "PY_COLORS", "TTY_COMPATIBLE"):
    os.environ.pop(name, None)
