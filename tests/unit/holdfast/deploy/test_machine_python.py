"""How `holdfast-machine` finds, installs and updates Python. `make test-one-machine` uses real ones."""

import subprocess

import pytest

from tests.workflow_support.child_processes import CHECKOUT

pytestmark = pytest.mark.system

# A commit's name is the Python that it requires. HEAD needs 3.15, and release 0.13.0 needs 3.14.
_STAND_INS = """
python_root=$PWD/pythons
system_pythons=($PWD/system-python)
micromamba_paths=($PWD/micromamba)
environments_dir=$PWD/environments
venv=$environments_dir/new
storage=$PWD/storage
progress_root=$PWD/progress
progress_dir=$progress_root/$verb
as_nobody() { "$@"; }
sync() { :; }
commit_of() { [ "$1" != 0.13.0 ] || echo 3.14; }
in_clone() {
    [ "$1" = show ] || { [ "$3" != '^{commit}' ]; return; }
    local commit=${2%:*}
    echo "requires-python = \\">=${commit/HEAD/3.15}\\""
}
require_installation() { :; }
require_suitable_machine() { :; }
refuse_started_holdfast() { :; }
require_backup() { :; }
owns_storage() { echo "went on to the storage"; exit; }
"""
_PYTHON = """#!/bin/bash
case $1 in
    -I) [[ $3 =~ 3,\\ ([0-9]+) ]] && [ "${BASH_REMATCH[1]}" -le MINOR ] ;;
    -m) [ ! -e broken-build ] ;;
esac
"""
_MICROMAMBA = """#!/bin/bash
pattern=' --prefix ([^ ]+) --override-channels --channel conda-forge python=3.([0-9]+)$'
[[ $* =~ $pattern ]] || exit 1
mkdir -p "${BASH_REMATCH[1]}"/{bin,ssl}
sed "s/MINOR/${BASH_REMATCH[2]}/" python-template | install /dev/stdin "${BASH_REMATCH[1]}/bin/python3"
[ ! -e no-network ]
"""


class Machine:
    def __init__(self, folder):
        self.folder = folder
        self.pythons = folder / "pythons"
        (folder / "python-template").write_text(_PYTHON)
        self.add_program("micromamba", _MICROMAMBA)

    def add_program(self, name, text):
        path = self.folder / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text)
        path.chmod(0o755)

    def add_system_python(self, minor):
        self.add_program("system-python", _PYTHON.replace("MINOR", minor))

    def add_environment(self, name, version):
        python = self.call(f"provide_python {version}").stdout.strip()
        self.add_program(f"environments/{name}/bin/holdfast", "")
        environment = self.folder / "environments" / name
        (environment / "bin/python").symlink_to(python)
        (environment / "pyvenv.cfg").write_text(f"home = {python.removesuffix('/python3')}\n")

    def find_build(self, version):
        return (self.pythons / version).resolve(strict=True)

    def call(self, commands, verb="install"):
        sources = "".join(f". $script_dir/{name}.sh\n" for name in ("common", "python", verb))
        script = f"script_dir={CHECKOUT}/one-machine verb={verb}\n{sources}{_STAND_INS}{commands}"
        command = ["bash", "-euo", "pipefail", "-O", "inherit_errexit", "-c", script]
        return subprocess.run(command, cwd=self.folder, capture_output=True, text=True, check=False)


@pytest.fixture
def machine(tmp_path):
    return Machine(tmp_path)


def test_suitable_python_of_the_machine_is_used(machine):
    machine.add_system_python("15")
    assert machine.call("provide_python 3.15").stdout == f"{machine.folder}/system-python\n"
    assert not machine.pythons.exists()


def test_newer_python_is_installed_beside_the_old_one(machine):
    machine.add_system_python("13")
    assert machine.call("provide_python 3.14").stdout == f"{machine.pythons}/3.14/bin/python3\n"
    old_build = machine.find_build("3.14")
    assert machine.call("provide_python 3.15").stdout == f"{machine.pythons}/3.15/bin/python3\n"
    assert machine.find_build("3.14") == old_build


def test_failed_download_leaves_no_python(machine):
    (machine.folder / "no-network").touch()
    failed = machine.call("provide_python 3.15")
    assert failed.returncode == 1
    assert "reaches conda-forge" in failed.stderr
    assert list(machine.pythons.iterdir()) == []


def test_check_accepts_micromamba_and_installs_nothing(machine):
    assert machine.call("require_python 3.15").returncode == 0
    assert not machine.pythons.exists()


@pytest.mark.parametrize(
    ("release", "minor", "is_refused"),
    [("0.13.0", "13", True), ("0.13.0", "14", False), ("9.0.0", "14", True)],
)
def test_restore_checks_for_python_before_it_touches_the_storage(machine, release, minor, is_refused):
    (machine.folder / "micromamba").unlink()
    machine.add_system_python(minor)
    (machine.folder / "storage").mkdir()
    (machine.folder / "storage/release").write_text(f"holdfast {release}\n")
    done = machine.call("main", verb="restore")
    assert ("needs micromamba" in done.stderr) is is_refused
    assert ("went on to the storage" in done.stdout) is not is_refused


def test_update_replaces_the_builds_of_the_running_release_and_of_a_rollback(machine):
    machine.add_environment("old", "3.14")
    machine.add_environment("new", "3.15")
    builds = {machine.find_build("3.14"), machine.find_build("3.15")}
    done = machine.call("main", verb="update-python")
    assert done.returncode == 0, done.stderr
    assert builds.isdisjoint({machine.find_build("3.14"), machine.find_build("3.15")})
    assert len(list(machine.pythons.glob("*-*"))) == 2
    assert "has not installed" not in done.stdout


def test_update_keeps_a_build_that_a_process_runs(machine):
    machine.add_environment("new", "3.15")
    build = machine.find_build("3.15")
    machine.call(f"cp $BASH {build}/bin/worker")
    with subprocess.Popen([build / "bin/worker"], stdin=subprocess.PIPE):
        machine.call("main", verb="update-python")
    assert machine.find_build("3.15") != build
    assert build.exists()


@pytest.mark.parametrize("fault", ["no-network", "broken-build"])
def test_failed_update_keeps_the_current_build(machine, fault):
    machine.add_environment("new", "3.15")
    build = machine.find_build("3.15")
    (machine.folder / fault).touch()
    assert machine.call("main", verb="update-python").returncode == 1
    assert machine.find_build("3.15") == build


def test_update_names_a_python_that_the_administrator_has_installed(machine):
    machine.add_system_python("15")
    machine.add_environment("new", "3.15")
    assert (
        "system-python, which this script has not installed" in machine.call("main", "update-python").stdout
    )
