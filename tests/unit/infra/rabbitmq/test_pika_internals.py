"""pika's private parts are used in one module, and only with supported versions of pika."""

import ast
import base64
import os
import subprocess
import sys
import tomllib
from collections.abc import Iterator
from pathlib import Path

import pika
import pytest

from infra.rabbitmq import pika_internals
from infra.rabbitmq.pika_internals import FIRST_UNTRIED_VERSION, OLDEST_VERSION, version_problem

SEAM = Path(pika_internals.__file__)
ROOT = SEAM.parents[2]


def test_installed_pika_version_is_supported() -> None:
    assert version_problem() is None


@pytest.mark.parametrize(
    ("version", "fits"),
    [("1.4.4", False), ("1.5.1", False), ("1.5.10", True), ("1.6.0b1", False), ("2.0.0", False), ("", False)],
)
def test_only_the_tested_pika_series_is_supported(
    monkeypatch: pytest.MonkeyPatch, version: str, *, fits: bool
) -> None:
    monkeypatch.setattr(pika, "__version__", version)
    assert (version_problem() is None) is fits


def test_pyproject_requires_the_supported_pika_versions() -> None:
    project = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
    assert f"pika>={OLDEST_VERSION},<{FIRST_UNTRIED_VERSION}" in project["dependencies"]


@pytest.mark.system
def test_worker_refuses_an_unsupported_pika_before_connecting() -> None:
    script = (
        "import sys, pika; pika.__version__ = '2.0.0'; from workers.runtime.process import run_worker;"
        " sys.exit(run_worker('payment', print))"
    )
    nowhere = {
        "HOLDFAST_DATABASE_URL": "postgresql://nobody@127.0.0.1:1/none",
        "HOLDFAST_BROKER_URL": "amqp://nobody:none@127.0.0.1:1/none",
        "HOLDFAST_ENCRYPTION_KEY": base64.b64encode(os.urandom(32)).decode(),
    }
    ran = subprocess.run(
        [sys.executable, "-c", script],
        cwd=ROOT,
        env=nowhere,
        capture_output=True,
        text=True,
        timeout=60,
        check=False,
    )
    assert "pika 2.0.0 is installed" in ran.stderr
    assert ran.returncode == 2


def private_uses(path: Path) -> Iterator[str]:
    """Yield imports of pika's internals, subclasses of its connections, and others' private attributes."""
    nodes = list(ast.walk(ast.parse(path.read_text())))
    imported = [
        f"{node.module}.{alias.name}" if isinstance(node, ast.ImportFrom) else alias.name
        for node in nodes
        if isinstance(node, ast.Import | ast.ImportFrom)
        for alias in node.names
    ]
    of_pika = [name for name in imported if name.partition(".")[0] == "pika"]
    yield from (name for name in of_pika if "._" in name or ".adapters.utils" in name)
    if not of_pika and SEAM.parent not in path.parents:
        return
    for node in nodes:
        if isinstance(node, ast.ClassDef):
            yield from (
                base for base in map(ast.unparse, node.bases) if base.endswith(("Connection", "Channel"))
            )
        elif isinstance(node, ast.Attribute):
            is_private = node.attr.startswith("_") and not node.attr.startswith(("__", "_replace", "_exit"))
            used = ast.unparse(node)
            if (is_private and used != f"self.{node.attr}") or used == "pika.spec.props":
                yield used


def test_private_pika_attributes_are_used_in_only_one_module() -> None:
    packages = ("accounting", "banks", "holdfast", "infra", "workers")
    paths = [path for package in packages for path in (ROOT / package).rglob("*.py")]
    uses_by_path = {path: list(private_uses(path)) for path in paths}
    uses = {path: found for path, found in uses_by_path.items() if found}
    assert list(uses) == [SEAM], uses
