"""CI and `make test-release` run every test exactly once, whatever the caller's shell has sourced."""

import json
import re
import shlex
import subprocess
import sys
from itertools import chain
from types import SimpleNamespace

import pytest
import yaml

from holdfast.sandbox.env_files import write_env_file
from tests.workflow_support import audited_commands, given_servers, scheduling, suites, worker_roles
from tests.workflow_support.suites import LEVELS, SUITES, TESTS, suite_of

CHECKOUT = TESTS.parent


def make(*arguments):
    return subprocess.check_output(["make", "--no-print-directory", *arguments], cwd=CHECKOUT, text=True)


def test_ci_runs_make_test_and_make_test_system():
    targets = re.findall(r"^make (.+)$", (CHECKOUT / ".ci/run").read_text(), flags=re.MULTILINE)
    assert targets == ["test", "test-system"]


def test_github_jobs_together_run_the_suites_of_ci():
    workflow = yaml.safe_load((CHECKOUT / ".github/workflows/ci.yml").read_text())
    targets = workflow["jobs"]["test"]["strategy"]["matrix"]["target"]
    ran = re.findall(r"bin/pytest --suite (\w+)", make("--dry-run", *targets))
    assert ran == [*LEVELS["test"], *LEVELS["test-system"]]


def test_longest_file_starts_first_and_keeps_its_order(tmp_path, monkeypatch):
    monkeypatch.setattr(scheduling, "STORED", tmp_path / "durations.json")
    scheduling.STORED.write_text("{}")
    seconds_of = {"tests/a.py": 9, "tests/b.py": 30, "tests/workflow/c.py": 8, "tests/workflow/d.py": 8}
    scheduling.store_durations("system", seconds_of)
    nodeids = ["tests/a.py::1", "tests/b.py::2", "tests/b.py::1", "tests/new.py::1", "tests/workflow/c.py::1"]
    items = [SimpleNamespace(nodeid=nodeid) for nodeid in nodeids]

    scheduling.longest_first(items, "system")

    assert [item.nodeid for item in items] == [
        "tests/b.py::2",
        "tests/b.py::1",
        "tests/workflow/c.py::1",
        "tests/a.py::1",
        "tests/new.py::1",
    ]


@pytest.mark.parametrize("target", LEVELS)
def test_make_target_runs_each_of_its_suites_once_and_unfiltered(target):
    calls = [
        shlex.split(arguments) for arguments in re.findall(r"bin/pytest (.*)", make("--dry-run", target))
    ]
    assert sorted(call[1] for call in calls) == sorted(LEVELS[target])
    for call in calls:
        assert re.fullmatch(r"--suite \w+( --numprocesses \d --dist loadfile \S+)?", " ".join(call))


@pytest.fixture
def new_tests(tmp_path, monkeypatch):
    monkeypatch.setattr(suites, "TESTS", tmp_path)
    return tmp_path


def suites_that_run(file, markers, *, text=None):
    """Take a test with these markers through the plugin's two filters, once for each suite."""
    file.parent.mkdir(parents=True, exist_ok=True)
    file.write_text(text or "".join(f"@pytest.mark.{name}\n" for name in markers))
    marks = [getattr(pytest.mark, name) for name in markers]
    test = SimpleNamespace(path=file, nodeid=file.name, iter_markers=lambda: marks)
    test.get_closest_marker = lambda _name: None
    hook = SimpleNamespace(pytest_deselected=lambda items: items)
    for suite in SUITES:
        config = SimpleNamespace(option=SimpleNamespace(suite=suite), hook=hook)
        tests = [] if suites.pytest_ignore_collect(file, config) else [test]
        suites.pytest_collection_modifyitems(config, tests)
        if tests:
            yield suite


