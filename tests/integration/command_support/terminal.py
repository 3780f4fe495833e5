"""
Runs the `holdfast` command as production does: under operators' own logins, and through `approvals`.

A test writes one command line, and its names choose the logins:

- `--operator` or `--by` names who submits it; the default is `$USER`.
- `--second-operator` names who approves it if it becomes a proposal; the test gets the approval's output.
  The option itself reaches only the owner's commands.
- If it becomes a proposal and names no approver, the proposal is withdrawn. The test gets the exit code 2
  and the reason why `approvals` asked for a second operator.
"""

import os
import re
import sys
from contextlib import ExitStack, closing, contextmanager, suppress
from itertools import pairwise
from threading import current_thread, main_thread
from urllib.parse import urlsplit

import psycopg
import pytest
from psycopg import sql
from sqlalchemy import event

from accounting.actions.approval_limits_store import insert_default_bounds
from accounting.actions.policy import Approval, Resource
from accounting.actions.store import Action, record_actions
from accounting.errors import Deferred
from accounting.journal.safeguard_log import has_changed_safeguards
from accounting.operators.store import find_operator, insert_operator
from holdfast.approvals import store
from holdfast.approvals.api import Operator
from holdfast.approvals.executor import Executor
from infra.postgres.roles import role_name
from infra.settings import load_settings
from tests.integration.command_support.command_runs import Ran
from tests.workflow_support.commands import find_policy
from tests.workflow_support.events import fresh
from tests.workflow_support.harness import database_engine
from tests.workflow_support.kept_sessions import KeptSessions
from tests.workflow_support.shortcuts import cheap_verifier

_URL = "HOLDFAST_DATABASE_URL"
_ROLES = ("admin", "finance", "support")
# Up to this amount, clawbacks and the like need no approver.
_LIMIT_MINOR = 100_000
_NAME = re.compile(r"[a-z]+")
_BAD_USAGE = 2


class Logins:
    """The operators of one module's database, and the login of its `approvals` process."""

    def __init__(self, database_url, engine, leaving: ExitStack):
        self.owner_url = database_url
        self.engine = engine
        self._leaving = leaving
        self._urls = {}
        self._approvals = None
        self.sessions = leaving.enter_context(closing(KeptSessions()))

    def open(self):
        """Prepare a migrated database, once."""
        if self._approvals is not None:
            return
        event.listen(self.engine, "commit", _explain_fixtures)
        self._leaving.callback(event.remove, self.engine, "commit", _explain_fixtures)
        self._approvals = self._leaving.enter_context(database_engine(self._login("approvals")))
        with self.engine.begin() as connection:
            insert_default_bounds(connection, _LIMIT_MINOR)

    def url_of(self, name):
        """Return an operator's database URL; a new name is registered with every role."""
        with self.engine.begin() as connection:
            known = find_operator(connection, name, "")
            if name not in self._urls:
                # `execute` registers operators without creating their logins.
                self._urls[name] = self._login("operator", known and known.login)
            # The fixture `staff` removes all others.
            if known is None:
                insert_operator(connection, name, urlsplit(self._urls[name]).username, _ROLES, by="tests")
        return self._urls[name]

    def execute_requests(self):
        """Do the work of the `approvals` process, in this thread and with the test's settings."""
        executor = Executor(self._approvals, load_settings())
        with self._approvals.connect().execution_options(isolation_level="AUTOCOMMIT") as connection:
            while (request := store.find_next(connection, [])) is not None:
                # It is taken again until the other process has answered.
                with suppress(Deferred):
                    executor.take(request)

    def _login(self, role, login=None):
        login = login or fresh(role)
        password = fresh("password")
        name = sql.Identifier(login)
        create = sql.SQL("CREATE ROLE {} LOGIN PASSWORD {} IN ROLE {}")
        self._as_owner(create.format(name, cheap_verifier(password), sql.Identifier(role_name(role))))
        self._leaving.callback(self._as_owner, sql.SQL("DROP ROLE {}").format(name))
        return f"postgresql://{login}:{password}@{self.owner_url.partition('@')[2]}"

    def _as_owner(self, statement):
        with psycopg.connect(self.owner_url, autocommit=True) as connection:
            connection.execute(statement)


