"""Set-up prefers uv, and still works where only pip can reach the user's index."""

import os
import subprocess
import sys

import pytest

from tests.workflow_support.child_processes import CHECKOUT

pytestmark = pytest.mark.system

# The real pip reads the configuration; installations are only recorded.
PYTHON = f"""#!/bin/sh
if [ "$3" = config ]; then exec "{sys.executable}" "$@"; fi
echo "pip $*"
case "$*" in *uv.lock) exit "${{DOWNLOAD_STATUS:-0}}" ;; *) exit "${{INSTALL_STATUS:-0}}" ;; esac
"""
UV = """#!/bin/sh
echo "uv $UV_DEFAULT_INDEX $SSL_CERT_FILE $*"
exit "${UV_STATUS:-0}"
"""


@pytest.fixture
def install(tmp_path):
    """Return a function that runs the script, and returns the arguments of each installation attempt."""
    (tmp_path / "bin").mkdir()
    for name, text in (("python", PYTHON), ("uv", UV)):
        (tmp_path / "bin" / name).write_text(text)
        (tmp_path / "bin" / name).chmod(0o755)

    def run(**variables):
        environment = {"PATH": os.environ["PATH"], "PIP_CONFIG_FILE": os.devnull} | variables
        command = [CHECKOUT / "tools/install_lock.sh", tmp_path, "the.lock"]
        calls = subprocess.check_output(command, env=environment, text=True).splitlines()
        assert all("--require-hashes" in call for call in calls)
        return [call.split() for call in calls if call.endswith("the.lock")]

    return run


def test_uv_gets_the_index_and_certificates_that_pip_would_use(install, tmp_path):
    # The empty settings override any that this machine has.
    (tmp_path / "pip.conf").write_text(
        "[global]\nindex-url = https://old.example/simple\ncert = /our/ca.pem\n"
        "no-index =\nproxy =\nclient-cert =\ntrusted-host =\n"
    )
    [call] = install(PIP_CONFIG_FILE=str(tmp_path / "pip.conf"), PIP_INDEX_URL="https://new.example/simple")
    assert call[:3] == ["uv", "https://new.example/simple", "/our/ca.pem"]


@pytest.mark.parametrize(
    ("variables", "installers"),
    [
        ({"PIP_NO_INDEX": "1"}, ["pip"]),
        ({"PIP_PROXY": "http://proxy.example"}, ["pip"]),
        ({"DOWNLOAD_STATUS": "1"}, ["pip"]),
        ({"UV_STATUS": "2"}, ["uv", "pip"]),
    ],
)
def test_pip_installs_the_lock_where_uv_cannot(install, variables, installers):
    assert [call[0] for call in install(**variables)] == installers


def test_setup_fails_if_both_uv_and_pip_fail(install):
    with pytest.raises(subprocess.CalledProcessError):
        install(UV_STATUS="2", INSTALL_STATUS="1")
