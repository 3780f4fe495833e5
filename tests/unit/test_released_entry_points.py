"""The `python -m` entry points of earlier releases still run."""

import runpy
import sys
from importlib.util import find_spec
from pathlib import Path

import pytest

pytestmark = pytest.mark.filterwarnings("error::RuntimeWarning")


def run(module, *arguments, monkeypatch):
    monkeypatch.setattr(sys, "argv", [module, *arguments])
    # As in a new process; runpy warns about a module that is already imported.
    for name in (module, f"{module}.__main__"):
        if not hasattr(sys.modules.get(name), "__path__"):
            monkeypatch.delitem(sys.modules, name, raising=False)
    with pytest.raises(SystemExit) as ended:
        runpy.run_module(module, run_name="__main__", alter_sys=True)
    return ended.value.code


def test_simulated_banks_keygen_prints_the_same_key_under_both_module_names(tmp_path, monkeypatch, capsys):
    for module in ("infra.local.bank", "banks.simulated"):
        assert run(module, "keygen", str(tmp_path / "bank.key"), monkeypatch=monkeypatch) == 0
    old, new = capsys.readouterr().out.split()
    assert old == new


@pytest.mark.parametrize(
    ("module", "option"),
    [
        ("infra.local", "status"),
        ("sandbox", "status"),
        ("ops.cli", "migrate"),
        ("ops.demo", "--bank-files"),
        ("sandbox.demo", "--bank-files"),
    ],
)
def test_old_sandbox_modules_still_parse_their_arguments(module, option, monkeypatch, capsys):
    assert run(module, "--help", monkeypatch=monkeypatch) == 0
    assert option in capsys.readouterr().out


@pytest.mark.parametrize("module", ["infra.local.dependencies", "infra.observability.prometheus_rules"])
def test_old_tool_modules_forward_to_the_current_ones(module):
    assert f'"tools.{module.rpartition(".")[2]}"' in Path(find_spec(module).origin).read_text()
    assert find_spec(f"tools.{module.rpartition('.')[2]}")
