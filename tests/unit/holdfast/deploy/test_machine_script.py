"""Functions of `holdfast-machine`, on files of the test's own. `make test-one-machine` runs the script."""

import json
import re
import subprocess
from pathlib import Path

import pytest

from infra.postgres.revisions import PREVIOUS_RELEASE, PREVIOUS_REVISION

pytestmark = pytest.mark.system

CHECKOUT = Path(__file__).parents[4]
SCRIPTS = CHECKOUT / "one-machine"
EXAMPLE = (CHECKOUT / "examples/banks/by-hand.toml").read_text()
EXAMPLE_IBAN = "DE02120300000000202051"
IBAN_AT_THE_EXAMPLES_BANK = "DE78120300001234567890"
IBAN_AT_ANOTHER_BANK = "DE02370501980001802057"
WEBHOOK = "http://127.0.0.1:8099/alerts"
EMAIL_SETTINGS = """
DOMAIN=shop.test
OPERATORS=ada ben
HEARTBEAT_URL=http://127.0.0.1:8099/heartbeat
ALERT_EMAIL_TO=on-call@shop.test
ALERT_EMAIL_FROM=holdfast@shop.test
SMTP_RELAY=127.0.0.1:587
SMTP_USER=holdfast
SMTP_PASSWORD=secret
"""
# A test is not root, and must change nothing outside its folder.
_SANDBOX = """
os_release=$PWD/os-release
clusters_config_dir=$PWD/postgresql
config_dir=$PWD
storage=$PWD/storage
profile=$PWD/profile.toml
broker_users_file=$PWD/users.json
updates_file=$PWD/updates.conf
caddyfile=$PWD/Caddyfile
caddy_override_file=$PWD/caddy.conf
alerts_file=$PWD/alerts.env
settings_file=$PWD/machine.conf
progress_root=$PWD/progress
progress_dir=$progress_root/$verb
write_file() { cat > "$1"; }
systemctl() { echo "systemctl $*"; }
install_packages() { echo "install $*"; }
limited() { "${@:2}"; }
require_storage() { :; }
"""


class Functions:
    """The functions of each verb, which find their files in `folder`."""

    def __init__(self, folder):
        self.folder = folder
        self.use_system("debian", "13")

    def use_system(self, name, version):
        (self.folder / "os-release").write_text(f'VERSION_ID="{version}"\nID={name}\n')

    def call(self, commands, verb="install"):
        sources = "".join(f". {SCRIPTS}/{name}.sh\n" for name in ("common", "system", "python", verb))
        script = f"script_dir={SCRIPTS}; verb={verb}\n{sources}{_SANDBOX}select_system\n{commands}"
        command = ["bash", "-euo", "pipefail", "-c", script]
        return subprocess.run(command, cwd=self.folder, capture_output=True, text=True, check=False)

    def check_profile(self, text):
        (self.folder / "profile.toml").write_text(text)
        return self.call("require_profile")

    def check_backup(self, *archives):
        storage = self.folder / "storage"
        for name in ("secrets/1.tar.age", "database/backup/holdfast/backup.info"):
            (storage / name).parent.mkdir(parents=True)
            (storage / name).touch()
        for archive in archives:
            (storage / "database/archive/holdfast" / archive).mkdir(parents=True)
        return self.call("require_backup", verb="restore")


@pytest.fixture
def functions(tmp_path):
    return Functions(tmp_path)


def edit_example(iban, *, bic="COLSDE33XXX"):
    profile = EXAMPLE.replace(EXAMPLE_IBAN, iban).replace("BYLADEM1001", bic)
    return profile.replace("Lantern Marketplace", "Acme")


@pytest.mark.parametrize(("debian", "postgres"), [("12", "15"), ("13", "17")])
def test_each_debian_release_uses_its_own_postgresql_version(functions, debian, postgres):
    functions.use_system("debian", debian)
    unit, folder = functions.call("echo $cluster_unit $cluster_dir").stdout.split()
    assert unit == f"postgresql@{postgres}-main"
    assert folder == f"/var/lib/postgresql/{postgres}/main"


@pytest.mark.parametrize(("name", "version"), [("debian", "11"), ("debian", ""), ("ubuntu", "13")])
def test_unsupported_operating_system_is_refused(functions, name, version):
    functions.use_system(name, version)
    done = functions.call(":")
    assert done.returncode == 1
    assert "needs Debian 13" in done.stderr


def test_only_one_file_names_the_versions_of_postgresql():
    files = [path for path in SCRIPTS.rglob("*") if path.is_file()]
    version = re.compile(r"(postgresql[/@-]|cluster |\]=)1\d\b|\b1\d (main|rehearsal)\b")
    assert [path.name for path in files if version.search(path.read_text())] == ["system.sh"]


def test_installed_rehearsal_script_uses_the_systems_postgresql_version(functions):
    only_the_program = "write_file() { [[ $1 != */holdfast-rehearsal ]] || cat; }"
    printed = functions.call(f"{only_the_program}; install_rehearsal_units").stdout
    assert "\npostgres_version=17\n" in printed


