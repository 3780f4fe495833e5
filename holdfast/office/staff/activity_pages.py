"""The console's activity page: the log of operators' actions, and the last audit."""

from typing import Final

from starlette.responses import Response

from accounting.actions.kinds import SubjectKind
from holdfast.console.changes import describe_action
from holdfast.console.web import Visit, page
from holdfast.office.action_log import find_actions, read_audits


def show_activity(visit: Visit) -> Response:
    operator = visit.query.get("operator", "").strip() or None
    subject = visit.query.get("subject") or None
    kind = SubjectKind.__members__.get(visit.query.get("kind", "").upper())
    with visit.reading() as connection:
        actions = find_actions(
            connection, operator=operator, subject=subject, kind=kind, after=visit.query.get("after")
        )
        audits = read_audits(connection)
    return visit.render(
        "activity",
        actions=actions,
        audits=audits,
        operator=operator,
        subject=subject,
        describe=describe_action,
    )


ROUTES: Final = (page("/activity", show_activity),)
