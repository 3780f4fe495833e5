"""Check operators' logins, and that their requests are processed."""

from collections.abc import Iterator
from typing import Final

from sqlalchemy import Connection

from accounting.operators.store import find_operators, is_owner
from holdfast.doctor.diagnosis import Diagnosis
from holdfast.monitoring import health
from infra.postgres.deployment import is_production

_REGISTER: Final = "register each with `holdfast operator add NAME --login LOGIN --role ROLE`"
_FEW: Final = 5


def check_operators(connection: Connection) -> Iterator[Diagnosis]:
    """Report unregistered logins, the owner as an operator, void approvals and unprocessed requests."""
    # The owner acts in `migrate` and `recover`, and must not be an operator in production.
    strangers = [
        login for login in health.find_unregistered_logins(connection) if not is_owner(connection, login)
    ]
    if is_production(connection):
        for operator in find_operators(connection, standing_only=True):
            if is_owner(connection, operator.login):
                detail = f"{operator.operator} uses the database owner's login, which can bypass dual control"
                yield Diagnosis(
                    "operators", True, detail, "remove that operator, and register a personal login"
                )
    if strangers:
        detail = f"database logins that have acted but are not operators: {', '.join(strangers[:_FEW])}"
        yield Diagnosis("operators", True, detail, _REGISTER)
    else:
        yield Diagnosis("operators", True, "operators are identified by their database logins")
    yield from _stale_approvals(connection)
    waiting = health.count_overdue_requests(connection)
    if waiting:
        yield Diagnosis(
            "approvals",
            False,
            f"{waiting} operator requests have not been processed",
            "start the `approvals` process",
        )


def _stale_approvals(connection: Connection) -> Iterator[Diagnosis]:
    void = health.find_void_proposals(connection)
    if void:
        yield Diagnosis(
            "half said",
            True,
            f"these proposals are void, because their authors are not operators: {', '.join(void[:_FEW])}",
            "have a registered operator propose them again",
        )
