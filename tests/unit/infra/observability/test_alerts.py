"""Each alert fires and stays quiet where it should, reads metrics that exist, and leads to its section."""

import functools
import re
from pathlib import Path
from typing import Any

import pytest
import yaml

from holdfast.deploy.manifests import DEFAULT_IMAGE, write_files
from tests.unit.infra.observability.metric_names import known_series, labels_in, names_in
from tests.unit.infra.observability.promtool import CHECKOUT, RULES, promtool, write_yaml
from tools.metrics_page import registered_metrics

SCENARIOS = Path(__file__).parent / "alerts"
RUNBOOK = CHECKOUT / "docs" / "runbook.md"

Alert = dict[str, Any]

# What an expression may select or group by beside the labels of its own metrics.
_TARGET_LABELS = {"job", "instance", "le", "queue"}
_LONG_MINUTES = 60


class _AsWritten(yaml.CBaseLoader):
    """Reads as promtool does: `0x20` is no number, and no key stands twice."""

    def construct_mapping(self, node: yaml.MappingNode, deep: bool = False) -> Any:  # noqa: FBT001, FBT002
        mapping = super().construct_mapping(node, deep)
        assert len(mapping) == len(node.value), f"a key stands twice {node.start_mark}"
        return mapping


def read_yaml(path: Path) -> Any:
    return yaml.load(path.read_text(encoding="utf-8"), Loader=_AsWritten)  # noqa: S506


@functools.cache
def alerts() -> list[Any]:
    return [
        pytest.param(rule, id=rule["alert"])
        for path in RULES
        for group in read_yaml(path)["groups"]
        for rule in group["rules"]
    ]


@functools.cache
def sections() -> dict[str, str]:
    """Return the runbook's sections by the anchor that the site gives them."""
    parts = re.split(r"^### (.+)$", RUNBOOK.read_text(encoding="utf-8"), flags=re.MULTILINE)[1:]
    return {
        re.sub(r"[-\s]+", "-", re.sub(r"[^\w\s-]", "", title).strip().lower()): text
        for title, text in zip(parts[::2], parts[1::2], strict=True)
    }


@functools.cache
def all_scenarios() -> list[Any]:
    return [
        scenario for path in sorted(SCENARIOS.glob("*.test.yaml")) for scenario in read_yaml(path)["tests"]
    ]


def scenarios(alert: str) -> tuple[list[Any], list[Any]]:
    """Return the scenarios in which an alert is expected, and those in which it is not."""
    firing, quiet = [], []
    for scenario in all_scenarios():
        for expected in scenario["alert_rule_test"]:
            if expected["alertname"] == alert:
                (firing if expected["exp_alerts"] else quiet).append(scenario)
    return firing, quiet


def is_long(scenario: Any) -> bool:
    minutes = (int(expected["eval_time"].removesuffix("m")) for expected in scenario["alert_rule_test"])
    return max(minutes) > _LONG_MINUTES


def concerns(rule: Alert, scenario: Any) -> bool:
    """Whether the scenario asks about this rule, or gives a series that it reads."""
    given = {name for one in scenario["input_series"] for name in names_in(one["series"])}
    asked = {expected["alertname"] for expected in scenario["alert_rule_test"]}
    return rule["alert"] in asked or bool(given & names_in(rule["expr"]))


def run_scenarios(document: Any, folder: Path) -> None:
    """
    Run each scenario: the short ones with the rule files as they are, a long one with the rules it concerns.

    promtool evaluates every rule in every minute, for a whole day also those that have nothing to read.
    """
    files = [(SCENARIOS / file).resolve() for file in document["rule_files"]]
    groups = [group for file in files for group in read_yaml(file)["groups"]]
    runs = [(files, [scenario for scenario in document["tests"] if not is_long(scenario)])]
    for number, scenario in enumerate(filter(is_long, document["tests"])):
        kept = [
            {**group, "rules": [rule for rule in group["rules"] if concerns(rule, scenario)]}
            for group in groups
        ]
        runs.append(([write_yaml(folder / f"{number}.rules.yaml", {"groups": kept})], [scenario]))
    written = [
        write_yaml(
            folder / f"{number}.test.yaml", {**document, "rule_files": list(map(str, rules)), "tests": tests}
        )
        for number, (rules, tests) in enumerate(runs)
    ]
    assert promtool("test", "rules", *written).count("SUCCESS") == len(runs)


