"""
Runs the `holdfast` command as production does: under operators' own logins, and through `approvals`.

A test writes one command line, and its names choose the logins:

- `--operator` or `--by` names who submits it; the default is `$USER`.
- If it becomes a proposal, `--second-operator` approves it, and the test gets the approval's output.
- If it becomes a proposal and names no approver, the proposal is withdrawn. The test gets the refusal that
  the same command gives with typed names, so both ways must agree that one operator is not enough.

A test marked `typed_names` runs as before `migrate --finalize`: as the owner, with names taken on trust.
"""

import os
import re
from contextlib import ExitStack, closing, contextmanager, suppress
from itertools import pairwise
from threading import current_thread, main_thread

import psycopg
import pytest
from psycopg import sql
from sqlalchemy import event, text

from accounting.actions.policy import Approval
from accounting.actions.store import Action, record_actions
from accounting.errors import Deferred
from accounting.journal.safeguard_log import has_changed_safeguards
from accounting.operators.store import enforce_logins, insert_operator
from holdfast.approvals import store
from holdfast.approvals.api import Operator
from holdfast.approvals.catalogue import all_policies
from holdfast.approvals.executor import Executor
from holdfast.command_names import released_name
from infra.postgres.roles import grant_roles, role_name
from infra.settings import Settings, load_settings
from ledger.names import is_same_person
from tests.workflow_support.events import fresh
from tests.workflow_support.harness import database_engine
from tests.workflow_support.kept_sessions import KeptSessions
from tests.workflow_support.shortcuts import cheap_verifier

_URL = "HOLDFAST_DATABASE_URL"
_ROLES = ("admin", "finance", "support")
_LIMIT_MINOR = Settings.model_fields["claim_second_name_above_minor"].default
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

    def enforce(self):
        is_first = self._approvals is None
        if is_first:
            event.listen(self.engine, "commit", _explain_fixtures)
            self._leaving.callback(event.remove, self.engine, "commit", _explain_fixtures)
            self._approvals = self._leaving.enter_context(database_engine(self._login("approvals")[1]))
        with self.engine.begin() as connection:
            enforce_logins(connection, production=False, alone=False, bound_minor=_LIMIT_MINOR)
            if is_first:
                grant_roles(connection)

    def trust_typed_names(self):
        """Undo `enforce`, if an earlier test of the module called it."""
        if self._approvals is not None:
            with self.engine.begin() as connection:
                connection.execute(text("UPDATE deployment SET proven_since = NULL"))

    def url_of(self, name):
        """Return an operator's database URL; a new name is registered with every role."""
        if name not in self._urls:
            login, self._urls[name] = self._login("operator")
            with self.engine.begin() as connection:
                insert_operator(connection, name, login, _ROLES, by="tests")
        return self._urls[name]

    def execute_requests(self):
        """Do the work of the `approvals` process, in this thread and with the test's settings."""
        executor = Executor(self._approvals, load_settings())
        with self._approvals.connect().execution_options(isolation_level="AUTOCOMMIT") as connection:
            while (request := store.find_next(connection, [])) is not None:
                # It is taken again until the other process has answered.
                with suppress(Deferred):
                    executor.take(request)

    def _login(self, role):
        login = fresh(role)
        password = fresh("password")
        name = sql.Identifier(login)
        create = sql.SQL("CREATE ROLE {} LOGIN PASSWORD {} IN ROLE {}")
        self._as_owner(create.format(name, cheap_verifier(password), sql.Identifier(role_name(role))))
        self._leaving.callback(self._as_owner, sql.SQL("DROP ROLE {}").format(name))
        return login, f"postgresql://{login}:{password}@{self.owner_url.partition('@')[2]}"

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
    """Runs commands with `run(url, *arguments, stdin=…)`; as the owner until `log_in` is called."""

    def __init__(self, run):
        self._run = run
        self._logins = None

    def log_in(self, logins: Logins):
        logins.enforce()
        self._logins = logins

    def __call__(self, *arguments, stdin=""):
        # The login is chosen in the environment, which threads share.
        assert self._logins is None or current_thread() is main_thread(), "mark a race as `typed_names`"
        if self._logins is None or os.environ.get(_URL) != self._logins.owner_url or _needs_owner(arguments):
            return self._run(*arguments, stdin=stdin)
        arguments = tuple(word for argument in arguments for word in _split_name_option(argument))
        maker = _name_after(arguments, "--operator", "--by") or os.environ["USER"]
        approver = _name_after(arguments, "--second-operator")
        if approver is not None and not is_same_person(maker, approver):
            at = arguments.index("--second-operator")
            arguments = arguments[:at] + arguments[at + 2 :]
        with self._as(maker) as outcomes:
            ran = self._run(*arguments, stdin=stdin)
        # A command with a second call, like `withdrawal approve`, is approved by the test's next command.
        if not outcomes or outcomes[-1].state != "proposed" or outcomes[-1].topic is not None:
            return ran
        number = str(outcomes[-1].proposal_id)
        if approver is None:
            return self._refuse(maker, number, arguments, stdin)
        with self._as(approver):
            return self._run("proposal", "approve", number, *{"--json"}.intersection(arguments))

    def approved(self, *arguments):
        """Run a command that needs a second operator only where logins are enforced."""
        return self(*arguments, *(("--second-operator", "ben") if self._logins else ()))

    def as_operator(self, name, *arguments):
        """Run a command under an operator's login, and leave its proposal open if it becomes one."""
        with self._as(name):
            return self._run(*arguments)

    def _refuse(self, maker, number, arguments, stdin):
        with self._as(maker):
            assert self._run("proposal", "reject", number).exit_code == 0
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(Operator, "is_identified", lambda *_: False)
            refused = self._run(*arguments, stdin=stdin)
        assert refused.exit_code == _BAD_USAGE, "it needs an approver with logins, but not with typed names"
        return refused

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


def _needs_owner(arguments):
    words = released_name(" ".join(arguments[:3])).split()
    owners = (name for name, policy in all_policies().items() if policy.approval is Approval.OWNER)
    return any(name.split() == words[: name.count(" ") + 1] for name in (*owners, "migrate"))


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
