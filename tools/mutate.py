"""Mutation testing: changes one operator of a money rule at a time, and runs that file's unit tests.

    python -m tools.mutate [SOURCE…]      from the checkout's root; all money rules by default

Exits 1 if the tests catch less than 90 % of the changes in any one file, and 2 if they fail without a change.
A change that makes no difference counts as a survivor. Mutants exist only in the memory of a forked process.

mutmut skips properties, which hold many of the rules. cosmic-ray rewrites the source files, and starts a new
interpreter for each mutant.
"""

import argparse
import ast
import copy
import gc
import importlib
import io
import multiprocessing
import os
import signal
import sys
import time
from collections.abc import Iterator
from contextlib import redirect_stdout
from dataclasses import dataclass
from pathlib import Path
from types import ModuleType

import pytest
from hypothesis import Phase, settings

REQUIRED_PERCENT = 90
RULES = (
    "ledger/**/*.py",
    "accounting/cards/orders.py",
    "accounting/safeguarding/decisions.py",
    "holdfast/office/**/decisions.py",
    "workers/payout/withdrawals/terms.py",
    *(
        f"workers/{pool}/**/{name}"
        for pool in ("payment", "escrow", "payout")
        for name in ("*decisions.py", "release_conditions.py")
    ),
)
UNIT_TESTS = Path("tests/unit")
# The tests of a/x.py are in a/test_x.py under UNIT_TESTS, and in these files.
EXTRA_TESTS = {
    "accounting/cards/orders.py": ["workers/payment/settlements/test_order_decisions.py"],
    "ledger/cards/cases.py": ["ledger/cards/test_matching.py"],
    "ledger/cards/division.py": ["ledger/cards/test_unnamed_losses.py"],
    "ledger/cards/matching.py": ["ledger/cards/test_division.py", "ledger/cards/test_random_carts.py"],
    "ledger/cards/own_refunds.py": ["ledger/cards/test_division.py", "ledger/cards/test_random_carts.py"],
    "ledger/cards/notices.py": ["workers/escrow/notices/test_decisions.py"],
    "ledger/cards/outlook.py": [
        "ledger/cards/test_unnamed_losses.py",
        "workers/escrow/notices/test_when_freezes_end.py",
    ],
    "ledger/cards/totals.py": ["ledger/cards/test_division.py"],
    "ledger/commission.py": ["ledger/test_named_fees.py"],
    "ledger/released_share.py": ["ledger/test_named_fees.py", "workers/escrow/clawbacks/test_decisions.py"],
    "workers/escrow/holds/release_conditions.py": ["workers/escrow/holds/test_decisions.py"],
    "workers/escrow/notices/decisions.py": ["ledger/cards/test_unnamed_losses.py"],
    "holdfast/office/payouts/batches/decisions.py": [
        "holdfast/office/payouts/batches/test_reasons.py",
        "workers/payout/withdrawals/reviews/test_decisions.py",
    ],
    "workers/payout/withdrawals/reviews/decisions.py": ["workers/payout/withdrawals/reviews/test_wording.py"],
}

_PAIRS = (
    (ast.Lt, ast.LtE),
    (ast.Gt, ast.GtE),
    (ast.Eq, ast.NotEq),
    (ast.Is, ast.IsNot),
    (ast.In, ast.NotIn),
)
_OTHER_COMPARISON: dict[type[ast.cmpop], type[ast.cmpop]] = dict(_PAIRS) | {new: old for old, new in _PAIRS}
_PYTEST_OPTIONS = (
    *("-x", "-q", "--tb=native", "--assert=plain", "--noconftest", "--disable-plugin-autoload"),
    *("-p", "no:cacheprovider", "-p", "timeout", "-p", "hypothesispytest"),
    "--override-ini=markers=release",
    "-m=not release",
)
# A mutant is in an endless loop once it has used this multiple of the unchanged tests' CPU time, plus 1 s.
_CPU_FACTOR = 5
_FORK = multiprocessing.get_context("fork")