@pytest.mark.parametrize("path", RULES, ids=lambda path: path.stem)
def test_every_alert_fires_and_stays_quiet_as_its_scenarios_say(path: Path, tmp_path: Path) -> None:
    run_scenarios(read_yaml(SCENARIOS / f"{path.stem}.test.yaml"), tmp_path)


@pytest.mark.parametrize("name", ["prometheus.yml", "prometheus-host.yml"])
def test_the_example_configuration_loads_every_rule(name: str, tmp_path: Path) -> None:
    write_files(tmp_path, image=DEFAULT_IMAGE, overwrite=False)
    said = promtool("check", "config", tmp_path / "monitoring" / name)
    assert f"{len(RULES)} rule files found" in said
    assert sum(map(int, re.findall(r"SUCCESS: (\d+) rules found", said))) == len(alerts())


@pytest.mark.parametrize(
    "name", ["HoldfastLedgerImbalance fires", "HoldfastAuditOld fires"], ids=["short", "long"]
)
def test_a_scenario_that_expects_the_wrong_thing_fails(name: str, tmp_path: Path) -> None:
    """A check that cannot fail proves nothing."""
    document = read_yaml(SCENARIOS / "money.test.yaml")
    # One alone: the others take their time and say nothing here.
    [spoilt] = [scenario for scenario in document["tests"] if scenario["name"] == name]
    spoilt["input_series"][0]["values"] = "0x90"
    with pytest.raises(AssertionError, match=name):
        run_scenarios({**document, "tests": [spoilt]}, tmp_path)


def test_no_alert_is_there_twice() -> None:
    names = [alert.id for alert in alerts()]
    anchors = [alert.values[0]["annotations"]["runbook_url"] for alert in alerts()]
    assert len(set(names)) == len(names)
    assert len(set(anchors)) == len(anchors), "each alert has a section of its own"


@pytest.mark.parametrize("alert", alerts())
def test_alert_is_tried_where_it_fires_and_where_it_does_not(alert: Alert) -> None:
    firing, quiet = scenarios(alert["alert"])
    assert firing, "write a scenario in which it fires"
    assert quiet, "write a scenario in which it stays quiet"
    read = names_in(alert["expr"])
    for scenario in (*firing, *quiet):
        # Nothing fires on series that nobody gave.
        assert read & {name for one in scenario["input_series"] for name in names_in(one["series"])}


@pytest.mark.parametrize("alert", alerts())
def test_alert_reads_metrics_and_labels_that_exist(alert: Alert) -> None:
    read = names_in(alert["expr"])
    assert read
    assert read <= known_series()
    ours = [metric for metric in registered_metrics().values() if metric.series & read]
    allowed = _TARGET_LABELS | {label for metric in ours for label in metric.labels}
    assert labels_in(alert["expr"]) <= allowed


@pytest.mark.parametrize("alert", alerts())
def test_alert_leads_to_its_own_section_of_the_runbook(alert: Alert) -> None:
    page, _, anchor = alert["annotations"]["runbook_url"].partition("#")
    assert page == "{{ $externalLabels.holdfast_runbook }}"
    severity = alert["labels"]["severity"]
    assert severity in ({"none"} if alert["alert"] == "HoldfastHeartbeat" else {"critical", "warning"})
    text = sections()[anchor]
    assert text.lstrip().startswith(f"`{alert['alert']}`, {severity}.")
    assert "**Action:**" in text


def test_the_runbook_names_only_alerts_that_exist() -> None:
    named = set(re.findall(r"`(Holdfast[A-Z]\w+)`", RUNBOOK.read_text(encoding="utf-8")))
    assert named == {alert.id for alert in alerts()}
