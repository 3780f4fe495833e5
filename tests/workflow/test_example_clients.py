"""The example in Node; `tests/guides` has those that need a compiler."""

import shutil
import subprocess
from pathlib import Path

import pytest

from tests.workflow_support.example_clients import Client
from tests.workflow_support.system import CHECKOUT, System

pytestmark = pytest.mark.release

_NODE = CHECKOUT / "examples" / "node"


@pytest.fixture(scope="module")
def node_example() -> Path:
    """The example in Node beside its libraries, which npm installs as its lock pins them."""
    installed = CHECKOUT / ".local" / "example-node"
    installed.mkdir(parents=True, exist_ok=True)
    for file in ("package.json", "package-lock.json", "shop.mjs"):
        shutil.copy(_NODE / file, installed / file)
    npm = ["npm", "ci", "--ignore-scripts", "--no-audit", "--no-fund", "--silent"]
    subprocess.run(npm, cwd=installed, check=True, timeout=100)
    return installed / "shop.mjs"


def test_node_example_connects_pays_enrols_and_withdraws(
    system: System, tmp_path: Path, node_example: Path
) -> None:
    Client(system, tmp_path, ["node", str(node_example)]).goes_through_a_life()