@pytest.mark.parametrize(
    ("file", "plain", "system", "release"),
    [
        ("unit/new/test_new.py", "core", "system", "long"),
        ("integration/new/test_new.py", "system", "system", "long"),
        ("new/test_new.py", "system", "system", "long"),
        ("crash/test_new.py", "crashes", "crashes", "long"),
        ("console/test_in_a_browser.py", "smoke", "smoke", "console"),
        ("console/test_new.py", "console", "console", "console"),
        ("guides/test_new.py", "guides", "guides", "guides"),
        ("install/test_new.py", "install", "install", "install"),
    ],
)
def test_each_test_runs_in_one_suite_whatever_its_markers(new_tests, file, plain, system, release):
    markers = ([], ["system"], ["release"], ["system", "release"])
    found = [list(suites_that_run(new_tests / file, names)) for names in markers]
    assert found == [[plain], [system], [release], [release]]


def test_marker_that_hides_a_test_from_every_suite_is_refused(new_tests):
    with pytest.raises(pytest.UsageError, match=r"No suite would run test_new\.py"):
        list(suites_that_run(new_tests / "unit/test_new.py", ["system"], text="from cases import SLOW"))


@pytest.mark.system
def test_matrix_marker_keeps_first_last_and_evenly_spaced_cases(tmp_path):
    (tmp_path / "test_cases.py").write_text(
        "import pytest\n"
        + "".join(
            f"@pytest.mark.matrix(keep={keep})\n@pytest.mark.parametrize('n', range(5))\n"
            f"def test_{keep}(n): ...\n"
            for keep in (1, 2, 3, 9)
        )
    )
    options = [
        "-p",
        suites.__name__,
        "--disable-plugin-autoload",
        "--collect-only",
        "-q",
        "-m",
        "not release",
    ]
    listed = subprocess.check_output(
        [sys.executable, "-m", "pytest", *options], cwd=tmp_path, env={"PYTHONPATH": CHECKOUT}, text=True
    )
    assert " ".join(re.findall(r"::test_(.*)", listed)) == (
        "1[0] 2[0] 2[4] 3[0] 3[2] 3[4] 9[0] 9[1] 9[2] 9[3] 9[4]"
    )


def test_every_path_in_the_suite_and_worker_role_lists_exists():
    paths = [*chain.from_iterable(suites.PATHS.values()), *worker_roles._TESTS_OF_HANDLERS]
    assert [path for path in paths if not (TESTS / path).exists()] == []


def test_make_quick_finds_tests_for_every_package():
    packages = [
        file.parent.relative_to(CHECKOUT)
        for top in ("accounting", "banks", "holdfast", "infra", "workers")
        for file in CHECKOUT.glob(f"{top}/*/__init__.py")
    ]
    assert packages
    assert [package for package in packages if not any(TESTS.glob(f"*/{package}/**/test_*.py"))] == []


def test_make_help_lists_twelve_targets_and_points_to_help_all():
    shown = make("help")
    listed = " ".join(re.findall(r"^  make (\S+)", shown, flags=re.MULTILINE))
    assert listed == "demo up test status down demo-bank clean check quick one docs contract"
    assert "Before a release" not in shown, "a group without a listed target has no heading"
    assert "`make help-all`" in shown
    assert make() == shown


def test_make_help_all_lists_every_described_target_in_order():
    described = re.findall(r"^(\S+):.*## ", (CHECKOUT / "Makefile").read_text(), flags=re.MULTILINE)
    assert re.findall(r"^  make (\S+)", make("help-all"), flags=re.MULTILINE) == described
    assert described[:3] == ["demo", "up", "test"]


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


def test_command_tests_all_run_in_the_suite_that_checks_audit_coverage():
    files = list(TESTS.glob("integration/holdfast/approvals/test_*.py"))
    runs_commands = re.compile(r"cli\.main\(|\bset_up\(").search
    files += [file for file in TESTS.glob("integration/**/test_*.py") if runs_commands(file.read_text())]
    # Its commands run on an installation of its own, which the plugin does not audit.
    files.remove(TESTS / "integration/holdfast/deploy/test_install.py")
    assert {suite_of(file) for file in files} == {audited_commands.SUITE}


def test_sandbox_environment_variables_are_removed_and_the_callers_own_are_kept(tmp_path):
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
