"""Every run of the suite draws the same examples."""

import sys
from types import ModuleType

from hypothesis import given, seed, settings
from hypothesis import strategies as st
from hypothesis.internal import constants_ast
from hypothesis.internal.conjecture import providers


def draw(decorate=lambda test: test):
    drawn = []

    @decorate
    @settings(max_examples=300)
    @given(st.integers(10**9, 10**9 + 10**6))
    def collect(number):
        drawn.append(number)

    collect()
    return drawn


def test_hypothesis_draws_the_same_examples_in_every_run():
    assert draw() == draw()


def test_importing_a_module_does_not_change_hypothesis_examples_for_a_seed(tmp_path, monkeypatch):
    before = draw(seed(1))
    (source := tmp_path / "limits.py").write_text("LIMIT = 1_000_123_456\n")
    module = ModuleType("limits")
    module.__file__ = str(source)
    monkeypatch.setitem(sys.modules, "limits", module)
    # Hypothesis ignores modules in folders that are named like tests.
    monkeypatch.setattr(providers, "is_local_module_file", lambda path: path == str(source))
    assert 1_000_123_456 in constants_ast.constants_from_module(module).integers
    assert draw(seed(1)) == before