@dataclass(frozen=True, slots=True)
class Mutant(ast.NodeTransformer):
    """One change to a syntax tree."""

    old: ast.expr | ast.stmt
    new: ast.AST

    def visit(self, node: ast.AST) -> ast.AST:
        return ast.copy_location(self.new, node) if node is self.old else self.generic_visit(node)

    def __str__(self) -> str:
        return f"{self.old.lineno}: {ast.unparse(self.old)}  ->  {ast.unparse(self.new)}"


def find_rules() -> list[Path]:
    return sorted(path for pattern in RULES for path in Path().glob(pattern))


def find_tests(source: Path) -> list[Path]:
    own = UNIT_TESTS / source.with_name(f"test_{source.name}")
    extra = [UNIT_TESTS / name for name in EXTRA_TESTS.get(source.as_posix(), [])]
    return [own, *extra] if own.exists() else extra


def find_mutants(tree: ast.Module) -> list[Mutant]:
    """Return one mutant for each operator, in order of lines."""
    nodes = [node for node in ast.walk(tree) if isinstance(node, ast.expr | ast.stmt)]
    nodes.sort(key=lambda node: (node.lineno, node.col_offset))
    return [Mutant(node, new) for node in nodes for new in _replacements(node)]


def _replacements(node: ast.AST) -> Iterator[ast.AST]:
    match node:
        case ast.Compare(left, ops, comparators):
            for at, op in enumerate(ops):
                other = _OTHER_COMPARISON[type(op)]()
                yield ast.Compare(left, [*ops[:at], other, *ops[at + 1 :]], comparators)
        case ast.BinOp() | ast.AugAssign() if isinstance(node.op, ast.Add | ast.Sub):
            changed = copy.copy(node)
            changed.op = ast.Sub() if isinstance(node.op, ast.Add) else ast.Add()
            yield changed
        case ast.UnaryOp(ast.USub(), operand) if not isinstance(operand, ast.Constant):
            yield ast.UnaryOp(ast.UAdd(), operand)
        case ast.BoolOp(ast.And(), values):
            for at in range(1, len(values)):
                yield _join(ast.Or(), _join(ast.And(), *values[:at]), _join(ast.And(), *values[at:]))
        case ast.BoolOp(ast.Or(), values):
            for at in range(len(values) - 1):
                yield _join(ast.Or(), *values[:at], _join(ast.And(), *values[at : at + 2]), *values[at + 2 :])
        case ast.Call(ast.Name("min" | "max" as name), args, keywords):
            yield ast.Call(ast.Name("max" if name == "min" else "min", ast.Load()), args, keywords)


def _join(op: ast.boolop, *values: ast.expr) -> ast.expr:
    return ast.BoolOp(op, list(values)) if len(values) > 1 else values[0]


class _NoShrinking:
    """A pytest plugin that ends a property at its first failing example."""

    @pytest.hookimpl(trylast=True)
    def pytest_configure(self) -> None:
        phases = (Phase.explicit, Phase.generate)
        settings.register_profile("mutate", settings(), phases=phases, report_multiple_bugs=False)
        settings.load_profile("mutate")


def _run_tests(source: Path) -> int:
    return int(pytest.main([*_PYTEST_OPTIONS, *map(str, find_tests(source))], plugins=[_NoShrinking()]))


def _module_name(source: Path) -> str:
    return ".".join(source.with_suffix("").parts)


def _unload(source: Path) -> None:
    """Unload a module, and all modules of the checkout that may have imported it."""
    importlib.import_module(_module_name(source))
    # A module moves to the end of `sys.modules` when its import finishes, so it follows all that it imports.
    # Test modules do not, because pytest loads them itself.
    names = list(sys.modules)
    for name in {*names[names.index(_module_name(source)) :], *map(_module_name, find_tests(source))}:
        if Path(f"{name.replace('.', '/')}.py").exists():
            del sys.modules[name]
            package, _, attribute = name.rpartition(".")
            if package in sys.modules:
                vars(sys.modules[package]).pop(attribute, None)


