"""When `one-machine/api-check.sh` sets the check. `make test-one-machine` runs it with the real programs."""

import subprocess
from pathlib import Path

import pytest

pytestmark = pytest.mark.system

SCRIPTS = Path(__file__).parents[4] / "one-machine"
SECRET = "HOLDFAST_DATABASE_URL='postgresql:///holdfast'\n"
SETTING = "HOLDFAST_API_CHECK_URL='https://escrow.shop.test/?address=127.0.0.1'\n"
API_ANSWERS = """echo '{"keys":[]}'"""


def upgrade(folder, *, curl, relay_file=SECRET):
    """Run the upgrade's step with a stand-in for curl; return its output and the relay's file."""
    (folder / "relay.env").write_text(relay_file)
    script = f"""
        config_dir={folder}
        . {SCRIPTS}/api-check.sh
        read_api_host() {{ echo escrow.shop.test; }}
        write_file() {{ cat > "$1"; }}
        curl() {{ {curl}; }}
        set_api_check_if_it_passes
    """
    printed = subprocess.check_output(["bash", "-euc", script], text=True)
    return printed, (folder / "relay.env").read_text()


def test_upgrade_sets_the_api_check_url_if_the_api_answers(tmp_path):
    _, relay_file = upgrade(tmp_path, curl=API_ANSWERS)
    assert relay_file == SECRET + SETTING


@pytest.mark.parametrize("curl", ["return 60", "echo '<h1>Welcome</h1>'"], ids=["certificate", "other site"])
def test_upgrade_leaves_the_api_check_url_unset_if_the_check_would_fail(tmp_path, curl):
    printed, relay_file = upgrade(tmp_path, curl=curl)
    assert relay_file == SECRET
    assert "HOLDFAST_API_CHECK_URL stays unset" in printed


@pytest.mark.parametrize("line", [SETTING, "HOLDFAST_API_CHECK_URL=\n"], ids=["set", "switched off"])
def test_upgrade_keeps_an_existing_api_check_url_even_if_empty(tmp_path, line):
    _, relay_file = upgrade(tmp_path, curl=API_ANSWERS, relay_file=SECRET + line)
    assert relay_file == SECRET + line
