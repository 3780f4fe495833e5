"""What `one-machine/alerts.sh` derives from the settings. `make test-one-machine` runs the real programs."""

import subprocess
from pathlib import Path

import pytest
import yaml

from tests.unit.holdfast.deploy.deployment_files import WRITTEN

pytestmark = pytest.mark.system

ALERTS = Path(__file__).parents[4] / "one-machine/alerts.sh"
EMAIL = {
    "ALERT_EMAIL_TO": "ada@shop.test, ben@shop.test",
    "ALERT_EMAIL_FROM": "Holdfast <holdfast@shop.test>",
    "SMTP_RELAY": "smtp.shop.test:587",
    "SMTP_USER": "no",
    "SMTP_PASSWORD": 'it\'s "$HOME" & `id` \\n: #1',
}


def call(command, **settings):
    script = f". {ALERTS}; read_api_host() {{ echo escrow.shop.test; }}; {command}"
    return subprocess.check_output(["bash", "-ec", script], env=settings, text=True)


def read_receiver(**settings):
    configuration = yaml.safe_load(call("print_alertmanager_file", **settings))
    receivers = {receiver.pop("name"): receiver for receiver in configuration["receivers"]}
    return receivers[configuration["route"]["receiver"]]


def test_alert_webhook_url_keeps_its_query_string():
    url = "https://pager.shop.test/hook?key=1&team=2#3"
    assert read_receiver(ALERT_WEBHOOK_URL=url) == {"webhook_configs": [{"url": url, "send_resolved": True}]}


def test_smtp_relay_gets_its_credentials_unchanged_and_requires_tls():
    [[relay]] = read_receiver(**EMAIL).values()
    assert [relay[name] for name in ("to", "from", "smarthost", "auth_username", "auth_password")] == [
        *EMAIL.values()
    ]
    assert relay["require_tls"] is True


@pytest.mark.parametrize(
    ("url", "address"),
    [
        ("https://pager.test?to=a@b:1", "pager.test:443"),
        ("http://user:1@pager.test/a:2", "pager.test:80"),
        ("https://[::1]:8443/", "[::1]:8443"),
    ],
)
def test_host_and_port_for_the_heartbeat_are_parsed_from_the_webhook_url(url, address):
    assert call('read_url_address "$URL"', URL=url) == f"{address}\n"


def read_runbook_address(folder, in_use, **settings):
    """Return the prefix of the alerts' links on a machine whose Prometheus has the prefix `in_use`."""
    (folder / "monitoring").mkdir()
    (folder / "monitoring/prometheus-host.yml").write_text(WRITTEN["monitoring/prometheus-host.yml"])
    if in_use:
        (folder / "prometheus.yml").write_text(f"    holdfast_runbook: {in_use}\n")
    printed = call(f"deploy_dir={folder} monitoring_dir={folder}; print_prometheus_file", **settings)
    return yaml.safe_load(printed)["global"]["external_labels"]["holdfast_runbook"]


def test_alerts_link_to_the_runbook_url(tmp_path):
    url = "https://wiki.shop.test/view?space=a|b&page=runbook"
    assert read_runbook_address(tmp_path, None, RUNBOOK_URL=url) == url


@pytest.mark.parametrize("in_use", [None, "https://wiki.shop.test/runbook"])
def test_without_a_runbook_url_alerts_name_the_page_in_the_repository(tmp_path, in_use):
    assert read_runbook_address(tmp_path, in_use, RUNBOOK_URL="") == "docs/runbook.md"


@pytest.mark.parametrize(
    ("in_use", "expected"),
    [
        ("https://wiki.shop.test/runbook", "https://wiki.shop.test/runbook"),
        ("file:///root/holdfast/docs/runbook.md", "docs/runbook.md"),
    ],
)
def test_upgrade_keeps_a_runbook_url_and_replaces_a_local_file(tmp_path, in_use, expected):
    assert read_runbook_address(tmp_path, in_use) == expected
