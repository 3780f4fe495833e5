"""The mutation runner, on small projects of its own."""

import ast
import os
import subprocess
import sys
from pathlib import Path

import pytest

from tools import mutate

pytestmark = pytest.mark.system

CHECKOUT = Path(mutate.__file__).parent.parent
BALANCE = """\
from dataclasses import dataclass

@dataclass(frozen=True)
class Balance:
    amount: int

    @property
    def payable(self):
        return max(0, self.amount)

    def covers(self, price):
        return price <= self.amount
"""


def run_in(folder, files, *arguments):
    for name, text in {"pytest.ini": "[pytest]\naddopts = --import-mode=importlib", **files}.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_text(text)
    return subprocess.run(
        [sys.executable, "-m", "tools.mutate", *arguments],
        cwd=folder,
        env=os.environ | {"PYTHONPATH": str(CHECKOUT), "PYTEST_ADDOPTS": ""},
        capture_output=True,
        text=True,
        check=False,
    )


@pytest.mark.parametrize(
    ("code", "expected"),
    [
        ("a < b <= c", ["a <= b <= c", "a < b < c"]),
        ("a > b >= c", ["a >= b >= c", "a > b > c"]),
        ("a == b", ["a != b"]),
        ("a is not b", ["a is b"]),
        ("a in b", ["a not in b"]),
        ("a + b", ["a - b"]),
        ("a -= b", ["a += b"]),
        ("-a", ["+a"]),
        ("a and b and c", ["a or (b and c)", "a and b or c"]),
        ("a or b or c", ["a and b or c", "a or (b and c)"]),
        ("min(a, key=b)", ["max(a, key=b)"]),
        ("a[-1] * len('b + c')", []),
    ],
)
def test_each_operator_in_an_expression_yields_exactly_one_mutant(code, expected):
    assert [ast.unparse(mutant.new) for mutant in mutate.find_mutants(ast.parse(code))] == expected


def test_extra_test_files_exist_and_are_listed_only_for_mutated_modules(monkeypatch):
    monkeypatch.chdir(CHECKOUT)
    for source in map(Path, mutate.EXTRA_TESTS):
        assert source in mutate.find_rules()
        assert [path for path in mutate.find_tests(source) if not path.exists()] == []


def test_survivors_and_untested_files_lower_the_score(tmp_path):
    tests = f"""
from pathlib import Path
from ledger import indirect

def test_balance():
    assert Path("ledger/balance.py").read_text() == {BALANCE!r}
    assert indirect.Balance(5).payable == 5
    assert indirect.Balance(5).covers(4)
"""
    files = {
        "ledger/balance.py": BALANCE,
        "ledger/indirect.py": "from ledger.balance import Balance",
        "workers/payout/new/fee_decisions.py": "FEE = 1 + 2",
        "tests/conftest.py": "raise RuntimeError",
        "tests/unit/ledger/test_balance.py": tests,
    }

    result = run_in(tmp_path, files)

    assert result.stdout.splitlines() == [
        "survived  ledger/balance.py:12: price <= self.amount  ->  price < self.amount",
        "  50.0 %  ledger/balance.py: 1 of 2 caught",
        "survived  workers/payout/new/fee_decisions.py:1: 1 + 2  ->  1 - 2",
        "   0.0 %  workers/payout/new/fee_decisions.py (no tests): 0 of 1 caught",
        "  33.3 %  total: 1 of 3 caught",
    ]
    assert result.returncode == 1


def test_an_endless_loop_counts_as_caught(tmp_path):
    files = {
        "ledger/balance.py": BALANCE,
        "ledger/loop.py": "def count_down(n):\n    while n:\n        n -= 1",
        "tests/unit/ledger/test_loop.py": "from ledger import loop\ndef test_ends(): loop.count_down(3)",
    }

    result = run_in(tmp_path, files, "ledger/loop.py")

    assert "total: 1 of 1 caught" in result.stdout
    assert result.returncode == 0


@pytest.mark.parametrize(
    ("statement", "message"),
    [("assert False", "fail without a mutation"), ("os.mkdir('once')", "fail when they run a second time")],
)
def test_tests_that_fail_on_unchanged_code_give_no_score(tmp_path, statement, message):
    tests = f"import os\ndef test_balance(): {statement}"

    result = run_in(tmp_path, {"ledger/balance.py": BALANCE, "tests/unit/ledger/test_balance.py": tests})

    assert f"The tests of ledger/balance.py {message}" in result.stderr
    assert (result.returncode, result.stdout) == (2, "")


def rule_and_test(name, *, caught, missed):
    """Return a rule with one mutant for each of its sums, and a test that checks only `caught` of them."""
    sums = ", ".join(["1 + 2"] * (caught + missed))
    test = f"from ledger.{name} import SUMS\ndef test_sums(): assert SUMS[:{caught}] == [3] * {caught}"
    return {f"ledger/{name}.py": f"SUMS = [{sums}]", f"tests/unit/ledger/test_{name}.py": test}


def test_one_file_below_90_percent_fails_the_run_despite_a_passing_total(tmp_path):
    well_tested = rule_and_test("fees", caught=8, missed=0)
    poorly_tested = rule_and_test("costs", caught=1, missed=1)

    result = run_in(tmp_path, well_tested | poorly_tested)

    assert "90.0 %  total: 9 of 10 caught" in result.stdout
    assert result.returncode == 1
    assert result.stderr == "ledger/costs.py is below 90 %. Add unit tests that catch its survivors.\n"


def test_run_passes_if_a_file_scores_exactly_90_percent(tmp_path):
    result = run_in(tmp_path, rule_and_test("fees", caught=9, missed=1))

    assert "90.0 %  ledger/fees.py: 9 of 10 caught" in result.stdout
    assert result.returncode == 0
