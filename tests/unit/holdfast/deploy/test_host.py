"""From `init`'s public addresses and the bank's profile to the units, and the scheduled jobs."""

import re
import subprocess
from datetime import UTC, datetime, timedelta
from pathlib import Path
from zoneinfo import ZoneInfo

import pytest
import yaml

from accounting.errors import BadUsage
from holdfast.cli import app as cli
from holdfast.deploy.host import read_host
from holdfast.deploy.manifests import render_files
from holdfast.deploy.processes import JOBS
from holdfast.deploy.public_addresses import add_public_addresses
from holdfast.deploy.secret_files import SecretFiles
from holdfast.launcher.catalogue import PROCESSES
from holdfast.launcher.env_files import read_variables
from tests.integration.infra.tls.throwaway_ca import ThrowawayCa
from tests.unit.holdfast.deploy.deployment_files import (
    WRITTEN,
    Unit,
    compose,
    documents,
    of_kind,
    pod_of,
    units,
    workloads,
)

CHECKOUT = Path(__file__).parents[4]
GERMAN = (CHECKOUT / "examples" / "banks" / "german.toml").read_text()
CHECK_VARIABLE = "HOLDFAST_API_CHECK_URL"


def unit_for(folder, name):
    return Unit(render_files(host=read_host(folder))[f"systemd/holdfast-{name}@.service"])


def with_profile(folder, profile):
    (folder / "settings.env").write_text("")
    (folder / "profile.toml").write_text(profile)
    (folder / "bank.env").write_text(f"HOLDFAST_BANK_PROFILE={folder}/profile.toml\n")
    return folder


def test_seller_page_unit_gets_its_tls_key_as_a_systemd_credential(tmp_path):
    certificate, key = ThrowawayCa(tmp_path, "ca").issue("payouts.example.com")
    certificate.rename(tmp_path / "sellers.crt")
    key.rename(tmp_path / "sellers.key")
    files = SecretFiles(tmp_path)
    add_public_addresses(files, {"sellers": "https://payouts.example.com:8443/"}, None, is_host=True)
    assert files.added["settings"] == {"HOLDFAST_SELLERS_URL": "https://payouts.example.com:8443"}
    assert files.get("sellers", "sellers_port") == "8443"
    for name in files.added:
        files.write(name)
    unit = unit_for(tmp_path, "sellers")
    assert f"tls.key:{tmp_path}/sellers.key" in unit.all("Service", "LoadCredential")
    assert "HOLDFAST_SELLERS_TLS_KEY=${CREDENTIALS_DIRECTORY}/tls.key" in unit.single("Service", "ExecStart")
    with pytest.raises(BadUsage, match=r"has HOLDFAST_SELLERS_URL=https://payouts.example.com:8443, not"):
        add_public_addresses(files, {"sellers": "https://other.example.com"}, None, is_host=True)


@pytest.mark.parametrize("process", ["sellers", "api", "payout"])
def test_every_deployment_passes_the_seller_pages_url_to_the_process(process, tmp_path):
    variable = "HOLDFAST_SELLERS_URL"
    url = "https://payouts.example.com"
    files = SecretFiles(tmp_path)
    add_public_addresses(files, {"sellers": url}, None, is_host=False)
    [name] = files.added
    files.write(name)
    files.path(process).touch()
    assert read_variables(process, tmp_path)[variable] == url
    assert str(files.path(name)) in unit_for(tmp_path, process).all("Service", "EnvironmentFile")
    assert f"secrets/{name}.env" in compose()["services"][process]["env_file"]

    files.write_kubernetes_secrets([], namespace="holdfast", more={})
    shared = yaml.safe_load((tmp_path / "secrets.yaml").read_text())
    [container] = pod_of(workloads()[process])["containers"]
    assert shared["data"][variable] == url
    assert shared["metadata"]["name"] in [source["configMapRef"]["name"] for source in container["envFrom"]]


@pytest.mark.parametrize(("proxy", "is_public"), [("127.0.0.1", False), ("10.0.0.0/24", True)])
def test_behind_a_proxy_no_certificate_is_needed(tmp_path, proxy, is_public):
    files = SecretFiles(tmp_path)
    add_public_addresses(files, {"api": "https://escrow.example.com"}, proxy, is_host=True)
    assert files.added["api"].pop("HOLDFAST_API_PROXIES") == proxy
    assert list(files.added["api"]) == (["HOLDFAST_API_ADDRESS"] if is_public else [])


