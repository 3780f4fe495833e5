"""Each alert fires only when it should, reads metrics that exist, and links to its runbook section."""

import functools
import re
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
import yaml

from holdfast.deploy.identity import Identity
from holdfast.deploy.manifests import DEFAULT_IMAGE, render_files, write_files
from holdfast.monitoring.alert_texts import all_alert_texts, parse_alert_texts
from tests.unit.holdfast.deploy.deployment_files import WRITTEN
from tests.unit.infra.observability.metric_names import known_series, labels_in, names_in, selectors_in
from tests.unit.infra.observability.promtool import CHECKOUT, RULES, promtool, write_yaml
from tools.metrics_page import registered_metrics
from tools.runbook_page import with_entries

SCENARIOS = Path(__file__).parent / "alerts"
RUNBOOK = CHECKOUT / "docs" / "runbook.md"

Alert = dict[str, Any]

# What an expression may select or group by beside the labels of its own metrics.
_TARGET_LABELS = {"job", "instance", "le", "queue", "installation"}
_NAMED = Identity("production", vhost="/")
_WRITTEN_FOR_NAMED = render_files(identity=_NAMED)


class _RawLoader(yaml.CBaseLoader):
    """Parses YAML as promtool does: `0x20` stays a string, and a duplicate key is an error."""

    def construct_mapping(self, node: yaml.MappingNode, deep: bool = False) -> Any:  # noqa: FBT001, FBT002
        mapping = super().construct_mapping(node, deep)
        assert len(mapping) == len(node.value), f"a key stands twice {node.start_mark}"
        return mapping


def read_yaml(path: Path) -> Any:
    return yaml.load(path.read_text(), Loader=_RawLoader)  # noqa: S506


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
    parts = re.split(r"^### (.+)$", RUNBOOK.read_text(), flags=re.MULTILINE)[1:]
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
    firing = []
    quiet = []
    for scenario in all_scenarios():
        for expected in scenario["alert_rule_test"]:
            if expected["alertname"] == alert:
                (firing if expected["exp_alerts"] else quiet).append(scenario)
    return firing, quiet


def concerns(rule: Alert, scenario: Any) -> bool:
    """Whether the scenario asks about this rule, or gives a series that it reads."""
    given = {name for series in scenario["input_series"] for name in names_in(series["series"])}
    asked = {expected["alertname"] for expected in scenario["alert_rule_test"]}
    return rule["alert"] in asked or bool(given & names_in(rule["expr"]))


def labelled(series: Any, installation: str, vhost: str = "/") -> Any:
    """Return an input series as another installation, or another virtual host, would have it."""
    name, _, labels = series["series"].replace('vhost="/"', f'vhost="{vhost}"').partition("{")
    return series | {"series": f'{name}{{installation="{installation}",{labels or "}"}'}


def with_other_installations(scenario: Any) -> Any:
    """
    Return the scenario for two installations, one unnamed and `_NAMED`, with the series of two others added.

    The "healthy" twin has series on which the alert stays quiet, and the "failing" twin those on which it
    fires. `_NAMED` also shares a broker with the failing twin, and so scrapes its queues.
    """
    series = [
        *scenario["input_series"],
        *(labelled(given, _NAMED.name) for given in scenario["input_series"]),
    ]
    expectations = []
    for expected in scenario["alert_rule_test"]:
        [failing, *_], [healthy, *_] = scenarios(expected["alertname"])
        series += [labelled(given, "healthy") for given in healthy["input_series"]]
        series += [labelled(given, "failing") for given in failing["input_series"]]
        series += [
            labelled(given, _NAMED.name, "failing")
            for given in failing["input_series"]
            if "vhost" in given["series"]
        ]
        named = [
            alert | {"exp_labels": alert["exp_labels"] | {"installation": _NAMED.name}}
            for alert in expected["exp_alerts"]
        ]
        expectations.append(expected | {"exp_alerts": [*expected["exp_alerts"], *named]})
    distinct = {given["series"]: given for given in series}
    return scenario | {"input_series": list(distinct.values()), "alert_rule_test": expectations}


def with_descriptions(scenario: Any) -> Any:
    """Return the scenario, expecting each alert to carry its meaning and action as the runbook has them."""
    expectations = []
    for expected in scenario["alert_rule_test"]:
        text = all_alert_texts()[expected["alertname"]]
        description = {"description": f"{text.meaning}\nAction: {text.action}"}
        described = [
            alert | {"exp_annotations": alert["exp_annotations"] | description}
            for alert in expected["exp_alerts"]
        ]
        expectations.append(expected | {"exp_alerts": described})
    return scenario | {"alert_rule_test": expectations}


