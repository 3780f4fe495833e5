"""Holdfast's other top-level packages have common names, and a regular package of such a name hides one."""

import sys
from importlib.util import find_spec
from pathlib import Path

_PACKAGES = ("accounting", "banks", "infra", "ledger", "schemas", "workers")


def exit_if_hidden() -> None:
    """Name a clash in one line, before an import fails with a misleading traceback."""
    for name in _PACKAGES:
        spec = find_spec(name)
        # Ours have no origin. Another distribution's `__init__.py` in our own folder hides nothing.
        if spec and spec.origin and Path(spec.origin).parent != Path(__file__).parents[1] / name:
            sys.stderr.write(
                f"holdfast: {spec.origin} hides Holdfast's package `{name}`; run `holdfast` from a virtual"
                " environment of its own, without that package on PYTHONPATH\n"
            )
            sys.exit(2)
