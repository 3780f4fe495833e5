"""The wheel has everything that Holdfast needs, and no file of another distribution."""

import subprocess
import sys
import tomllib
from pathlib import Path
from zipfile import ZipFile

import psycopg
import pytest
from sqlalchemy import create_engine

from infra.postgres import client_deadlines
from infra.postgres.engine import bound_waits

pytestmark = pytest.mark.system

CHECKOUT = Path(__file__).parents[2]
PACKAGES = {"accounting", "banks", "holdfast", "infra", "ledger", "schemas", "workers"}
# The modules and packages directly inside PyPI's banks 2.5.1.
OF_OTHERS = {
    "banks": "__about__ cache config env errors extensions filters prompt registries types utils",
}


def wheel_files(project, folder):
    subprocess.run(
        [sys.executable, "-m", "hatchling", "build", "-t", "wheel", "-d", folder], cwd=project, check=True
    )
    [wheel] = folder.glob("*.whl")
    with ZipFile(wheel) as archive:
        return {name for name in archive.namelist() if ".dist-info/" not in name}


@pytest.fixture(scope="module")
def files(tmp_path_factory):
    return wheel_files(CHECKOUT, tmp_path_factory.mktemp("wheel"))


def test_wheel_has_every_file_of_its_packages(files):
    """
    Migrations, templates and scripts are read as files, so an import check would not notice
    that one is missing from the wheel.
    """
    listed = subprocess.run(
        ["git", "ls-files", *PACKAGES], cwd=CHECKOUT, capture_output=True, text=True, check=True
    )
    tracked = {name for name in listed.stdout.splitlines() if (CHECKOUT / name).exists()}
    assert "holdfast/sandbox/unpack.sh" in tracked
    assert tracked - files == set()
    assert {name.split("/")[0] for name in files} == PACKAGES


def test_wheel_overwrites_no_file_of_other_distributions(files):
    inside = {(name.split("/")[0], name.split("/")[1].split(".")[0]) for name in files}
    assert {top for top, name in inside if name == "__init__"} == {"holdfast"}
    assert inside & {(top, name) for top, names in OF_OTHERS.items() for name in names.split()} == set()


def test_clients_wheel_has_one_typed_package(tmp_path):
    files = wheel_files(CHECKOUT / "clients" / "python", tmp_path)
    assert {name.split("/")[0] for name in files} == {"holdfast_client"}
    assert "holdfast_client/py.typed" in files


def test_psycopg_version_bounds_match_the_start_up_check():
    project = tomllib.loads((CHECKOUT / "pyproject.toml").read_text())["project"]
    bounds = f">={client_deadlines.OLDEST_VERSION},<{client_deadlines.FIRST_UNTRIED_VERSION}"
    assert f"psycopg[binary]{bounds}" in project["dependencies"]


@pytest.mark.parametrize("version", ["3.3.5", "3.4.0.dev1"])
def test_unsupported_psycopg_ends_the_process_with_the_install_command(version, monkeypatch, capsys):
    monkeypatch.setattr(psycopg, "__version__", version)
    with pytest.raises(SystemExit, match="2"):
        bound_waits(create_engine("postgresql+psycopg://"), answer_seconds=1, commit_seconds=1)
    assert 'pip install "psycopg[binary]>=3.3.6' in capsys.readouterr().err