def run_scenarios(document: Any, folder: Path, edit: Callable[[str], str] = str) -> None:
    """
    Run each scenario with other installations' series added, after applying `edit` to the rules.

    promtool evaluates every rule in every minute, so a scenario gets only the rules that it concerns.
    """
    [file] = document["rule_files"]
    rules = []
    for files in (WRITTEN, _WRITTEN_FOR_NAMED):
        [group] = yaml.load(edit(files[f"monitoring/alerts/{Path(file).name}"]), Loader=_RawLoader)["groups"]  # noqa: S506
        rules += group["rules"]
    written = []
    for number, scenario in enumerate(document["tests"]):
        kept = {"name": "kept", "rules": [rule for rule in rules if concerns(rule, scenario)]}
        rule_file = write_yaml(folder / f"{number}.rules.yaml", {"groups": [kept]})
        complete = with_other_installations(with_descriptions(scenario))
        test = document | {"rule_files": [str(rule_file)], "tests": [complete]}
        written.append(write_yaml(folder / f"{number}.test.yaml", test))
    assert promtool("test", "rules", *written).count("SUCCESS") == len(written)


@pytest.mark.system
@pytest.mark.parametrize("path", RULES, ids=lambda path: path.stem)
def test_every_alert_passes_its_promtool_scenarios(path: Path, tmp_path: Path) -> None:
    run_scenarios(read_yaml(SCENARIOS / f"{path.stem}.test.yaml"), tmp_path)


@pytest.mark.system
@pytest.mark.parametrize("name", ["prometheus.yml", "prometheus-host.yml"])
@pytest.mark.parametrize(
    "identity", [Identity(), Identity("no", 'it\'s a \\ "shop": é #1')], ids=["unnamed", "named"]
)
def test_the_example_configuration_loads_every_rule(name: str, identity: Identity, tmp_path: Path) -> None:
    write_files(tmp_path, image=DEFAULT_IMAGE, overwrite=False, identity=identity)
    output = promtool("check", "config", tmp_path / "monitoring" / name)
    assert f"{len(RULES)} rule files found" in output
    assert sum(map(int, re.findall(r"SUCCESS: (\d+) rules found", output))) == len(alerts())


@pytest.mark.system
def test_scenario_with_a_wrong_expectation_fails(tmp_path: Path) -> None:
    """This test proves that the promtool scenarios can fail."""
    name = "HoldfastLedgerImbalance fires"
    document = read_yaml(SCENARIOS / "money.test.yaml")
    # Only one scenario: the others are slow and add nothing here.
    [spoilt] = [scenario for scenario in document["tests"] if scenario["name"] == name]
    spoilt["input_series"][0]["values"] = "0x90"
    with pytest.raises(AssertionError, match=name):
        run_scenarios({**document, "tests": [spoilt]}, tmp_path)


@pytest.mark.system
@pytest.mark.parametrize(
    ("name", "pattern", "replacement"),
    [
        ("HoldfastBrokerDown fires", 'installation=""', 'installation=~"healthy|"'),
        ("HoldfastQueueBacklog stays quiet", 'installation=""', 'installation=~"failing|"'),
        ("HoldfastQueueBacklog stays quiet", 'vhost="/", ', ""),
    ],
    ids=["hidden by the healthy twin", "raised by the failing twin", "raised by another virtual host"],
)
def test_rule_that_reads_another_installations_series_fails_its_scenario(
    name: str, pattern: str, replacement: str, tmp_path: Path
) -> None:
    document = read_yaml(SCENARIOS / "broker.test.yaml")
    tests = [scenario for scenario in document["tests"] if scenario["name"] == name]
    with pytest.raises(AssertionError, match=name):
        run_scenarios(document | {"tests": tests}, tmp_path, functools.partial(re.sub, pattern, replacement))


def test_alert_names_and_runbook_links_are_unique() -> None:
    names = [alert.id for alert in alerts()]
    anchors = [alert.values[0]["annotations"]["runbook_url"] for alert in alerts()]
    assert len(set(names)) == len(names)
    assert len(set(anchors)) == len(anchors), "each alert has a section of its own"


@pytest.mark.parametrize("alert", alerts())
def test_alert_has_a_firing_and_a_quiet_scenario(alert: Alert) -> None:
    firing, quiet = scenarios(alert["alert"])
    assert firing, "write a scenario in which it fires"
    assert quiet, "write a scenario in which it stays quiet"
    read = names_in(alert["expr"])
    for scenario in (*firing, *quiet):
        # A scenario without any series that the rule reads would prove nothing.
        assert read & {name for series in scenario["input_series"] for name in names_in(series["series"])}


