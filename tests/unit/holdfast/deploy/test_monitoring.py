"""Prometheus and Grafana find every process, under the job names that rules and dashboards use."""

import re
from pathlib import Path
from typing import Any

import jsonschema
import pytest
import yaml

from holdfast.deploy.manifests import DEFAULT_IMAGE, write_files
from holdfast.launcher.catalogue import PROCESSES
from infra.observability.health import METRICS_PATH
from tests.unit.holdfast.deploy.deployment_files import (
    ALERTS,
    NAMES,
    compose,
    documents,
    of_kind,
    pod_of,
    prometheus_configuration,
    workloads,
)
from tests.unit.infra.observability.metric_names import RABBITMQ_METRICS, names_in
from tests.unit.infra.observability.promtool import promtool
from tools.metrics_page import registered_metrics

# Schemas for the fields that we use of the Prometheus Operator's kinds; the official ones are not available.
_POD_MONITOR = {
    "type": "object",
    "required": ["selector", "podMetricsEndpoints"],
    "additionalProperties": False,
    "properties": {
        "selector": {"type": "object", "required": ["matchLabels"]},
        "podMetricsEndpoints": {
            "type": "array",
            "items": {
                "type": "object",
                "additionalProperties": False,
                "properties": {
                    "port": {"type": "string"},
                    "path": {"type": "string"},
                    "interval": {"type": "string", "pattern": "^[0-9]+s$"},
                    "relabelings": {
                        "type": "array",
                        "items": {
                            "type": "object",
                            "additionalProperties": False,
                            "properties": {
                                "sourceLabels": {"type": "array", "items": {"type": "string"}},
                                "targetLabel": {"type": "string"},
                                "replacement": {"type": "string"},
                            },
                        },
                    },
                },
            },
        },
    },
}
_SCRAPE_CONFIG = {
    "type": "object",
    "required": ["staticConfigs"],
    "additionalProperties": False,
    "properties": {
        "scrapeInterval": {"type": "string", "pattern": "^[0-9]+s$"},
        "metricsPath": {"type": "string"},
        "params": {"type": "object", "additionalProperties": {"type": "array", "items": {"type": "string"}}},
        "staticConfigs": {
            "type": "array",
            "items": {
                "type": "object",
                "additionalProperties": False,
                "properties": {
                    "targets": {"type": "array", "items": {"type": "string"}},
                    "labels": {"type": "object", "additionalProperties": {"type": "string"}},
                },
            },
        },
    },
}


def test_prometheus_in_compose_scrapes_every_process_and_the_broker() -> None:
    """The host names and ports in prometheus.yml must be those of the Compose services."""
    services = compose()["services"] | documents("servers.yaml")[0]["services"]
    scraped = {job["job_name"]: job for job in prometheus_configuration()["scrape_configs"]}
    for pool in NAMES:
        [found] = scraped.pop(f"holdfast-{pool}")["dns_sd_configs"]
        environment = services[pool]["environment"]
        assert (found["names"], found["type"]) == ([pool], "A")
        assert str(found["port"]) == environment["HOLDFAST_METRICS_PORT"]
        assert environment["HOLDFAST_METRICS_ADDRESS"] == "0.0.0.0", "from another container"  # noqa: S104
    assert scraped.keys() == {"rabbitmq", "rabbitmq-queues"}
    for job in scraped.values():
        assert job["static_configs"] == [{"targets": [f"{services['rabbitmq']['hostname']}:15692"]}]
    assert all(
        address.startswith("127.0.0.1:") for name in services for address in _published(services[name])
    )


def _published(service: dict[str, Any]) -> list[str]:
    return list(service.get("ports", []))


def test_compose_mounts_existing_files_where_prometheus_and_grafana_expect_them(tmp_path: Path) -> None:
    write_files(tmp_path, image=DEFAULT_IMAGE, overwrite=False)
    services = compose()["services"]
    mounted = {
        target: (tmp_path / source).resolve()
        for name in ("prometheus", "grafana")
        for source, target, *_ in (volume.split(":") for volume in services[name]["volumes"])
        if source.startswith(".")
    }
    assert all(path.exists() for path in mounted.values())
    folder = Path("/etc/prometheus")
    assert f"--config.file={folder}/prometheus.yml" in services["prometheus"]["command"]
    for pattern in prometheus_configuration()["rule_files"]:
        assert list(mounted[str((folder / pattern).parent)].glob(Path(pattern).name))
    [provider] = yaml.safe_load(mounted["/etc/grafana/provisioning/dashboards/holdfast.yaml"].read_text())[
        "providers"
    ]
    assert list(mounted[provider["options"]["path"]].glob("*.json"))
    [source] = yaml.safe_load(compose()["configs"]["grafana-prometheus"]["content"])["datasources"]
    assert source["url"] == f"http://prometheus:{services['prometheus']['ports'][0].rpartition(':')[2]}"


