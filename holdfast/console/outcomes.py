"""How a page learns the outcome of a request that it has queued or approved."""

from typing import Final

from accounting.errors import CommandFailed
from holdfast.approvals.api import Operator
from holdfast.approvals.store import Proposal, has_logged_action
from holdfast.console.web import Visit

# How long a page waits for the `approvals` process before it shows the request as queued.
WAIT_SECONDS: Final = 5.0
# For a command that takes longer, such as the dry run of a statement. Proxies give up after a minute.
_LONGEST_WAIT_SECONDS: Final = 45.0


def await_outcome(operator: Operator, number: int) -> Proposal | None:
    """Wait for the `approvals` process; None if the request is still queued."""
    try:
        return operator.wait(number, seconds=WAIT_SECONDS, at_most_seconds=_LONGEST_WAIT_SECONDS)
    except CommandFailed:
        return None


def has_changed(visit: Visit, number: int) -> bool:
    with visit.reading() as connection:
        return has_logged_action(connection, number)