def _passes(source: Path, tree: ast.Module, mutant: Mutant | None, *, cpu_s: float) -> bool:
    """Return whether the tests pass in a forked process, with `tree` in place of the unloaded source."""

    def run() -> None:
        # The kernel ends the process, even if its parent has been killed. Other load does not count.
        signal.setitimer(signal.ITIMER_PROF, cpu_s)
        for stream in (sys.stdout, sys.stderr):
            os.dup2(os.open(os.devnull, os.O_WRONLY), stream.fileno())
        if mutant is not None:
            mutant.visit(tree)
        module = sys.modules[_module_name(source)] = ModuleType(_module_name(source))
        module.__file__ = str(source.resolve())
        exec(compile(ast.fix_missing_locations(tree), module.__file__, "exec"), vars(module))  # noqa: S102
        sys.exit(_run_tests(source))

    process = _FORK.Process(target=run)
    process.start()
    process.join()
    return process.exitcode == 0


def _find_survivors(source: Path, tree: ast.Module) -> Iterator[Mutant]:
    """Yield the mutants that pass the tests; exit if the unchanged source does not."""
    if not find_tests(source):
        yield from find_mutants(tree)
        return
    # This first run also imports the libraries, once for all mutants.
    with redirect_stdout(io.StringIO()) as output:
        if _run_tests(source):
            sys.exit(f"{output.getvalue()}The tests of {source} fail without a mutation. Fix them first.")
    cpu_s = _CPU_FACTOR * time.process_time() + 1
    _unload(source)
    gc.freeze()
    if not _passes(source, tree, None, cpu_s=cpu_s):
        sys.exit(f"The tests of {source} fail when they run a second time. Remove their global state.")
    yield from (mutant for mutant in find_mutants(tree) if _passes(source, tree, mutant, cpu_s=cpu_s))


def _report_survivors(source: Path, tree: ast.Module) -> int | None:
    """Print and count a file's survivors, or return None on failure. Its imports stay in a forked process."""
    count = _FORK.RawValue("i", 0)

    def run() -> None:
        for mutant in _find_survivors(source, tree):
            sys.stdout.write(f"survived  {source}:{mutant}\n")
            count.value += 1

    process = _FORK.Process(target=run)
    process.start()
    process.join()
    return int(count.value) if process.exitcode == 0 else None


def _print_score(subject: str, caught: int, total: int) -> None:
    percent = 1000 * caught // total / 10 if total else 100
    sys.stdout.write(f"{percent:6.1f} %  {subject}: {caught} of {total} caught\n")


def _source_path(argument: str) -> Path:
    path = Path(argument).resolve()
    if not (path.is_file() and path.suffix == ".py" and path.is_relative_to(Path.cwd())):
        raise argparse.ArgumentTypeError(f"{argument} is not a Python file under the current folder")
    return path.relative_to(Path.cwd())


def main(arguments: list[str]) -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("sources", nargs="*", type=_source_path, metavar="SOURCE")
    sources = parser.parse_args(arguments).sources or find_rules()
    if not sources:
        parser.error("found no money rules; run this from the checkout's root")
    total_caught = 0
    total_mutants = 0
    failed: list[Path] = []
    for source in sources:
        tree = ast.parse(source.read_bytes(), source)
        mutants = len(find_mutants(tree))
        if not mutants:
            continue
        survivors = _report_survivors(source, tree)
        if survivors is None:
            return 2
        caught = mutants - survivors
        _print_score(f"{source}{'' if find_tests(source) else ' (no tests)'}", caught, mutants)
        if 100 * caught < REQUIRED_PERCENT * mutants:
            failed.append(source)
        total_caught += caught
        total_mutants += mutants
    _print_score("total", total_caught, total_mutants)
    for source in failed:
        sys.stderr.write(
            f"{source} is below {REQUIRED_PERCENT} %. Add unit tests that catch its survivors.\n"
        )
    return 1 if failed else 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