def test_pods_are_scraped_under_the_same_job_names_as_in_compose() -> None:
    [monitor] = of_kind("PodMonitor")
    jsonschema.validate(monitor.document["spec"], _POD_MONITOR)
    [endpoint] = monitor.document["spec"]["podMetricsEndpoints"]
    assert endpoint["path"] == METRICS_PATH
    [relabelling] = endpoint["relabelings"]
    example = {job["job_name"]: job for job in prometheus_configuration()["scrape_configs"]}
    jobs = set()
    for deployment in workloads().values():
        labels = deployment.document["spec"]["template"]["metadata"]["labels"]
        assert monitor.document["spec"]["selector"]["matchLabels"].items() <= labels.items()
        [port] = pod_of(deployment)["containers"][0]["ports"]
        assert endpoint["port"] == port["name"]
        jobs.add(relabelling["replacement"].replace("$1", labels["app.kubernetes.io/component"]))
    assert relabelling["sourceLabels"] == ["__meta_kubernetes_pod_label_app_kubernetes_io_component"]
    for config in of_kind("ScrapeConfig"):
        spec = config.document["spec"]
        jsonschema.validate(spec, _SCRAPE_CONFIG)
        [static] = spec["staticConfigs"]
        job = example[static["labels"]["job"]]
        assert (spec.get("metricsPath"), spec.get("params")) == (job.get("metrics_path"), job.get("params"))
        jobs.add(static["labels"]["job"])
    assert jobs == example.keys()


@pytest.mark.system
def test_kubernetes_rules_are_identical_to_the_alert_files(tmp_path: Path) -> None:
    alerts = {f"holdfast-{alert.stem}": yaml.safe_load(alert.read_text()) for alert in ALERTS}
    rules = of_kind("PrometheusRule")
    assert {rule.name: rule.document["spec"] for rule in rules} == alerts
    for rule in rules:
        written = tmp_path / f"{rule.name}.yaml"
        written.write_text(yaml.safe_dump(rule.document["spec"]))
        promtool("check", "rules", written)


def test_prometheus_on_a_host_scrapes_the_ports_that_init_assigns() -> None:
    [configuration] = documents("monitoring/prometheus-host.yml")
    scraped = {job["job_name"]: job["static_configs"] for job in configuration["scrape_configs"]}
    assert scraped.keys() == {job["job_name"] for job in prometheus_configuration()["scrape_configs"]}
    for process in PROCESSES.values():
        assert scraped[f"holdfast-{process.name}"] == [{"targets": [f"127.0.0.1:{process.host_port}"]}]


def alert_expressions() -> list[str]:
    groups = [group for path in ALERTS for group in yaml.safe_load(path.read_text())["groups"]]
    return [rule["expr"] for group in groups for rule in group["rules"]]


def test_an_alert_fires_when_a_process_has_no_target() -> None:
    absent = set(
        re.findall(
            r'absent\(up\{job="holdfast-([a-z-]+)", installation=""\}\)', " ".join(alert_expressions())
        )
    )
    assert absent == set(NAMES) - {"console", "api", "sellers", "webhooks"}


def test_every_metric_in_an_alert_comes_from_a_scraped_job() -> None:
    """The test reads from docs/reference/metrics.md which process serves each metric."""
    page = (Path(__file__).parents[4] / "docs/reference/metrics.md").read_text()
    sections = dict(re.findall(r"^## (.+?)\n(.*?)(?=^#|\Z)", page, re.MULTILINE | re.DOTALL))
    jobs_of = {
        "Workers": [
            "holdfast-payment",
            "holdfast-bank-events",
            "holdfast-escrow",
            "holdfast-payout",
            "holdfast-query",
        ],
        "Relay": ["holdfast-relay"],
        "Exporter": ["holdfast-exporter"],
        "HTTP API": ["holdfast-api"],
        "Seller page": ["holdfast-sellers"],
        "Bank connector": ["holdfast-bank"],
        "RabbitMQ": ["rabbitmq", "rabbitmq-queues"],
    }
    scraped = {job["job_name"] for job in prometheus_configuration()["scrape_configs"]}
    served = "".join(sections[title] for title, jobs in jobs_of.items() if scraped.issuperset(jobs))
    read = {name for expression in alert_expressions() for name in names_in(expression)}
    wanted = {metric.name for metric in registered_metrics().values() if metric.series & read} | (
        read & RABBITMQ_METRICS
    )
    assert "holdfast_bank_files_refused" in wanted
    assert [name for name in wanted if f"`{name}`" not in served] == []
    named = set(re.findall(r'job=~?"([^"]+)"', " ".join(alert_expressions())))
    assert [job for job in named if not any(re.fullmatch(job, scraped_job) for scraped_job in scraped)] == []
