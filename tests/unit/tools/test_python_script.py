"""`tools/python.sh` finds a suitable Python, installs conda-forge's, or names what to install."""

import shutil
import subprocess

import pytest

from tests.workflow_support.child_processes import CHECKOUT

pytestmark = pytest.mark.system

# No machine has this version, so only the test's own programs can pass for it.
VERSION = "3.99"
SUITABLE_PYTHON = "#!/bin/sh\n"
PYTHON_WITHOUT_VENV = '#!/bin/sh\n[ "$2" != "import ensurepip" ]\n'
MICROMAMBA = f"""#!/bin/sh
test "$6 $7 $8 $9" = '--override-channels --channel conda-forge python={VERSION}' || exit 1
echo "$5" >> "$HOME/installed"
mkdir -p "$5/bin" && echo '#!/bin/sh' > "$5/bin/python3" && chmod +x "$5/bin/python3"
test -z "$FAIL" || {{ echo "$FAIL" >&2; exit 1; }}
"""


class Laptop:
    """A checkout, and a PATH with only the script's tools."""

    def __init__(self, home):
        self.home = home
        self.checkout = home / "checkout"
        (self.checkout / "tools").mkdir(parents=True)
        shutil.copy(CHECKOUT / "tools/python.sh", self.checkout / "tools")
        (self.checkout / ".python-version").write_text(f"{VERSION}\n")
        (home / "bin").mkdir()
        for name in ("bash", "cat", "chmod", "dirname", "grep", "mkdir", "rm", "tail"):
            (home / "bin" / name).symlink_to(shutil.which(name))

    def add_program(self, name, text):
        (self.home / "bin" / name).write_text(text)
        (self.home / "bin" / name).chmod(0o755)

    def find_python(self, **variables):
        variables |= {"PATH": str(self.home / "bin"), "HOME": str(self.home)}
        script = self.checkout / "tools/python.sh"
        return subprocess.run([script], env=variables, capture_output=True, text=True, check=False)

    def count_installations(self):
        return len((self.home / "installed").read_text().splitlines())


@pytest.fixture
def laptop(tmp_path):
    return Laptop(tmp_path)


def test_suitable_system_python_is_preferred(laptop):
    laptop.add_program("micromamba", MICROMAMBA)
    laptop.add_program("python3", SUITABLE_PYTHON)
    assert laptop.find_python().stdout == f"{laptop.home}/bin/python3\n"


def test_missing_python_is_installed_once(laptop):
    laptop.add_program("micromamba", MICROMAMBA)
    for _ in range(2):
        assert laptop.find_python().stdout == f"{laptop.checkout}/.local/python/bin/python3\n"
    assert laptop.count_installations() == 1


def test_failed_download_is_reported_and_repeated(laptop):
    laptop.add_program("micromamba", MICROMAMBA)
    failed = laptop.find_python(FAIL="the disk is full")
    assert failed.returncode == 1
    assert "the disk is full" in failed.stderr
    assert laptop.find_python().returncode == 0
    assert laptop.count_installations() == 2


def test_moved_checkout_gets_a_new_python(laptop):
    laptop.add_program("micromamba", MICROMAMBA)
    laptop.find_python()
    laptop.checkout = laptop.checkout.rename(laptop.home / "moved")
    assert laptop.find_python().stdout == f"{laptop.home}/moved/.local/python/bin/python3\n"
    assert laptop.count_installations() == 2


def test_without_python_or_conda_the_message_names_micromamba(laptop):
    failed = laptop.find_python()
    assert failed.returncode == 1
    assert "Install micromamba" in failed.stderr


def test_python_without_venv_gets_the_name_of_its_package(laptop):
    laptop.add_program("python3", PYTHON_WITHOUT_VENV)
    assert f"python{VERSION}-venv" in laptop.find_python().stderr