def _explain_fixtures(connection):
    """Log an action for a test's own SQL on shops, keys or limits, which the audit would report otherwise."""
    # A handler's transaction runs under its worker's role, which may not read that log.
    connection.exec_driver_sql("SET LOCAL ROLE NONE")
    if has_changed_safeguards(connection):
        record_actions(connection, [Action("tests", "fixture_written", "a fixture")])


class Terminal:
    """Runs commands with `run(*arguments, stdin=…)`; as the owner until `log_in` or an operator's command."""

    def __init__(self, run, owner_url, find_logins):
        self._run = run
        self._owner_url = owner_url
        self._find_logins = find_logins
        self._logins = None

    def log_in(self):
        self._logins = self._find_logins()
        self._logins.open()

    def __call__(self, *arguments, stdin=""):
        policy = find_policy(arguments)
        approval = policy and policy.approval
        if os.environ.get(_URL) != self._owner_url or approval is Approval.OWNER:
            return self._run(*arguments, stdin=stdin)
        if self._logins is None:
            if approval in {None, Approval.BROKER}:
                return self._run(*arguments, stdin=stdin)
            self.log_in()
        # The login is chosen in the environment, which threads share.
        assert current_thread() is main_thread(), "race with `execute` instead"
        arguments = tuple(word for argument in arguments for word in _split_name_option(argument))
        maker = _name_after(arguments, "--operator", "--by") or os.environ["USER"]
        approver = _name_after(arguments, "--second-operator")
        if approver is not None:
            at = arguments.index("--second-operator")
            arguments = arguments[:at] + arguments[at + 2 :]
        with self._as(maker) as outcomes, _approval_reasons() as reasons:
            ran = self._run(*arguments, stdin=stdin)
        # A command with a second call, like `withdrawal approve`, is approved by the test's next command.
        if not outcomes or outcomes[-1].state != "proposed" or outcomes[-1].topic is not None:
            return ran
        number = str(outcomes[-1].proposal_id)
        if approver is None:
            assert self.as_operator(maker, "proposal", "reject", number).exit_code == 0
            return Ran(_BAD_USAGE, "", f"holdfast: {reasons[-1]}\n")
        with self._as(approver):
            return self._run("proposal", "approve", number, *{"--json"}.intersection(arguments))

    def approved(self, *arguments):
        """Run a command, and have ben approve it."""
        return self(*arguments, "--second-operator", "ben")

    def as_operator(self, name, *arguments):
        """Run a command under an operator's login, and leave its proposal open if it becomes one."""
        with self._as(name):
            return self._run(*arguments)

    @contextmanager
    def _as(self, name):
        """Use an operator's login; yield the outcomes of the requests that are submitted meanwhile."""
        outcomes = []
        wait = Operator.wait

        def execute_and_wait(operator, number, **options):
            self._logins.execute_requests()
            outcomes.append(wait(operator, number, **options))
            return outcomes[-1]

        with pytest.MonkeyPatch.context() as patch, self._logins.sessions.in_use():
            patch.setenv(_URL, self._logins.url_of(name))
            patch.setattr(Operator, "wait", execute_and_wait)
            yield outcomes


@contextmanager
def _approval_reasons():
    """Yield the `ApprovalRequired` errors for which requests become proposals meanwhile."""
    reasons = []
    propose = Executor._propose

    def note_and_propose(*arguments):
        reasons.append(sys.exception())
        propose(*arguments)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(Executor, "_propose", note_and_propose)
        yield reasons


def uses_broker(arguments):
    """Whether a command line connects to the broker, itself or through `approvals`."""
    policy = find_policy(arguments)
    if policy is None:
        return not {"doctor", "topology"}.isdisjoint(arguments[:1])
    return Resource.BROKER in policy.uses or policy.approval is Approval.BROKER


def _split_name_option(argument):
    """Return `--by=ada` as two words, and any other argument as one."""
    option, is_joined, name = argument.partition("=")
    return (
        (option, name) if is_joined and option in {"--operator", "--by", "--second-operator"} else (argument,)
    )


def _name_after(arguments, *options):
    """Return the name given to one of these options; None if there is none, or a test has spoiled it."""
    names = [value for option, value in pairwise(arguments) if option in options]
    return names[-1] if names and _NAME.fullmatch(names[-1]) else None
