"""`--installation`: one installation's files touch nothing of another's, and a folder keeps its name."""

import json
import re

import pytest
import yaml

from holdfast.cli import app as cli
from holdfast.deploy.identity import Identity
from holdfast.deploy.manifests import render_files
from tests.unit.infra.observability.metric_names import selectors_in
from tests.unit.infra.observability.promtool import promtool, write_yaml

# YAML reads this name as a number unless it is quoted.
NAMED = render_files(identity=Identity("2027", "next"))


def read(pattern):
    texts = [text for name, text in NAMED.items() if re.fullmatch(pattern, name)]
    return [document for text in texts for document in yaml.load_all(text, Loader=yaml.CSafeLoader)]


def of_kind(kind):
    return [
        document["spec"]
        for document in read("kubernetes/(monitoring|workers)/.+")
        if document["kind"] == kind
    ]


def test_namespaces_and_compose_projects_are_named_after_the_installation():
    places = {
        document["metadata"]["name" if document["kind"] == "Namespace" else "namespace"]
        for document in read("kubernetes/.+")
        if document["kind"] != "Kustomization"
    }
    compose, servers = read("(compose|servers).yaml")
    assert places | {compose["name"], servers["name"]} == {"holdfast-2027"}
    assert "--installation=2027" in servers["services"]["init"]["entrypoint"]


def test_scrape_targets_get_the_installation_label_and_its_virtual_host():
    for configuration in read("monitoring/prometheus.*yml"):
        for job in configuration["scrape_configs"]:
            labels = {
                relabeling["target_label"]: relabeling["replacement"] for relabeling in job["relabel_configs"]
            }
            assert labels == {"job": job["job_name"].removesuffix(".2027"), "installation": "2027"}
        assert job["params"]["vhost"] == ["next"]
    [monitor] = of_kind("PodMonitor")
    [nodes, queues] = of_kind("ScrapeConfig")
    [endpoint] = monitor["podMetricsEndpoints"]
    assert {"targetLabel": "installation", "replacement": "2027"} in endpoint["relabelings"]
    assert {scrape["staticConfigs"][0]["labels"]["installation"] for scrape in (nodes, queues)} == {"2027"}
    assert queues["params"]["vhost"] == ["next"]


def test_alert_rules_and_scaling_triggers_filter_by_installation():
    assert of_kind("PrometheusRule") == read("monitoring/alerts/.+")
    rules = [
        rule for spec in of_kind("PrometheusRule") for group in spec["groups"] for rule in group["rules"]
    ]
    assert {rule["labels"]["installation"] for rule in rules} == {"2027"}
    queries = [
        trigger["metadata"]["query"] for scaled in of_kind("ScaledObject") for trigger in scaled["triggers"]
    ]
    for query in (*queries, *(rule["expr"] for rule in rules)):
        for name, matchers in selectors_in(query):
            assert 'installation="2027"' in matchers
            assert ('vhost="next"' in matchers) == name.startswith("rabbitmq_detailed_")


def test_dashboards_preselect_the_installation():
    variables = json.loads(NAMED["monitoring/dashboards/broker.json"])["templating"]["list"]
    assert [variable["current"].get("value") for variable in variables] == [None, "2027", "next"]


@pytest.mark.system
def test_scoped_prometheus_query_matches_a_virtual_host_name_with_special_characters(tmp_path):
    vhost = 'it\'s a \\ "shop": é #1'
    query = Identity(vhost=vhost).scope_queries('sum(rabbitmq_detailed_queue_messages{installation=""})')
    series = [
        {"series": f"rabbitmq_detailed_queue_messages{{vhost={json.dumps(name)}}}", "values": value}
        for name, value in ((vhost, "1"), ("other", "2"))
    ]
    expected = {"expr": query, "eval_time": "0m", "exp_samples": [{"labels": "{}", "value": 1}]}
    test = {"interval": "1m", "input_series": series, "promql_expr_test": [expected]}
    promtool("test", "rules", write_yaml(tmp_path / "test.yaml", {"rule_files": [], "tests": [test]}))


def secrets_folder(folder, name=None):
    folder.mkdir()
    (folder / "settings.env").touch()
    (folder / "payment.env").write_text("HOLDFAST_BROKER_URL=amqps://a:b@mq.invalid/next?heartbeat=9\n")
    if name is not None:
        (folder / "installation").write_bytes(name)


def test_output_folder_remembers_the_installation_and_virtual_host_from_init(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    # As Windows PowerShell saves it.
    secrets_folder(tmp_path / "secrets", "2027\r\n".encode("utf-16"))
    assert cli.main(["deploy", "write", "out", "--env-dir", "secrets"]) == 0
    assert cli.main(["deploy", "write", "out", "--force"]) == 0
    assert {name: (tmp_path / "out" / name).read_text() for name in NAMED} == NAMED


def test_unnamed_output_folder_gets_an_installation_name_only_from_the_installation_option(
    tmp_path, monkeypatch, capsys
):
    monkeypatch.chdir(tmp_path)
    secrets_folder(tmp_path / "staging", b"staging\n")
    assert cli.main(["deploy", "write", "production"]) == 0
    before = {path: path.read_bytes() for path in tmp_path.rglob("*") if path.is_file()}
    write = ["deploy", "write", "production", "--env-dir", "staging"]
    assert cli.main(write) == 2
    assert cli.main([*write, "--force"]) == 2
    assert "production has the files of an installation without a name" in capsys.readouterr().err
    assert {path: path.read_bytes() for path in tmp_path.rglob("*") if path.is_file()} == before
    assert cli.main([*write, "--force", "--installation", "staging"]) == 0
    assert (tmp_path / "production" / "installation").read_text() == "staging\n"


def test_deploy_write_accepts_an_output_folder_that_contains_only_its_secrets(tmp_path):
    """A Compose deployment keeps its secrets inside the output folder."""
    secrets_folder(tmp_path / "secrets", b"staging\n")
    assert cli.main(["deploy", "write", str(tmp_path), "--env-dir", str(tmp_path / "secrets")]) == 0


@pytest.mark.parametrize(
    ("command", "expected"),
    [
        ("deploy write staging --force --installation live", "is for the installation staging, not live"),
        ("deploy write staging --force --env-dir live", "live is for the installation live, not staging"),
        ("deploy write staging --force --env-dir unnamed", "without a name, not staging"),
        ("deploy write new --env-dir staging --installation live", "installation staging, not live"),
        ("deploy write staging --force --installation=", "--installation must be 1 to 40"),
        ("deploy write new --installation Staging", "--installation must be 1 to 40"),
        ("deploy write emptied --force", "installation must hold the installation's name"),
        ("init --out staging --installation live", "is for the installation staging, not live"),
        ("init --out emptied", "installation must hold the installation's name"),
    ],
)
def test_folder_of_another_installation_is_refused_and_left_unchanged(
    command, expected, tmp_path, monkeypatch, capsys
):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("HOLDFAST_DATABASE_URL", "postgresql://a:b@db.invalid/x")
    monkeypatch.setenv("HOLDFAST_BROKER_MANAGEMENT_URL", "http://a:b@mq.invalid")
    for folder, name in {"staging": b"staging\n", "live": b"live\n", "unnamed": None, "emptied": b""}.items():
        secrets_folder(tmp_path / folder, name)
    before = set(tmp_path.rglob("*"))
    assert cli.main(command.split()) == 2
    assert expected in capsys.readouterr().err
    assert set(tmp_path.rglob("*")) == before
