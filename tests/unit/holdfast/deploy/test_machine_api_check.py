"""When `one-machine/api-check.sh` sets the check. `make test-one-machine` runs it with the real programs."""

import subprocess
from pathlib import Path

import pytest

pytestmark = pytest.mark.system

SCRIPTS = Path(__file__).parents[4] / "one-machine"
SECRET = "HOLDFAST_DATABASE_URL='postgresql:///holdfast'\n"
SETTING = "HOLDFAST_API_CHECK_URL='https://escrow.shop.test/?address=127.0.0.1'\n"


def set_check(folder):
    """Run the step of `install` and `upgrade`; return the relay's file."""
    script = f"""
        config_dir={folder}
        . {SCRIPTS}/api-check.sh
        read_api_host() {{ echo escrow.shop.test; }}
        write_file() {{ cat > "$1"; }}
        set_api_check
    """
    subprocess.run(["bash", "-euc", script], check=True)
    return (folder / "relay.env").read_text()


def test_install_sets_the_api_check_url_before_the_relay_has_a_file(tmp_path):
    assert set_check(tmp_path) == SETTING


def test_upgrade_adds_the_api_check_url(tmp_path):
    (tmp_path / "relay.env").write_text(SECRET)
    assert set_check(tmp_path) == SECRET + SETTING


@pytest.mark.parametrize("line", [SETTING, "HOLDFAST_API_CHECK_URL=\n"], ids=["set", "switched off"])
def test_upgrade_keeps_an_existing_api_check_url_even_if_empty(tmp_path, line):
    (tmp_path / "relay.env").write_text(SECRET + line)
    assert set_check(tmp_path) == SECRET + line
