"""CI and `make test-release` run every test file exactly once, whatever the caller's shell has sourced."""

import json
import re
import shlex
import subprocess

import pytest

from holdfast.sandbox.env_files import write_env_file
from tests.workflow_support import audited_commands, given_servers
from tests.workflow_support.suites import SUITES, TESTS, suite_of

CHECKOUT = TESTS.parent


@pytest.fixture(scope="module")
def pytest_calls():
    """The arguments of each call of pytest that `.ci/run` and `make test-release` lead to."""
    targets = re.findall(r"^make (.+)$", (CHECKOUT / ".ci/run").read_text(), flags=re.MULTILINE)
    assert targets == ["test", "test-system"]
    printed = subprocess.check_output(
        ["make", "--dry-run", *targets, "test-release"], cwd=CHECKOUT, text=True
    )
    return [shlex.split(arguments) for arguments in re.findall(r"bin/pytest (.*)", printed)]


def test_each_suite_runs_once_and_whole(pytest_calls):
    assert sorted(call[1] for call in pytest_calls) == sorted(SUITES)
    for call in pytest_calls:
        assert re.fullmatch(r"--suite \w+( --numprocesses \d --dist loadfile \S+)?", " ".join(call))


def test_the_suites_divide_all_test_files():
    assert {suite_of(file) for file in TESTS.rglob("test_*.py")} == SUITES


def test_no_other_file_imports_a_test_file():
    """Shared helpers belong in a support module, and shared fixtures in a `conftest.py`."""
    imports = re.compile(r"^ *(?:from|import) (?:tests\b|\.)[^(\n]*(?:\([^)]*\))?", flags=re.MULTILINE)
    found = [
        (file.name, statement)
        for file in TESTS.rglob("*.py")
        for statement in imports.findall(file.read_text())
        if set(re.findall(r"\btest_\w+", statement)) - {file.stem}
    ]
    assert found == []


def test_the_suite_that_checks_for_unaudited_commands_has_the_tests_of_commands():
    files = [*TESTS.glob("integration/cli/test_*.py"), *TESTS.glob("integration/approvals/test_*.py")]
    files += [file for file in TESTS.glob("integration/**/test_*.py") if "cli.main(" in file.read_text()]
    # Its commands run on an installation of its own, which the plugin does not audit.
    files.remove(TESTS / "integration/deploy/test_install.py")
    assert {suite_of(file) for file in files} == {audited_commands.SUITE}


def test_a_sandbox_s_variables_are_ignored_and_the_caller_s_are_kept(tmp_path):
    (tmp_path / "postgres").mkdir()
    (tmp_path / "postgres/ports.json").write_text(json.dumps({"postgres": 54_321}))
    given = {"HOLDFAST_BROKER_URL": "amqp://ada@127.0.0.1:5672/tests"}
    sandbox = {
        "HOLDFAST_DATABASE_URL": "postgresql://ada@127.0.0.1:54321/holdfast",
        "HOLDFAST_ENCRYPTION_KEY": "a+b/c=",
        "HOLDFAST_LOG_FORMAT": "json",
        "SHOP_API_URL": "http://127.0.0.1:8080",
    }
    write_env_file(tmp_path / "env", sandbox | given)
    own = {"HOLDFAST_LOG_FORMAT": "console", "HOLDFAST_MODEL_SEED": "7"}
    environment = sandbox | given | own
    given_servers.remove_sandbox_variables(environment, tmp_path)
    assert environment == given | own
