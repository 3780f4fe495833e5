"""Worker pools scale by the amount and the age of their waiting work."""

import re
from pathlib import Path

import jsonschema
import pytest
import yaml

from holdfast.monitoring.backlog import QUERIES
from infra.rabbitmq.access import WORKER_QUEUES
from infra.rabbitmq.topology import ESCROW_HOLD, PAYOUT_PASSWORD, QUARANTINE_QUEUE, WORK_QUEUES
from infra.settings import Settings
from tests.unit.holdfast.deploy.deployment_files import NAMES, WRITTEN, of_kind, workloads
from tests.unit.infra.observability.metric_names import known_series, names_in, selectors_in
from tests.unit.infra.observability.promtool import CHECKOUT, promtool

# All of their commands name rows that the backlog counts.
_COUNTED_IN_ROWS = {ESCROW_HOLD, PAYOUT_PASSWORD}
_SCALED_OBJECT = {
    "type": "object",
    "required": ["scaleTargetRef", "minReplicaCount", "maxReplicaCount", "triggers"],
    "additionalProperties": False,
    "properties": {
        "scaleTargetRef": {"type": "object", "required": ["name"]},
        "minReplicaCount": {"type": "integer", "minimum": 2},
        "maxReplicaCount": {"type": "integer"},
        "advanced": {"type": "object"},
        "triggers": {
            "type": "array",
            "minItems": 1,
            "items": {
                "type": "object",
                "required": ["type", "metricType", "metadata"],
                "additionalProperties": False,
                "properties": {
                    "type": {"const": "prometheus"},
                    "name": {"type": "string"},
                    "metricType": {"enum": ["Value", "AverageValue"]},
                    # KEDA accepts only strings, even for numbers.
                    "metadata": {"type": "object", "additionalProperties": {"type": "string"}},
                },
            },
        },
    },
}


def test_pools_have_disruption_budgets_and_scale_by_their_own_queues() -> None:
    budgets = {m.name: m.document["spec"] for m in of_kind("PodDisruptionBudget")}
    scaled = {m.name: m.document["spec"] for m in of_kind("ScaledObject")}
    # These have a fixed number of replicas; all others scale.
    alone = {"exporter", "approvals", "bank", "console", "api", "sellers", "webhooks"}
    assert scaled.keys() == {f"holdfast-{name}" for name in NAMES if name not in alone}
    assert budgets.keys() == {f"holdfast-{name}" for name in NAMES}
    for name, spec in scaled.items():
        pool = name.removeprefix("holdfast-")
        jsonschema.validate(spec, _SCALED_OBJECT)
        assert spec["scaleTargetRef"] == {"kind": workloads()[pool].kind, "name": name}
        assert spec["maxReplicaCount"] > spec["minReplicaCount"]
        assert budgets[name]["selector"]["matchLabels"]["app.kubernetes.io/component"] == pool
        assert all(trigger["metadata"]["threshold"].isdigit() for trigger in spec["triggers"]), (
            "KEDA 2.7 needs that"
        )
        queries = " ".join(trigger["metadata"]["query"] for trigger in spec["triggers"])
        assert names_in(queries) <= known_series()
        assert all('installation=""' in matchers for _, matchers in selectors_in(queries))
        own = set(WORKER_QUEUES[pool][0]) & set(WORK_QUEUES) or {QUARANTINE_QUEUE}
        assert set(re.findall(r'queue="([^"]+)"', queries)) == own - _COUNTED_IN_ROWS
        scaled_by = re.findall(r'holdfast_backlog_items\{pool="([^"]+)", work="([^"]+)"', queries)
        assert scaled_by == [(its_pool, work) for its_pool, work in QUERIES if its_pool == pool]
        # An AverageValue is divided by the number of pods, which is right for work and wrong for an age.
        assert [trigger["name"] for trigger in spec["triggers"] if trigger["metricType"] == "Value"] == [
            "age"
        ]


def _query(pool: str, name: str) -> str:
    [scaled] = [manifest for manifest in of_kind("ScaledObject") if manifest.name == f"holdfast-{pool}"]
    [query] = [
        trigger["metadata"]["query"]
        for trigger in scaled.document["spec"]["triggers"]
        if trigger["name"] == name
    ]
    return query