def test_a_system_that_was_upgraded_in_place_is_refused(functions):
    (functions.folder / "postgresql/17/main").mkdir(parents=True)
    assert functions.call("refuse_upgraded_system").returncode == 0
    (functions.folder / "postgresql/15/main").mkdir(parents=True)
    assert "Restore it on an empty Debian 12" in functions.call("refuse_upgraded_system").stderr


@pytest.mark.parametrize(
    ("debian", "archives", "remedy"),
    [
        ("13", ["15-1"], "Run restore on an empty Debian 12"),
        ("12", ["17-1"], "Run restore on an empty Debian 13"),
        ("12", ["15-9", "17-10"], "Run restore on an empty Debian 13"),
        ("13", ["19-1"], "Check out the newest release"),
        ("13", [], "has no archive"),
    ],
)
def test_restore_on_the_wrong_debian_release_names_the_right_one(functions, debian, archives, remedy):
    functions.use_system("debian", debian)
    done = functions.check_backup(*archives)
    assert done.returncode == 1
    assert remedy in done.stderr


@pytest.mark.parametrize(("debian", "archive"), [("12", "15-1"), ("13", "17-1")])
def test_restore_on_the_backups_debian_release_is_accepted(functions, debian, archive):
    functions.use_system("debian", debian)
    assert functions.check_backup(archive).returncode == 0


def upgrade_from(functions, oldest_code):
    """Upgrade until the first check that comes after the database's."""
    stand_ins = f"sql() {{ echo {oldest_code}; }}; refuse_older_commit() {{ echo accepted; exit; }}"
    return functions.call(f"{stand_ins}; upgrade_to new", verb="upgrade")


@pytest.mark.parametrize("oldest_code", ["", "0154", "0165"])
def test_upgrade_first_refuses_a_database_that_the_previous_release_has_not_finalized(functions, oldest_code):
    done = upgrade_from(functions, oldest_code)
    assert done.returncode == 1
    assert done.stdout == ""
    assert "checkout 9018cf13" in done.stderr


@pytest.mark.parametrize("oldest_code", [PREVIOUS_REVISION, "0200"])
def test_upgrade_accepts_a_database_that_the_previous_release_has_finalized(functions, oldest_code):
    assert upgrade_from(functions, oldest_code).stdout == "accepted\n"


def test_script_and_engine_name_the_same_previous_release(functions):
    done = functions.call("echo $previous_release $(revision_of $previous_release)", verb="upgrade")
    assert done.stdout.split() == [PREVIOUS_RELEASE, PREVIOUS_REVISION]


def test_broker_admin_password_is_passed_by_temporary_file_not_as_an_argument(functions):
    (functions.folder / "admin.password").write_text("0123abcd\n")
    rabbitmqctl = """rabbitmqctl() {
        echo "$*" >> arguments
        [[ $2 != import_definitions ]] || cp "$3" imported.json
        [[ $1 != list_users || ! -e imported.json ]] || echo admin
    }"""
    assert functions.call(f"{rabbitmqctl}; add_broker_administrator").returncode == 0
    arguments = (functions.folder / "arguments").read_text()
    assert "add_user" not in arguments
    assert "0123abcd" not in arguments
    [user] = json.loads((functions.folder / "imported.json").read_text())["users"]
    assert user["password"] == "0123abcd"
    assert not (functions.folder / "users.json").exists()


def test_caddy_serves_only_http_1(functions):
    caddyfile = functions.call("DOMAIN=shop.test; print_caddyfile").stdout
    assert re.findall(r"protocols (.*)", caddyfile) == ["h1"]


def test_upgrade_gives_an_older_caddyfile_the_log_filter_of_a_new_one_once(functions):
    new = functions.call("DOMAIN=shop.test; print_caddyfile").stdout
    options = functions.call("print_caddy_log_options").stdout
    assert "request>uri delete" in options
    caddyfile = functions.folder / "Caddyfile"
    caddyfile.write_text(new.replace(options, ""))
    upgraded = functions.call("caddy() { :; }; filter_caddy_log; filter_caddy_log", "upgrade")
    assert caddyfile.read_text() == new
    assert upgraded.stdout == "systemctl restart caddy\n"


def test_upgrade_leaves_a_caddyfile_that_the_log_filter_would_break(functions):
    caddyfile = functions.folder / "Caddyfile"
    caddyfile.write_text("{\n\tadmin off\n\tlog\n}\n")
    refused = functions.call("caddy() { false; }; filter_caddy_log", "upgrade")
    assert "add the lines above to the global options" in refused.stderr
    assert caddyfile.read_text() == "{\n\tadmin off\n\tlog\n}\n"


@pytest.mark.parametrize("verb", ["install", "upgrade", "restore"])
def test_installing_the_units_has_systemd_restart_a_crashed_caddy(functions, verb):
    (functions.folder / "bin").mkdir()
    (functions.folder / "bin/holdfast").symlink_to("/bin/true")
    reload = "systemctl() { [ $1 != daemon-reload ] || cat caddy.conf; }"
    loaded = functions.call(f"venv=$PWD; cp() {{ :; }}; {reload}; install_units", verb).stdout
    assert "\n[Service]\nRestart=always\n" in loaded
    assert "    install_units\n" in (SCRIPTS / f"{verb}.sh").read_text()


