"""
Runs one `holdfast` command of a system test, in a process of its own, under the login that it needs.

- The owner's commands use the owner's login, and commands that only read use the login of the environment.
- `--operator` names who submits any other command; the default is ada.
- `--second-operator` names who approves it if it becomes a proposal; the default is ben.

Unless an `approvals` process is running, this process executes the request itself, under that role.
"""

import json
import os
import secrets
import sys
import time
from argparse import ArgumentParser
from collections.abc import Sequence
from contextlib import contextmanager

import psycopg
from psycopg import sql

from accounting.actions.policy import Approval
from accounting.errors import Deferred
from accounting.operators.store import end_operator, find_operator, insert_operator, record_set_up
from holdfast.approvals import store
from holdfast.approvals.api import Operator
from holdfast.approvals.executor import Executor
from holdfast.cli import app
from infra.postgres.engine import create_database_engine
from infra.postgres.roles import role_name
from infra.settings import load_settings
from tests.workflow_support.canaries import plant
from tests.workflow_support.commands import find_policy
from tests.workflow_support.harness import database_engine
from tests.workflow_support.shortcuts import cheap_verifier

LOGINS_VARIABLE = "TEST_OPERATOR_LOGINS"
_NAMES = ("ada", "ben", "bob", "grace")
_ROLES = ("admin", "finance", "support")
_POLL_SECONDS = 0.05


class OperatorLogins:
    """Four registered operators and the login of `approvals`, until `close`."""

    def __init__(self, owner_url: str) -> None:
        self._logins: list[str] = []
        self.urls = {"owner": owner_url}
        self._create("approvals", role="approvals")
        logins = {name: self._create(name, role="operator") for name in _NAMES}
        with database_engine(owner_url) as engine, engine.begin() as connection:
            for name, login in logins.items():
                # An earlier test has used this database.
                if (earlier := find_operator(connection, name, login)) is not None:
                    end_operator(connection, earlier.login, by="tests")
                insert_operator(connection, name, login, _ROLES, by="tests")
            record_set_up(connection)

    @property
    def variables(self) -> dict[str, str]:
        """What this program needs in its environment."""
        return {LOGINS_VARIABLE: json.dumps(self.urls)}

    def close(self) -> None:
        while self._logins:
            self._as_owner(sql.SQL("DROP ROLE {}").format(sql.Identifier(self._logins.pop())))

    def _create(self, name: str, *, role: str) -> str:
        login = f"{name}_{secrets.token_hex(4)}"
        password = plant(secrets.token_hex(16))
        create = sql.SQL("CREATE ROLE {} LOGIN PASSWORD {} IN ROLE {}")
        group = sql.Identifier(role_name(role))
        self._as_owner(create.format(sql.Identifier(login), cheap_verifier(password), group))
        self._logins.append(login)
        self.urls[name] = f"postgresql://{login}:{password}@{self.urls['owner'].rpartition('@')[2]}"
        return login

    def _as_owner(self, statement: sql.Composed) -> None:
        with psycopg.connect(self.urls["owner"], autocommit=True) as connection:
            connection.execute(statement)


def main(arguments: Sequence[str]) -> int:
    urls = json.loads(os.environ[LOGINS_VARIABLE])
    policy = find_policy(arguments)
    if policy is None:
        return app.main(arguments)
    if policy.approval is Approval.OWNER:
        os.environ["HOLDFAST_DATABASE_URL"] = urls["owner"]
        return app.main(arguments)
    parser = ArgumentParser(add_help=False, allow_abbrev=False)
    parser.add_argument("--operator", default="ada")
    parser.add_argument("--second-operator", default="ben")
    names, command_line = parser.parse_known_args(arguments)
    os.environ["HOLDFAST_DATABASE_URL"] = urls[names.operator]
    wait = Operator.wait

    def execute_and_wait(operator, number, **options):
        _execute_requests(urls["approvals"])
        request = wait(operator, number, **options)
        # A command with a second call, like `withdrawal approve`, is approved by the test's next command.
        if request.state != "proposed" or request.topic is not None:
            return request
        with _connected(urls[names.second_operator]) as (engine, settings):
            Operator(engine, settings).approve(request.proposal_id, as_json=request.as_json)
        _execute_requests(urls["approvals"])
        return wait(operator, request.proposal_id, **options)

    Operator.wait = execute_and_wait
    return app.main(command_line)


@contextmanager
def _connected(url):
    settings = load_settings(database_url=url)
    engine = create_database_engine(settings, application_name="tests")
    try:
        yield engine, settings
    finally:
        engine.dispose()


def _execute_requests(url):
    with _connected(url) as (engine, settings), engine.connect() as connection:
        session = connection.execution_options(isolation_level="AUTOCOMMIT")
        if not store.try_lock_executor(session):
            return
        executor = Executor(engine, settings)
        while (request := store.find_next(session, [])) is not None:
            try:
                executor.take(request)
            except Deferred:
                time.sleep(_POLL_SECONDS)
        store.unlock_executor(session)


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
