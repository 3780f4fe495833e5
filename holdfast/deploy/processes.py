"""What deployments add to `holdfast.launcher.catalogue`: the set-up job, and each process's secrets."""

from typing import Final

from holdfast.launcher.catalogue import PROCESSES, Process

BANK_PORT: Final = 8700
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
    )


def secret_key(setting: str) -> str:
    """Return a setting's key in a Kubernetes Secret."""
    return setting.removeprefix("password_").replace("_", "-")
