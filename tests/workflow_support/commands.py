"""Run an operator command in this process, without the CLI or database logins."""

import json
from contextlib import contextmanager
from types import SimpleNamespace

from pydantic import SecretStr
from sqlalchemy import text

from accounting.actions.context import CommandSession, Context
from accounting.operators.store import find_operator, insert_operator
from holdfast.approvals.catalogue import all_commands, all_policies
from holdfast.approvals.executor import Executor
from holdfast.approvals.store import find_proposal
from holdfast.command_names import released_name
from infra.settings import Settings
from tests.workflow_support.events import fresh
from tests.workflow_support.harness import ENCRYPTION_KEY


def find_policy(arguments):
    """Return the policy of a command line; None if it has none, because it only reads."""
    words = released_name(" ".join(arguments[:3])).split()
    policies = [*all_policies().values(), *(kind.policy for kind in all_commands().values())]
    return next(
        (policy for policy in policies if policy.name.split() == words[: policy.name.count(" ") + 1]), None
    )


def execute(harness, command, *, operator="ada", approver="ben", prepares=False, **settings):
    """
    Execute a command in the harness's unit of work and return its result; `settings` override defaults.

    A command with a second call opens or approves its proposal. Any other counts as approved.
    """
    if command.policy.second_call is not None:
        settings.setdefault("encryption_key", SecretStr(ENCRYPTION_KEY))
    session = CommandSession(
        engine=harness.engine,
        settings=Settings.model_construct(**settings),
        policy=command.policy,
        why=command.reason_given,
        operator=operator,
        approver=approver if command.policy.what else None,
    )
    if prepares:
        command.prepare(session)
    with harness.transactions.begin(command.policy.name) as work:
        if command.policy.second_call is None:
            return command.execute(Context(session, work))
        return _execute_call(command, session, work)


def _execute_call(command, session, work):
    results = []

    def run(session, **_):
        results.append(command.execute(Context(session, work)))
        return results[0]

    request = _insert_request(work.connection, command, session.operator)
    in_this_work = SimpleNamespace(policy=command.policy, encode=command.encode, run=run)
    executor = Executor(session.engine, session.settings)
    executor._run_call(work.connection, request, in_this_work, command.policy.second_call, session, rule=None)
    return results[0]


def _insert_request(connection, command, name):
    """Store a request as an operator's login would; a new name is registered with every role."""
    with _as_owner(connection):
        if find_operator(connection, name, "") is None:
            insert_operator(connection, name, fresh("operator"), ("admin", "finance", "support"), by="tests")
        operator = find_operator(connection, name, "")
        number = connection.scalar(
            text("""
                INSERT INTO proposals (command, content, why, as_json, proposed_by, proposed_login,
                                       expires_at)
                VALUES (:command, CAST(:content AS jsonb), :why, false, :name, :login,
                        clock_timestamp() + interval '10 minutes')
                RETURNING proposal_id
            """),
            {
                "command": command.policy.name,
                "content": json.dumps(command.encode()),
                "why": command.why,
                "name": operator.name,
                "login": operator.login,
            },
        )
    return find_proposal(connection, number)


@contextmanager
def _as_owner(connection):
    """Leave the role of `approvals` for a block, if the transaction has taken it."""
    role = connection.scalar(text("SELECT current_setting('role')"))
    connection.exec_driver_sql("SET LOCAL ROLE NONE")
    yield
    connection.execute(text("SELECT set_config('role', :role, true)"), {"role": role})
