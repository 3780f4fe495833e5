"""Run an operator command in this process, without the CLI, logins or approval."""

from accounting.actions.context import CommandSession, Context
from infra.settings import Settings


def execute(harness, command, *, operator="ada", approver="ben", prepares=False, **settings):
    """Execute a command in the harness's unit of work and return its result; `settings` override defaults."""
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
        return command.execute(Context(session, work))