@pytest.mark.parametrize(
    ("debian", "webhook", "is_refused"), [("12", "", True), ("12", WEBHOOK, False), ("13", "", False)]
)
def test_new_installation_on_debian_12_requires_the_webhook(functions, debian, webhook, is_refused):
    functions.use_system("debian", debian)
    (functions.folder / "machine.conf").write_text(f"{EMAIL_SETTINGS}ALERT_WEBHOOK_URL={webhook}\n")
    empty_machine = "require_suitable_machine() { :; }; has_database_data() { false; }"
    done = functions.call(f"{empty_machine}; install_machine")
    assert ("ALERT_WEBHOOK_URL" in done.stderr) is is_refused
    # The next check, which ends the run before it changes anything.
    assert ("profile.toml" in done.stderr) is not is_refused


@pytest.mark.parametrize(
    ("debian", "address", "is_warned"), [("12", "", True), ("12", "127.0.0.1:8099", False), ("13", "", False)]
)
@pytest.mark.parametrize("verb", ["upgrade", "restore"])
def test_email_alone_on_debian_12_gets_only_a_warning(functions, verb, debian, address, is_warned):
    function = {"upgrade": "main", "restore": "start_alerts"}[verb]
    functions.use_system("debian", debian)
    (functions.folder / "alerts.env").write_text(f"WEBHOOK_ADDRESS='{address}'\n")
    other_steps = (
        "require_running_installation clone_commit runs_commit start_api_check check_installation"
        " set_up_alerts set_up_monthly_rehearsal send_test_alert journalctl"
    )
    left_out = "".join(f"{step}() {{ :; }}; " for step in other_steps.split())
    done = functions.call(f"{left_out}venv=$PWD; {function}", verb)
    assert done.returncode == 0
    assert ("ALERT_WEBHOOK_URL" in done.stderr) is is_warned


def test_security_updates_are_installed_without_a_reboot(functions):
    printed = functions.call("enable_security_updates").stdout
    settings = (functions.folder / "updates.conf").read_text()
    assert "install unattended-upgrades" in printed
    assert 'APT::Periodic::Unattended-Upgrade "1";' in settings
    assert 'Unattended-Upgrade::Automatic-Reboot "false";' in settings


@pytest.mark.parametrize("verb", ["install", "restore"])
def test_security_updates_are_switched_on_in_the_last_step(verb):
    before_the_end = (SCRIPTS / f"{verb}.sh").read_text().partition("mark_done finished")[0]
    assert before_the_end.split()[-1] == "enable_security_updates"


@pytest.mark.parametrize(
    ("timedatectl", "is_warned"), [("echo yes", False), ("echo no", True), ("false", True)]
)
def test_a_clock_that_is_not_synchronized_gets_only_a_warning(functions, timedatectl, is_warned):
    done = functions.call(f"timedatectl() {{ {timedatectl}; }}; warn_of_unsynchronized_clock")
    assert done.returncode == 0
    assert ("not synchronized" in done.stderr) is is_warned


@pytest.mark.parametrize("key", ["holder", "initiating_party"])
@pytest.mark.parametrize("value", ['"Lantern Marketplace GmbH"', "'LANTERN MARKETPLACE GMBH'"])
def test_bank_profile_that_still_has_the_example_account_holder_is_refused(functions, key, value):
    profile = edit_example(IBAN_AT_ANOTHER_BANK).replace(f'{key} = "Acme GmbH"', f"{key} = {value}")
    done = functions.check_profile(profile)
    assert done.returncode == 1
    assert f"the example's {key}," in done.stderr


def test_the_examples_bic_is_refused_for_an_account_at_another_bank(functions):
    done = functions.check_profile(edit_example(IBAN_AT_ANOTHER_BANK, bic="BYLADEM1001"))
    assert done.returncode == 1
    assert "the example's BIC" in done.stderr


def test_example_bic_is_refused_if_any_account_is_at_another_bank(functions):
    second_account = f'[[accounts]]\nid = "{IBAN_AT_ANOTHER_BANK}"\nbic = "BYLADEM1001"\n'
    profile = edit_example(IBAN_AT_THE_EXAMPLES_BANK, bic="BYLADEM1001") + second_account
    assert "the example's BIC" in functions.check_profile(profile).stderr


@pytest.mark.parametrize(
    ("iban", "bic"), [(IBAN_AT_THE_EXAMPLES_BANK, "BYLADEM1001"), (IBAN_AT_ANOTHER_BANK, "COLSDE33XXX")]
)
def test_an_account_with_its_own_banks_bic_is_accepted(functions, iban, bic):
    done = functions.check_profile(edit_example(iban, bic=bic))
    assert done.returncode == 0, done.stderr
