"""
The long-running processes, each declared once.

The launcher, `holdfast init`, the deployment files and the sandbox read this table. `make contract` writes
the Procfile and the alerts' job lists from it.
"""

import re
import sys
from collections.abc import Collection, Mapping
from dataclasses import KW_ONLY, dataclass
from typing import Final

SCALE_VARIABLE: Final = "HOLDFAST_SCALE"
_COUNT = re.compile(r"(?P<name>[A-Za-z0-9_-]+)=(?P<count>\d{1,3})")


class LaunchError(Exception):
    """A process cannot be started as requested; the message says what to change."""


@dataclass(frozen=True, slots=True)
class Process:
    """One process type; `holdfast worker NAME` runs it."""

    name: str
    module: str
    """What `python -m` runs."""
    purpose: str
    _: KW_ONLY
    role: str | None
    """The database group role, without its prefix; None if the process has no login."""
    host_port: int
    """The health and metrics port, for deployments in which all processes run on one machine."""
    has_shared_key: bool
    """Whether it gets the installation's encryption key. Other processes get a key of their own."""
    is_worker: bool = False
    """Whether it consumes queues through `workers.runtime`, and so has the workers' metrics."""
    max_replicas: int = 1
    runs_once: bool = False
    """Whether a second copy would fail."""
    has_bank_url: bool = False
    optional: bool = False
    """Whether an installation works without it."""
    enabled_by: str | None = None
    """The setting without which an optional process does not run."""

    @property
    def command(self) -> tuple[str, ...]:
        return python_command(self.module)


def _worker(
    name: str, module: str, purpose: str, *, host_port: int, max_replicas: int, has_bank_url: bool = False
) -> Process:
    return Process(
        name,
        module,
        purpose,
        role=name.replace("-", "_"),
        host_port=host_port,
        has_shared_key=True,
        is_worker=True,
        max_replicas=max_replicas,
        has_bank_url=has_bank_url,
    )


_DECLARED: Final = (
    _worker("payment", "workers.payment.worker", "books payments", host_port=9464, max_replicas=8),
    _worker(
        "bank-events",
        "workers.payment.bank_events",
        "books bank statement entries",
        host_port=9465,
        max_replicas=4,
    ),
    _worker(
        "escrow",
        "workers.escrow.worker",
        "holds money for its protection period and releases it",
        host_port=9466,
        max_replicas=8,
    ),
    _worker(
        "payout",
        "workers.payout.worker",
        "validates withdrawals and pays them",
        host_port=9467,
        max_replicas=6,
        has_bank_url=True,
    ),
    _worker("query", "workers.query.worker", "answers shops' queries", host_port=9468, max_replicas=4),
    _worker(
        "relay",
        "workers.relay.worker",
        "publishes the outbox and requeues stuck work",
        host_port=9469,
        max_replicas=4,
    ),
    Process(
        "exporter",
        "holdfast.exporter.worker",
        "exports ledger metrics",
        role="viewer",
        host_port=9470,
        has_shared_key=False,
    ),
    Process(
        "bank",
        "banks.iso20022",
        "exchanges payment files and statements with the bank",
        role="bank",
        host_port=9472,
        has_shared_key=False,
        runs_once=True,
        has_bank_url=True,
        optional=True,
        enabled_by="HOLDFAST_BANK_PROFILE",
    ),
    Process(
        "approvals",
        "holdfast.approvals.worker",
        "executes operators' approved requests",
        role="approvals",
        host_port=9471,
        has_shared_key=True,
        has_bank_url=True,
    ),
    Process(
        "webhooks",
        "workers.webhooks.worker",
        "delivers shops' events to their HTTP endpoints",
        role="webhooks",
        host_port=9475,
        has_shared_key=True,
        optional=True,
    ),
    Process(
        "console",
        "holdfast.console",
        "serves the web console",
        role=None,
        host_port=9473,
        has_shared_key=False,
        runs_once=True,
        optional=True,
    ),
    Process(
        "api",
        "holdfast.gateway",
        "serves the HTTP API for shops",
        role="api",
        host_port=9474,
        has_shared_key=False,
        optional=True,
    ),
    Process(
        "sellers",
        "holdfast.sellers",
        "serves the seller page, and sends scheduled payouts",
        role="sellers",
        host_port=9476,
        has_shared_key=False,
        optional=True,
        enabled_by="HOLDFAST_SELLERS_URL",
    ),
)
PROCESSES: Final[Mapping[str, Process]] = {process.name: process for process in _DECLARED}
# For development; it runs only if it is asked for by name, and is never deployed.
SIMULATED_BANK: Final = Process(
    "simulated-bank", "banks.simulated", "simulates a bank", role=None, host_port=0, has_shared_key=False
)
BY_NAME: Final[Mapping[str, Process]] = {**PROCESSES, SIMULATED_BANK.name: SIMULATED_BANK}


def python_command(module: str) -> tuple[str, ...]:
    """Return the command that runs a module with this Python."""
    # -P keeps the working directory, which may have its own `schemas` or `workers`, off the import path.
    return (sys.executable, "-P", "-m", module)


def find_process(name: str) -> Process:
    """
    Return the process of this name.

    Raises:
        LaunchError: no process has this name.
    """
    if name not in BY_NAME:
        raise LaunchError(f"there is no process {name!r}: choose one of {', '.join(BY_NAME)}")
    return BY_NAME[name]


def read_scale(text: str, names: Collection[str]) -> dict[str, int]:
    """
    Return how many copies of each process to run: one, unless a text like `payment=2,relay=0` names it.

    Raises:
        LaunchError: the text has another form or names another process.
    """
    counts = dict.fromkeys(sorted(names), 1)
    for part in text.replace(",", " ").split():
        found = _COUNT.fullmatch(part)
        if found is None or found["name"] not in names:
            raise LaunchError(
                f"{SCALE_VARIABLE}: {part!r} is not <name>=<number> with a name of {', '.join(sorted(names))}"
            )
        counts[found["name"]] = int(found["count"])
    return counts