@pytest.mark.parametrize(("is_host", "proxies"), [(True, "127.0.0.1"), (False, None)])
def test_api_url_becomes_the_relays_check(tmp_path, is_host, proxies):
    files = SecretFiles(tmp_path)
    add_public_addresses(files, {"api": "https://escrow.shop.test/"}, proxies, is_host=is_host)
    files.write("relay")
    assert read_variables("relay", tmp_path) == {CHECK_VARIABLE: "https://escrow.shop.test"}
    assert "secrets/relay.env" in compose()["services"]["relay"]["env_file"]


@pytest.mark.parametrize("file", ["settings", "relay"])
@pytest.mark.parametrize("value", ["", "https://escrow.shop.test/?address=127.0.0.1"])
def test_api_url_keeps_a_check_that_is_set_or_switched_off(tmp_path, file, value):
    (tmp_path / f"{file}.env").write_text(f"{CHECK_VARIABLE}='{value}'\n")
    files = SecretFiles(tmp_path)
    add_public_addresses(files, {"api": "https://escrow.shop.test"}, None, is_host=False)
    assert files.added == {}


@pytest.mark.parametrize("value", ["", "https://escrow.shop.test"])
def test_kubernetes_passes_the_check_to_the_relays_even_if_it_is_switched_off(tmp_path, value):
    (tmp_path / "relay.env").write_text(f"{CHECK_VARIABLE}='{value}'\n")
    SecretFiles(tmp_path).write_kubernetes_secrets([PROCESSES["relay"]], namespace="holdfast", more={})
    secret = yaml.safe_load((tmp_path / "secrets.yaml").read_text())
    [container] = pod_of(workloads()["relay"])["containers"]
    [variable] = [variable for variable in container["env"] if variable["name"] == CHECK_VARIABLE]
    reference = variable["valueFrom"]["secretKeyRef"]
    assert reference["name"] == secret["metadata"]["name"]
    assert secret["stringData"][reference["key"]] == value


def test_the_connector_may_write_its_folders_and_rename_between_them(tmp_path):
    writable = unit_for(with_profile(tmp_path, GERMAN), "bank").all("Service", "ReadWritePaths")
    assert writable == ["/srv/hausbank", "/var/lib/holdfast-kept/hausbank"]
    assert "--into /srv/hausbank/in " in unit_for(tmp_path, "fetch").single("Service", "ExecStart")
    at_home = with_profile(tmp_path, GERMAN.replace("/srv/hausbank/out", "/home/ebics/out"))
    assert unit_for(at_home, "bank").all("Service", "BindPaths") == ["/home/ebics/out"]


@pytest.mark.parametrize(
    ("folder", "expected"),
    [("/srv/hausbank/50% in", "must be an absolute path of"), ("/mnt/in", "inside one")],
)
def test_bank_folders_that_systemd_units_cannot_use_are_refused(tmp_path, folder, expected, capsys):
    with_profile(tmp_path, GERMAN.replace("/srv/hausbank/in", folder))
    assert cli.main(["deploy", "write", str(tmp_path / "deploy"), "--env-dir", str(tmp_path)]) == 2
    assert expected in capsys.readouterr().err
    assert not (tmp_path / "deploy").exists()


@pytest.fixture
def write_from(tmp_path, monkeypatch, capsys):
    """Return a function that runs `deploy write` in an environment, and returns what the units start."""
    # The test's own folder is in one that the sandbox hides, so another plays that part.
    monkeypatch.setattr("holdfast.deploy.host._HIDDEN", [tmp_path / "home"])
    monkeypatch.chdir(tmp_path)
    (tmp_path / "settings.env").touch()
    for folder in ("usr", "home/python", "home/venv", "opt/0.9", "opt/my venv", "opt/pyenv"):
        (programs := tmp_path / folder / "bin").mkdir(parents=True)
        if folder in {"usr", "home/python"}:
            (programs / "python").touch()
        else:
            base = "home/python" if folder == "opt/pyenv" else "usr"
            (programs / "python").symlink_to(tmp_path / base / "bin/python")
            (programs / "holdfast").touch()
    (tmp_path / "opt/current").symlink_to("0.9")
    (tmp_path / "opt/link").symlink_to("../home/venv")

    def write(environment, *options):
        monkeypatch.setattr("sys.executable", f"{tmp_path}/{environment}/bin/python")
        assert cli.main(["deploy", "write", "deploy", *options]) == 0
        texts = [path.read_text() for path in tmp_path.glob("deploy/systemd/*.service")]
        [folder] = {re.search(r"ExecStart=.*?(\S+)/(holdfast|python) ", text)[1] for text in texts}
        return folder, "".join(capsys.readouterr())

    return write


