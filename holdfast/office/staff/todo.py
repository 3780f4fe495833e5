"""To-do items about operators' own requests."""

from typing import Final

from holdfast.monitoring.alert_texts import action_of
from holdfast.office.todo_list import TodoKind, cases_sql

_IS_LIVE: Final = "expires_at > statement_timestamp()"

UNPROCESSED: Final = TodoKind(
    name="unprocessed",
    rank=90,
    title="Check the approvals process",
    problem="Operators' requests are not being executed.",
    remedy=action_of("HoldfastRequestsNotExecuted"),
    is_urgent=True,
    queries=[
        cases_sql(
            f"""proposals WHERE state IN ('given', 'approved') AND {_IS_LIVE}
                AND coalesce(decided_at, proposed_at) < statement_timestamp() - interval '30 seconds'""",
            "coalesce(decided_at, proposed_at)",
            "proposal_id",
            what="'proposal'",
            id="proposal_id",
            detail="command",
        )
    ],
)
PROPOSALS: Final = TodoKind(
    name="proposals",
    rank=100,
    title="Approve or reject proposals",
    problem="They have no effect yet.",
    remedy=action_of("HoldfastProposalWaits"),
    queries=[cases_sql(f"proposals WHERE state = 'proposed' AND {_IS_LIVE}", "proposed_at", "proposal_id")],
    screen="/approvals",
)
