"""
Run the audit after every operator command of the integration tests; a pytest plugin.

A command that only sets a test up is audited until it has passed once in the process.

A test fails if a command leaves a violation that was not there before it: fixtures take shortcuts that the
audit rightly reports. A whole run of the suite `system` fails if a writing command was never audited after
changing something, so a new command cannot stay out.
"""

import threading
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack
from pathlib import Path

import psycopg
import pytest

from accounting.audit.run import CHECKS
from accounting.journal.safeguard_log import IS_ROUTINE
from holdfast.approvals.catalogue import all_policies
from holdfast.cli import app as cli
from holdfast.command_names import released_name
from infra.postgres.session import connection_arguments
from infra.settings import read_schema
from tests.workflow_support.dual_control import RETIRED
from tests.workflow_support.schemas import in_schema

# It has the tests of commands, and must cover every command without the other suites.
SUITE = "system"
# They write no rows.
_NOTHING_TO_AUDIT = {"database roles", "topology apply", "topology prune"}
# The audit must fail until a declared loss is resolved, as after a detected one.
_INTENDED = {"recover declare": "nothing_is_forgotten"}
_PROPERTY = "audited_command"
_IS_SET_UP = pytest.StashKey[bool]()
_SELECTING_OPTIONS = ("keyword", "markexpr", "lf", "collectonly", "ignore", "ignore_glob", "deselect")
_INTEGRATION = Path(__file__).parent.parent / "integration"

_VIOLATIONS = {
    check.name: f"SELECT '{check.name}', example FROM ({check.statement}) AS one WHERE broken IS NOT FALSE"
    for check in CHECKS
}
_NEWEST = """
    SELECT (SELECT coalesce(max(action_id), 0) FROM operator_actions),
           (SELECT coalesce(max(change_id), 0) FROM safeguard_changes)
"""
_EXECUTED = "SELECT command FROM proposals JOIN operator_actions USING (proposal_id) WHERE action_id > %s"
# The audit lets these pass in a database that a fixture has set up without `migrate`.
_WITHOUT_ACTION = f"""
    SELECT 'no operator action', table_name || '/' || array_to_string(row_key, '/') FROM safeguard_changes
    WHERE change_id > %s AND action_id IS NULL AND NOT {IS_ROUTINE}
"""


class Auditor:
    """Two sessions on one database: one keeps the snapshot from before a command, the other audits."""

    def __init__(self, database_url: str, leaving: ExitStack) -> None:
        arguments = connection_arguments(database_url, "tests-audit")
        self._before, self._after = (leaving.enter_context(psycopg.connect(**arguments)) for _ in range(2))
        for session in (self._before, self._after):
            session.autocommit = True
            session.execute(f"SET timezone = 'UTC'; SET jit = off; SET search_path = \"{read_schema()}\"")

    @property
    def is_connected(self) -> bool:
        """Whether both sessions work; some tests end all sessions of their database."""
        try:
            for session in (self._before, self._after):
                session.execute("SELECT 1")
        except psycopg.OperationalError:
            return False
        return True

    def run(self, command: Callable[[], int], intended: str | None = None) -> tuple[int, list[str] | None]:
        """Return the exit code, and the approved commands that ran with it; None if nothing changed."""
        newest = self._after.execute(_NEWEST).fetchone()
        self._before.execute("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1")
        try:
            exit_code = command()
            if self._after.execute(_NEWEST).fetchone() == newest:
                return exit_code, None
            # Prepared once for a module: planning takes far longer than reading a test's rows.
            found = set(
                self._after.execute(in_schema(" UNION ALL ".join(_VIOLATIONS.values())), prepare=True)
            )
            for name in {name for name, _ in found}:
                # The old rows at the present time: a command is not to blame for a deadline that passes.
                now = _VIOLATIONS[name].replace("transaction_timestamp()", "statement_timestamp()")
                found -= set(self._before.execute(in_schema(now), prepare=True))
        finally:
            self._before.execute("ROLLBACK")
        found |= set(self._after.execute(_WITHOUT_ACTION, [newest[1]]))
        found = {violation for violation in found if violation[0] != intended}
        assert not found, f"the audit fails after this command: {sorted(found)}"
        return exit_code, [row[0] for row in self._after.execute(_EXECUTED, [newest[0]])]


@pytest.fixture(scope="module")
def auditor_of() -> Iterator[Callable[[str], Auditor]]:
    """Return a function that connects at the first command of a module."""
    auditors: dict[str, Auditor] = {}
    with ExitStack() as leaving:

        def connect(database_url: str) -> Auditor:
            if database_url not in auditors or not auditors[database_url].is_connected:
                auditors[database_url] = Auditor(database_url, leaving)
            return auditors[database_url]

        yield connect


@pytest.fixture(autouse=True)
def _audit_after_each_command(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> None:
    if "database_url" not in request.fixturenames or not request.path.is_relative_to(_INTEGRATION):
        return
    database_url = request.getfixturevalue("database_url")
    connect = request.getfixturevalue("auditor_of")
    main = cli.main

    def audited(arguments: Sequence[str]) -> int:
        name = _writing_command(arguments)
        # Commands that race each other have no state of their own to audit.
        if name is None or threading.current_thread() is not threading.main_thread():
            return main(arguments)
        if name in _audited and not request.node.stash.get(_IS_SET_UP, default=False):
            return main(arguments)
        exit_code, executed = connect(database_url).run(lambda: main(arguments), _INTENDED.get(name))
        if executed is not None and exit_code == 0:
            request.node.user_properties += [(_PROPERTY, command_name) for command_name in (name, *executed)]
        return exit_code

    monkeypatch.setattr(cli, "main", audited)


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_call(item: pytest.Item) -> None:
    item.stash[_IS_SET_UP] = True


def _writing_command(arguments: Sequence[str]) -> str | None:
    words = released_name(" ".join(arguments[:3])).split()
    # An audit records an action too.
    return next(
        (name for name in (*all_policies(), "audit") if name.split() == words[: name.count(" ") + 1]), None
    )


_audited: set[str] = set()


def pytest_runtest_logreport(report: pytest.TestReport) -> None:
    _audited.update(str(value) for name, value in report.user_properties if name == _PROPERTY)


def never_audited() -> list[str]:
    return sorted(all_policies().keys() - _NOTHING_TO_AUDIT - RETIRED - _audited)


def pytest_sessionfinish(session: pytest.Session, exitstatus: int) -> None:
    config = session.config
    names_no_files = config.args_source is pytest.Config.ArgsSource.TESTPATHS
    if not names_no_files or config.option.suite not in {None, SUITE} or hasattr(config, "workerinput"):
        return
    write = config.get_terminal_writer().line
    if exitstatus != 0 or any(getattr(config.option, name, None) for name in _SELECTING_OPTIONS):
        write("\nNot checked, because not all tests ran and passed: that every command is audited")
    elif missing := never_audited():
        write(f"\nNo integration test makes a change with these commands: {', '.join(missing)}", red=True)
        session.exitstatus = pytest.ExitCode.TESTS_FAILED
