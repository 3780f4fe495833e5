"""The Grafana dashboards read metrics and labels that exist, and have a valid layout."""

import itertools
import json
import re
import shutil
import subprocess
from pathlib import Path
from typing import Any

import pytest
import yaml

from tests.unit.infra.observability.metric_names import (
    OTHER_METRICS,
    RABBITMQ_METRICS,
    known_series,
    labels_in,
    names_in,
    selectors_in,
)
from tools.metrics_page import registered_metrics

FOLDER = Path(__file__).parents[4] / "holdfast" / "deploy" / "files" / "monitoring" / "dashboards"
DASHBOARDS = sorted(FOLDER.glob("*.json"))
# What Grafana puts in.
INTERVAL = "$__rate_interval"
COLUMNS = 24

_TARGET_LABELS = {"job", "instance", "le", "queue", "installation", "vhost"}

every_dashboard = pytest.mark.parametrize("path", DASHBOARDS, ids=lambda path: path.stem)


def read(path: Path) -> dict[str, Any]:
    return dict(json.loads(path.read_text()))


def expressions(path: Path) -> list[str]:
    return [target["expr"] for panel in read(path)["panels"] for target in panel["targets"]]


def test_dashboard_uids_follow_their_file_names() -> None:
    uids = [read(path)["uid"] for path in DASHBOARDS]
    assert uids == [f"holdfast-{path.stem}" for path in DASHBOARDS]
    assert {path.stem for path in DASHBOARDS} == {"money", "workers", "broker", "payouts"}
    # Grafana refuses longer ones.
    assert all(re.fullmatch(r"[a-zA-Z0-9_-]{1,40}", uid) for uid in uids)


@every_dashboard
def test_panels_read_metrics_and_labels_that_exist(path: Path) -> None:
    for expression in expressions(path):
        names = names_in(expression.replace(INTERVAL, "5m"))
        assert names, expression
        assert names <= known_series(), expression
        ours = [metric for metric in registered_metrics().values() if metric.series & names]
        allowed = _TARGET_LABELS | {label for metric in ours for label in metric.labels}
        assert labels_in(expression) <= allowed, expression


@every_dashboard
def test_legends_use_only_labels_that_the_expression_keeps(path: Path) -> None:
    for panel in read(path)["panels"]:
        for target in panel["targets"]:
            named = set(re.findall(r"\{\{(\w+)\}\}", target["legendFormat"]))
            if " by " in target["expr"]:
                assert named <= labels_in(target["expr"]), target["expr"]
            else:
                assert named <= {"job", "instance"}, target["expr"]


@pytest.mark.system
def test_prometheus_can_parse_every_expression(tmp_path: Path) -> None:
    program = shutil.which("promtool")
    assert program is not None, "promtool is missing: tools/setup.sh installs Debian's prometheus"
    everything = itertools.chain.from_iterable(map(expressions, DASHBOARDS))
    rules = [
        {"record": f"panel:{number}", "expr": expression.replace(INTERVAL, "5m")}
        for number, expression in enumerate(everything)
    ]
    (tmp_path / "rules.yaml").write_text(yaml.safe_dump({"groups": [{"name": "panels", "rules": rules}]}))
    ran = subprocess.run(
        [program, "check", "rules", tmp_path / "rules.yaml"],
        capture_output=True,
        text=True,
        check=False,
        timeout=60,
    )
    assert ran.returncode == 0, ran.stdout + ran.stderr
    assert f"{len(rules)} rules found" in ran.stdout


def test_every_metric_is_on_some_dashboard() -> None:
    """A metric that no dashboard shows is not worth collecting."""
    shown = {name for path in DASHBOARDS for expression in expressions(path) for name in names_in(expression)}
    unseen = {name for name, metric in registered_metrics().items() if not metric.series & shown}
    assert unseen == set()
    assert shown & RABBITMQ_METRICS == RABBITMQ_METRICS
    assert shown & OTHER_METRICS == OTHER_METRICS


@every_dashboard
def test_panels_have_unique_ids_and_titles_and_do_not_overlap(path: Path) -> None:
    dashboard = read(path)
    panels = dashboard["panels"]
    assert len({panel["id"] for panel in panels}) == len(panels)
    assert len({panel["title"] for panel in panels}) == len(panels)
    taken: set[tuple[int, int]] = set()
    for panel in panels:
        at = panel["gridPos"]
        assert at["x"] + at["w"] <= COLUMNS
        cells = set(itertools.product(range(at["x"], at["x"] + at["w"]), range(at["y"], at["y"] + at["h"])))
        assert not cells & taken, panel["title"]
        taken |= cells
        assert panel["type"] in {"stat", "timeseries"}
        assert panel["fieldConfig"]["defaults"]["unit"]


@every_dashboard
def test_every_panel_uses_the_data_source_variable(path: Path) -> None:
    """A hard-coded data source would leave the panel empty in every other Grafana installation."""
    dashboard = read(path)
    variable, *_ = dashboard["templating"]["list"]
    assert (variable["name"], variable["type"], variable["query"]) == (
        "datasource",
        "datasource",
        "prometheus",
    )
    for panel in dashboard["panels"]:
        for part in (panel, *panel["targets"]):
            assert part["datasource"] == {"type": "prometheus", "uid": "${datasource}"}


@every_dashboard
def test_every_query_reads_the_chosen_installation_and_virtual_host(path: Path) -> None:
    dashboard = read(path)
    variables = {variable["name"] for variable in dashboard["templating"]["list"]}
    for expression in expressions(path):
        assert set(re.findall(r"\$([a-z]+)", expression)) <= variables
        for name, matchers in selectors_in(expression):
            assert 'installation="$installation"' in matchers, expression
            assert ('vhost=~"$vhost"' in matchers) == name.startswith("rabbitmq_detailed_"), expression
    [alerts] = dashboard["annotations"]["list"]
    assert 'installation="$installation"' in alerts["expr"]


def test_provisioning_file_gives_grafana_the_dashboard_folder() -> None:
    provisioning = yaml.safe_load((FOLDER / "provisioning.yaml").read_text())
    [provider] = provisioning["providers"]
    assert provisioning["apiVersion"] == 1
    assert provider["type"] == "file"
    assert provider["options"]["path"].startswith("/")
