"""Types that a third-party generator derives from our JSON Schemas are usable by the Node example."""

import subprocess
from pathlib import Path

import pytest

from tests.workflow_support.system import CHECKOUT

pytestmark = pytest.mark.release

EXAMPLE = CHECKOUT / "examples" / "node" / "shop.mjs"
_COMPILE = (
    "--noEmit",
    "--allowJs",
    "--checkJs",
    "--skipLibCheck",
    # The example is plain JavaScript, with types only for its events.
    "--strict",
    "false",
    "--types",
    "node",
    "--target",
    "es2022",
    "--module",
    "nodenext",
)


@pytest.fixture(scope="module")
def project_folder(node_modules: Path, tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A folder with the types of all events, generated as the guide describes."""
    folder = tmp_path_factory.mktemp("typed")
    (folder / "node_modules").symlink_to(node_modules)
    (folder / "package.json").write_text('{"type": "module"}')
    generator = [node_modules / ".bin" / "json2ts", "-i", CHECKOUT / "docs" / "schemas", "-o", "events"]
    subprocess.run(generator, cwd=folder, check=True, capture_output=True)
    return folder


def _type_check(project_folder: Path, program: str) -> tuple[int, str]:
    (project_folder / "shop.mjs").write_text(program)
    compiler = [project_folder / "node_modules" / ".bin" / "tsc", *_COMPILE, "shop.mjs"]
    ran = subprocess.run(compiler, cwd=project_folder, check=False, capture_output=True, text=True)
    return ran.returncode, ran.stdout


def test_node_example_type_checks_against_the_generated_types(project_folder: Path) -> None:
    program = EXAMPLE.read_text()
    assert _type_check(project_folder, program) == (0, "")
    exit_code, output = _type_check(project_folder, program.replace('buyer_id: "b-7"', 'buyer: "b-7"'))
    assert exit_code != 0, "the types do judge"
    assert "'buyer' does not exist" in output
    assert len(list((project_folder / "events").iterdir())) == len(
        list((CHECKOUT / "docs" / "schemas").iterdir())
    )