def _assert_answer(query: str, series: dict[str, str], value: float, folder: Path) -> None:
    # Prometheus 2 and 3 differ in the last digit.
    expected = {"expr": f"round({query}, 0.0001)", "eval_time": "5m"}
    test = {
        "interval": "15s",
        "input_series": [{"series": name, "values": values} for name, values in series.items()],
        "promql_expr_test": [expected | {"exp_samples": [{"labels": "{}", "value": round(value, 4)}]}],
    }
    (folder / "test.yaml").write_text(yaml.safe_dump({"rule_files": [], "tests": [test]}))
    promtool("test", "rules", folder / "test.yaml")


_ATTEMPTS = 'holdfast_backlog_items{pool="payout",work="attempts"}'
_OLDEST = 'holdfast_backlog_oldest_seconds{pool="%s",work="%s"}'
_WITHDRAWALS = 'rabbitmq_detailed_queue_messages_%s{queue="payout.withdrawal"}'
_STAGING_SERIES = _WITHDRAWALS.replace("}", ',installation="staging"}')
_OLD_OUTBOX = {"holdfast_outbox_oldest_seconds": "40x20"}


@pytest.mark.system
@pytest.mark.parametrize(
    ("trigger", "series", "value"),
    [
        ("payout payout-withdrawal", {}, 0),
        ("payout payout-withdrawal", {_WITHDRAWALS % "ready": "0x20", _WITHDRAWALS % "unacked": "90x20"}, 90),
        pytest.param(
            "payout payout-withdrawal",
            {_STAGING_SERIES % "ready": "50000x20", _STAGING_SERIES % "unacked": "90x20"},
            0,
            id="another installation's queue",
        ),
        ("payout attempts", {}, 0),
        ("payout attempts", {_ATTEMPTS: "290x20"}, 290),
        (
            "escrow age",
            {_OLDEST % ("escrow", "holds"): "60x20", _OLDEST % ("payout", "attempts"): "90x20"},
            60,
        ),
        (
            "payout age",
            {_OLDEST % ("payout", "events"): "5x20", _OLDEST % ("payout", "attempts"): "90x20"},
            90,
        ),
        ("relay age", _OLD_OUTBOX | {"holdfast_full_event_queues": "0x20"}, 40),
        pytest.param(
            "relay age", _OLD_OUTBOX | {"holdfast_full_event_queues": "1x20"}, 0, id="a shop's full queue"
        ),
    ],
)
def test_scaling_triggers_measure_only_backlog_that_more_pods_could_reduce(
    trigger, series, value, tmp_path
) -> None:
    _assert_answer(_query(*trigger.split()), series, value, tmp_path)


@pytest.mark.system
@pytest.mark.parametrize(
    ("waits", "age_seconds"),
    [
        pytest.param({}, 0, id="no process was scraped yet"),
        pytest.param({"1": "5x20", "60": "5x20", "120": "5x20", "+Inf": "5x20"}, 0, id="nothing came"),
        pytest.param(
            {"1": "0+60x20", "60": "0+60x20", "120": "0+60x20", "+Inf": "0+60x20"}, 0.5, id="at once"
        ),
        pytest.param({"1": "0x20", "60": "0x20", "120": "0+60x20", "+Inf": "0+60x20"}, 90, id="all late"),
        pytest.param(
            {"1": "0+60x20", "60": "0+60x20", "120": "0+60x20", "+Inf": "0+61x20"},
            0.5 * 61 / 60,
            id="one late",
        ),
    ],
)
def test_payment_pool_scales_by_message_age(
    waits: dict[str, str], age_seconds: float, tmp_path: Path
) -> None:
    """The query returns a number even if no message came, because KEDA treats an empty result as an error."""
    bucket = "holdfast_inbound_wait_seconds_bucket"
    series = {
        f'{bucket}{{job="holdfast-payment",instance="{instance}",le="{le}"}}': values
        for instance in ("a", "b")
        for le, values in waits.items()
    }
    _assert_answer(_query("payment", "age"), series, age_seconds, tmp_path)


@pytest.mark.system
def test_manuals_query_names_the_pool_with_the_oldest_work(tmp_path):
    [query] = re.findall(r"```promql\n(.+)\n```", (CHECKOUT / "docs/operate/scaling.md").read_text())
    series = {_OLDEST % ("escrow", "holds"): "2x20", _OLDEST % ("payout", "attempts"): "90x20"}
    _assert_answer(f"count({query} and on (pool) {_OLDEST % ('payout', 'attempts')})", series, 1, tmp_path)
    _assert_answer(f"count({query})", series, 1, tmp_path)


def test_autoscaling_file_states_the_database_connections_per_process() -> None:
    a_process = Settings.model_fields["database_pool_size"].default + 2
    text = WRITTEN["kubernetes/workers/autoscaling.yaml"]
    assert f"up to {a_process} database connections" in text