@pytest.mark.parametrize("environment", ["opt/0.9", "opt/current"])
def test_units_run_the_python_environment_that_wrote_them(write_from, tmp_path, environment):
    folder, printed = write_from(environment, "--env-dir", ".")
    assert folder == f"{tmp_path}/{environment}/bin"
    assert "warning" not in printed


@pytest.mark.parametrize(
    ("environment", "options", "reason"),
    [
        ("opt/0.9", "", "with --env-dir they start"),
        ("home/venv", "--env-dir . --json", "their sandbox hides"),
        ("opt/link", "--env-dir .", "their sandbox hides"),
        ("opt/pyenv", "--env-dir .", "their sandbox hides"),
        ("opt/my venv", "--env-dir .", "has characters other than"),
        ("usr", "--env-dir .", "there is no"),
    ],
)
def test_units_fall_back_to_the_default_environment_with_a_warning(write_from, environment, options, reason):
    folder, printed = write_from(environment, *options.split())
    assert folder == "/opt/holdfast/venv/bin"
    assert f"units start {folder}/holdfast" in printed, printed
    assert reason in printed, printed


def test_every_unit_sets_protect_home_to_tmpfs():
    assert {unit.single("Service", "ProtectHome") for unit in units().values()} == {"tmpfs"}


@pytest.mark.parametrize("job", JOBS, ids=lambda job: job.name)
def test_job_is_scheduled_on_every_platform_with_a_non_owner_login(job):
    command = " ".join(("holdfast", *job.arguments))
    login = job.login.name
    assert job.login.role in {"operator", "viewer"}
    unit = Unit(WRITTEN[f"systemd/holdfast-{job.name}.service"])
    assert command in unit.single("Service", "ExecStart")
    assert unit.all("Service", "EnvironmentFile")[1:] == [f"/etc/holdfast/{login}.env"]
    assert Unit(WRITTEN[f"systemd/holdfast-{job.name}.timer"]).single("Timer", "OnCalendar")
    service = compose()["services"][job.name]
    assert " ".join(service["command"]).startswith(command)
    assert service["env_file"][1]["path"] == f"secrets/{login}.env"
    assert re.search(rf"^{re.escape(job.cron)} .* {job.name}$", WRITTEN["crontab"], re.MULTILINE)
    [cron_job] = [manifest for manifest in of_kind("CronJob") if manifest.name == f"holdfast-{job.name}"]
    [container] = pod_of(cron_job)["containers"]
    assert container["command"] == service["command"]
    assert {variable["valueFrom"]["secretKeyRef"]["name"] for variable in container["env"]} == {
        f"holdfast-{login}"
    }


@pytest.mark.parametrize(
    "zone", ["Europe/London", "Europe/Berlin", "Europe/Helsinki", "America/New_York", "America/Santiago"]
)
def test_daylight_saving_change_skips_no_job(zone):
    for job in JOBS:
        for hour in job.hours.split(","):
            first = datetime(2026, 1, 1, int(hour), job.minute, tzinfo=ZoneInfo(zone))
            for run in (first + timedelta(days=days) for days in range(365)):
                assert run.astimezone(UTC).astimezone(run.tzinfo).hour == run.hour, (job.name, run)


def test_every_job_except_the_audit_times_out_within_a_day():
    seconds = {
        cron_job.name: cron_job.document["spec"]["jobTemplate"]["spec"]["activeDeadlineSeconds"]
        for cron_job in of_kind("CronJob")
    } | {
        name: int(Unit(text).single("Service", "TimeoutStartSec").removesuffix("h")) * 3_600
        for name, text in WRITTEN.items()
        if "Type=oneshot" in text
    }
    longer = {name for name, deadline in seconds.items() if deadline >= 86_400}
    assert longer == {"holdfast-audit", "systemd/holdfast-audit.service"}


@pytest.mark.parametrize("file", ["compose.yaml", "servers.yaml"])
def test_every_containers_log_size_is_limited(file):
    [document] = documents(file)
    for service in document["services"].values():
        assert service["logging"]["options"].keys() == {"max-size", "max-file"}


@pytest.mark.system
def test_git_ignores_the_secrets_that_the_guides_write():
    names = ["acme.api-key", "acme.pem", "acme.holdfast.json", "acme.holdfast.broker-user.json"]
    names += ["ben.verifier", "deploy/secrets/payout.env", "secrets/secrets.yaml"]
    ignored = subprocess.check_output(["git", "check-ignore", *names], cwd=CHECKOUT, text=True)
    assert ignored.split() == names
