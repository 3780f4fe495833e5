"""Operators who run commands under their own logins."""

import re
import shlex
from contextlib import closing, redirect_stderr, redirect_stdout
from io import StringIO

import pytest

from accounting.audit.invariants.operators import CHECKS
from holdfast.approvals.api import Operator
from holdfast.cli import app as cli
from holdfast.cli.app import main
from infra.settings import load_settings
from tests.integration.command_support.command_runs import Ran
from tests.workflow_support.events import fresh
from tests.workflow_support.harness import database_engine
from tests.workflow_support.kept_sessions import KeptSessions
from tests.workflow_support.schemas import in_schema

ROLES = ["support", "finance", "admin"]
[_TWO_LOGINS] = [check for check in CHECKS if check.name == "two_logins_agreed"]
KEY = "HOLDFAST_ENCRYPTION_KEY"


class Terminal(StringIO):
    def isatty(self):
        return True


class Staff:
    """ada and ben have every role, and sam only `support`."""

    def __init__(self, office, folder=None):
        self.office = office
        self.harness = office.harness
        self.folder = folder
        self.ada = office.ada
        self.ben = office.ben
        self.sam = office.sam
        self._spare = office.a_login("eve")
        self._browsers = {}
        self._engines = {}
        self._sessions = office.leaving.enter_context(closing(KeptSessions()))

    def run(self, who, *arguments, stdin="", stream=StringIO, audited=False):
        """Run a command; with `audited`, the audit follows it (workflow_support/audited_commands.py)."""
        with (
            pytest.MonkeyPatch.context() as patch,
            self._sessions.in_use(),
            redirect_stdout(stream()) as out,
            redirect_stderr(stream()) as err,
        ):
            patch.setenv("HOLDFAST_DATABASE_URL", who.url)
            patch.setattr("sys.stdin", stream(stdin))
            exit_code = (cli.main if audited else main)([str(argument) for argument in arguments])
        return Ran(exit_code, out.getvalue(), err.getvalue())

    def run_printed(self, who, line, **options):
        program, *arguments = shlex.split(line)
        assert program == "holdfast"
        return self.run(who, *arguments, **options)

    def propose(self, who, *arguments, stdin=""):
        """Run a command that must become a proposal; return its number and the line that approves it."""
        ran = self.run(who, *arguments, stdin=stdin)
        assert ran.exit_code == 0, ran.err
        text = ran.json["message"] if ran.out.startswith("{") else ran.out
        printed = re.search(r"runs: (holdfast proposal approve (\d+))$", text, re.MULTILINE)
        assert printed, ran.out
        return int(printed[2]), printed[1]

    def operator(self, who):
        """Return the API that the command line and the console call, on a connection that stays open."""
        if who.login not in self._engines:
            self._engines[who.login] = self.office.leaving.enter_context(database_engine(who.url))
        with pytest.MonkeyPatch.context() as patch:
            patch.setenv("HOLDFAST_DATABASE_URL", who.url)
            return Operator(self._engines[who.login], load_settings())

    def browser(self, who):
        if who.login not in self._browsers:
            self._browsers[who.login] = self.office.leaving.enter_context(self.office.logged_in(who))
        return self._browsers[who.login]

    def hire(self):
        """Register a new operator with every role, on the login of the last one, who is removed."""
        name = fresh("eve")
        spare = self._spare
        self.harness.execute(
            "UPDATE operators SET removed_at = now() WHERE login = :login AND removed_at IS NULL",
            login=spare.login,
        )
        self.harness.execute(
            "INSERT INTO operators (name, person, login, roles, added_by)"
            " VALUES (:name, :name, :login, :roles, '')",
            name=name,
            login=spare.login,
            roles=ROLES,
        )
        return type(spare)(name, spare.login, spare.password, spare.url)

    def expire(self, number):
        self.harness.execute("UPDATE proposals SET expires_at = now() WHERE proposal_id = :id", id=number)

    def state_of(self, number):
        return self.harness.value("SELECT state FROM proposals WHERE proposal_id = :id", id=number)

    def unapproved(self):
        """Return the findings of the audit's `two_logins_agreed`."""
        found = f"SELECT example FROM ({_TWO_LOGINS.statement}) AS one WHERE broken IS NOT FALSE"
        return {row.example for row in self.harness.execute(in_schema(found))}


def logged(staff, action):
    query = "SELECT operator, subject FROM operator_actions WHERE action = :action ORDER BY action_id"
    return [tuple(row) for row in staff.harness.execute(query, action=action)]


def is_stored(staff, text):
    return staff.harness.value(
        "SELECT EXISTS (SELECT FROM proposals AS p WHERE strpos(p::text, :text) > 0)"
        " OR EXISTS (SELECT FROM operator_actions AS a WHERE strpos(a::text, :text) > 0)",
        text=text,
    )
