"""
Make the imports of Holdfast's own modules lazy while a command runs: most of them serve other commands.

Libraries import eagerly among themselves. SQLAlchemy, for one, fails otherwise.
"""

import sys
from typing import Final

from holdfast.cli.output import silence_logs

_OWN_PACKAGES: Final = frozenset({"accounting", "banks", "holdfast", "infra", "ledger", "schemas", "workers"})
# These run until they are stopped, so they load their code before an upgrade can replace it.
_SERVICES: Final = frozenset({"console", "demo", "run", "up", "worker"})
# Its checks have a time limit, and would blame a server for the time that their imports take.
_TIMED_COMMAND: Final = "doctor"


def import_lazily(command: str) -> None:
    """Apply to the rest of this process, unless its top-level `command` starts a service or is timed."""
    if command not in _SERVICES and command != _TIMED_COMMAND:
        sys.set_lazy_imports_filter(_may_be_lazy)
        sys.set_lazy_imports("all")


def _may_be_lazy(importer: str | None, module: str, names: tuple[str, ...] | None) -> bool:
    if not _is_own(importer or ""):
        return False
    if module == "structlog":
        # The importer is about to log, and the command has already begun.
        silence_logs()
    # A plain `import` of our own module is there for its side effect.
    return names is not None or not _is_own(module)


def _is_own(module: str) -> bool:
    return module.partition(".")[0] in _OWN_PACKAGES
