"""The import contracts order each package's subjects, and their exceptions only shrink."""

import shutil
import subprocess
import sys
import sysconfig
import tomllib
from importlib import import_module
from pathlib import Path

import pytest

from tests.workflow_support.sources import ROOT

LINTER = tomllib.loads((ROOT / "pyproject.toml").read_text())["tool"]["importlinter"]
ORDERS = {package: contract for contract in LINTER["contracts"] for package in contract.get("containers", ())}
POOLS = ("workers.payment", "workers.escrow", "workers.payout", "workers.payout.identity")
# For each ordered package: a module, and one above it that it must not import.
UPWARDS = {
    "workers.payment": ("orders.store", "statement_entries.store"),
    "workers.escrow": ("holds.store", "disputes.store"),
    "workers.payout": ("transfers.store", "withdrawals.store"),
    "accounting": ("journal.postings", "audit.run"),
    "banks.iso20022": ("payments.store", "statements.feed"),
}


def test_import_contract_exceptions_do_not_increase():
    exceptions = {package: contract.get("ignored_imports", ()) for package, contract in ORDERS.items()}
    del exceptions["holdfast.office"]
    assert [exception for listed in exceptions.values() for exception in listed if "*" in exception] == []
    assert {name: len(listed) for name, listed in exceptions.items() if listed} == {
        "workers": 8,
        "workers.escrow": 9,
        "workers.payment": 6,
    }, "lower a number when an exception goes; do not add one"


def test_importers_of_the_connector_do_not_increase():
    [contract] = [contract for contract in LINTER["contracts"] if contract["type"] == "protected"]
    in_product = [module for module in contract["allowed_importers"] if not module.startswith("tools.")]
    assert len(in_product) == 22, "lower the number when an importer goes"


@pytest.mark.parametrize("pool", POOLS)
def test_pool_docstring_lists_its_subpackages_in_layer_order(pool):
    table = import_module(pool).__doc__.partition("Subjects, lowest first.")[2].split("\n\n")[1]
    assert [row.split()[0] for row in table.splitlines()] == ORDERS[pool]["layers"][::-1]


@pytest.mark.system
def test_linter_rejects_an_upward_import_and_a_module_without_a_layer(tmp_path):
    shutil.copy(ROOT / "pyproject.toml", tmp_path)
    for package in LINTER["root_packages"]:
        shutil.copytree(ROOT / package, tmp_path / package, ignore=shutil.ignore_patterns("__pycache__"))
    for package, (lower, higher) in UPWARDS.items():
        folder = tmp_path / package.replace(".", "/")
        with (folder / f"{lower.replace('.', '/')}.py").open("a") as module:
            module.write(f"import {package}.{higher}\n")
        (folder / "unplaced.py").touch()

    # -S ignores the editable install, which would add the checkout to the copied namespace packages.
    ran = subprocess.run(
        [sys.executable, "-S", Path(sys.executable).with_name("lint-imports"), "--no-cache"],
        cwd=tmp_path,
        env={"PYTHONPATH": sysconfig.get_path("purelib"), "PYTHONUTF8": "1"},
        capture_output=True,
        encoding="utf-8",
        check=False,
    )

    report = " ".join(ran.stdout.split())
    assert ran.returncode == 1, ran.stderr
    for package, (lower, higher) in UPWARDS.items():
        assert f"{package}.{lower} -> {package}.{higher}" in report
        assert f"{package}.unplaced" in report