@pytest.mark.parametrize("alert", alerts())
def test_alert_reads_metrics_and_labels_that_exist(alert: Alert) -> None:
    read = names_in(alert["expr"])
    assert read
    assert read <= known_series()
    ours = [metric for metric in registered_metrics().values() if metric.series & read]
    allowed = _TARGET_LABELS | {label for metric in ours for label in metric.labels}
    assert labels_in(alert["expr"]) <= allowed
    assert [name for name, matchers in selectors_in(alert["expr"]) if 'installation=""' not in matchers] == []


@pytest.mark.parametrize("alert", alerts())
def test_alert_links_to_its_own_runbook_section(alert: Alert) -> None:
    page, _, anchor = alert["annotations"]["runbook_url"].partition("#")
    assert page == "{{ $externalLabels.holdfast_runbook }}"
    severity = alert["labels"]["severity"]
    assert severity in ({"none"} if alert["alert"] == "HoldfastHeartbeat" else {"critical", "warning"})
    text = sections()[anchor]
    assert text.lstrip().startswith(f"`{alert['alert']}`, {severity}.")
    assert "**Action:**" in text


@pytest.mark.parametrize("alert", alerts())
def test_description_has_the_meaning_and_the_action_in_plain_text(alert: Alert) -> None:
    text = all_alert_texts()[alert["alert"]]
    description = alert["annotations"]["description"]
    assert description == f"{text.meaning}\nAction: {text.action}"
    assert "{{" not in description
    assert "](" not in description


def test_rule_without_an_action_is_refused() -> None:
    rule_file = WRITTEN["monitoring/alerts/backups.yaml"].replace("Action: ", "", 1)
    with pytest.raises(ValueError, match="HoldfastWalArchivingFails needs `description"):
        parse_alert_texts(rule_file)


def test_runbook_entries_are_up_to_date() -> None:
    page = RUNBOOK.read_text()
    assert with_entries(page, all_alert_texts().values()) == page, "run `make contract`"


def test_changed_action_replaces_the_entry_and_keeps_its_hand_written_part() -> None:
    alert = replace(all_alert_texts()["HoldfastOrphans"], meaning="New.", action="Read docs/index.md.")
    page = "### Orphans\n\n`HoldfastOrphans`, warning. Old.\n\n**Action:** Old.\n\n1. A step.\n"
    entry = "`HoldfastOrphans`, warning. New.\n\n**Action:** Read [index](index.md)."
    assert with_entries(page, [alert]) == f"### Orphans\n\n{entry}\n\n1. A step.\n"


@pytest.mark.parametrize(
    ("change", "message"),
    [({"anchor": "gone"}, "add a heading for #gone"), ({"action": "Wait (runbook: Gone)."}, "cites 'Gone'")],
)
def test_alert_that_names_a_missing_heading_is_refused(change: dict[str, str], message: str) -> None:
    with pytest.raises(ValueError, match=message):
        with_entries("### Orphans\n", [replace(all_alert_texts()["HoldfastOrphans"], **change)])


def test_the_runbook_names_only_alerts_that_exist() -> None:
    named = set(re.findall(r"`(Holdfast[A-Z]\w+)`", RUNBOOK.read_text()))
    assert named == {alert.id for alert in alerts()} | {read_rehearsal_alert()["name"]}


def read_rehearsal_alert() -> re.Match[str]:
    """The monthly rehearsal has no metrics, and sends its alert to Alertmanager itself."""
    script = (CHECKOUT / "one-machine/rehearsal/holdfast-rehearsal").read_text()
    pattern = r"alert add (?P<name>\w+) severity=(?P<severity>\w+).*?\$runbook#(?P<anchor>[\w-]+)"
    found = re.search(pattern, script, re.DOTALL)
    assert found is not None
    return found


def test_rehearsal_alert_links_to_its_own_runbook_section() -> None:
    alert = read_rehearsal_alert()
    assert sections()[alert["anchor"]].lstrip().startswith(f"`{alert['name']}`, {alert['severity']}.")


def test_rehearsal_alert_carries_the_action_of_its_runbook_section() -> None:
    alert = read_rehearsal_alert()
    [action] = re.findall(r'description=".* Action: (.*)\."', alert[0])
    assert f"**Action:** {action}" in sections()[alert["anchor"]]
