"""What deployments add to `holdfast.launcher.catalogue`: jobs, secrets and memory limits."""

from dataclasses import dataclass
from typing import Final

from holdfast.launcher.catalogue import PROCESSES, Process

BANK_PORT: Final = 8700
API: Final = PROCESSES["api"]
RELAY: Final = PROCESSES["relay"]
BANK: Final = PROCESSES["bank"]
SELLERS: Final = PROCESSES["sellers"]
APPROVALS: Final = PROCESSES["approvals"]
# Not a process: the database owner and the broker's operator user, for `migrate`, `topology` and `recover`.
SET_UP: Final = Process(
    "set-up",
    "holdfast",
    "upgrades the schema and the topology",
    role="owner",
    host_port=0,
    has_shared_key=True,
    has_bank_url=True,
)

# Not a process either: a login that reads what an operator reads, but is no operator and so proposes nothing.
# The key lets it check encrypted rows, and sign checkpoints and evidence.
AUDIT: Final = Process(
    "audit", "holdfast", "runs scheduled checks", role="operator", host_port=0, has_shared_key=True
)
WEB_SERVERS: Final = ("api", "sellers", "console")
# A scheduler starts no run while the last one hangs or waits for a node, so it ends that one after this time.
JOB_DEADLINE_HOURS: Final = 5


@dataclass(frozen=True, slots=True)
class DailyJob:
    """A `holdfast` command that runs each day, at `minute` past each of `hours`."""

    name: str
    purpose: str
    arguments: tuple[str, ...]
    login: Process
    """Whose secrets it runs with."""
    hours: str
    minute: int
    has_folder: bool = False
    """Whether its last argument is a folder that must last."""
    deadline_hours: int = JOB_DEADLINE_HOURS

    @property
    def cron(self) -> str:
        return f"{self.minute} {self.hours} * * *"


# Times are local. Somewhere, a clock change skips each of the hours from 23:00 to 04:00.
JOBS: Final = (
    # Its duration grows with the ledger, so it may overrun two further nights.
    DailyJob(
        name="audit",
        purpose="checks the whole ledger",
        arguments=("audit",),
        login=AUDIT,
        hours="4",
        minute=30,
        deadline_hours=71,
    ),
    DailyJob(
        name="reconcile",
        purpose="compares the ledger with the bank",
        arguments=("reconcile",),
        login=PROCESSES["exporter"],
        hours="9",
        minute=30,
    ),
    # It writes the last recorded day, so one run a day would skip a day whose statement came late.
    DailyJob(
        name="evidence",
        purpose="writes signed safeguarding evidence",
        arguments=("safeguarding", "--evidence"),
        login=AUDIT,
        hours="4,10,16,22",
        minute=45,
        has_folder=True,
    ),
)
# The connector holds whole statements. The public servers hold up to 4,000 TLS connections.
_MEMORY_LIMITS_MIB: Final = {"bank": 2048, "api": 2048, "sellers": 2048}


def memory_limit_mib(process: Process | None) -> int:
    return _MEMORY_LIMITS_MIB.get(process.name if process else "", 512)


def secrets_of(process: Process) -> tuple[str, ...]:
    """Return the secret settings that a process's Kubernetes pods need; set-up jobs never call the bank."""
    if process.role is None:
        return ("database_url",)
    return (
        "database_url",
        "broker_url",
        "encryption_key",
        *(["bank_url"] if process.has_bank_url and process != SET_UP else []),
        *(["password_peppers"] if process.name == "payout" else []),
        *(["sellers_signing_key"] if process == SELLERS else []),
    )


def optional_secrets_of(process: Process) -> tuple[str, ...]:
    """Return the secret settings that an administrator may optionally give a process."""
    if process.role is None:
        return ("broker_management_url",)
    return (
        "old_encryption_keys",
        *(["query_database_url"] if process.name in {"query", "api"} else []),
        *(["sellers_public_key"] if process == APPROVALS else []),
        *(["api_check_url"] if process == RELAY else []),
    )


def secret_key(setting: str) -> str:
    """Return a setting's key in a Kubernetes Secret."""
    return setting.removeprefix("password_").replace("_", "-")
