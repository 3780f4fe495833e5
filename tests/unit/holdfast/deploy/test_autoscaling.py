"""Worker pools scale by the length of their queues and the age of their messages."""

import re
from pathlib import Path

import jsonschema
import pytest
import yaml

from infra.rabbitmq.access import WORKER_QUEUES
from infra.rabbitmq.topology import QUARANTINE_QUEUE, WORK_QUEUES
from infra.settings import Settings
from tests.unit.holdfast.deploy.deployment_files import NAMES, WRITTEN, of_kind, workloads
from tests.unit.infra.observability.metric_names import known_series, names_in, selectors_in
from tests.unit.infra.observability.promtool import promtool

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
        assert set(re.findall(r'queue="([^"]+)"', queries)) == own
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


_PASSWORDS = 'rabbitmq_detailed_queue_messages_%s{queue="payout.password"}'
_STAGING_SERIES = _PASSWORDS.replace("}", ',installation="staging"}')
_OLD_OUTBOX = {"holdfast_outbox_oldest_seconds": "40x20"}


@pytest.mark.system
@pytest.mark.parametrize(
    ("trigger", "series", "value"),
    [
        ("payout payout-password", {}, 0),
        ("payout payout-password", {_PASSWORDS % "ready": "0x20", _PASSWORDS % "unacked": "90x20"}, 90),
        pytest.param(
            "payout payout-password",
            {_STAGING_SERIES % "ready": "50000x20", _STAGING_SERIES % "unacked": "90x20"},
            0,
            id="another installation's queue",
        ),
        ("payout password-time", {'holdfast_batch_seconds_sum{actor="check_password"}': "0+30x20"}, 200),
        ("escrow age", {"holdfast_oldest_due_hold_seconds": "60x20"}, 60),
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


def test_autoscaling_file_states_the_database_connections_per_process() -> None:
    a_process = Settings.model_fields["database_pool_size"].default + 2
    text = WRITTEN["kubernetes/workers/autoscaling.yaml"]
    assert f"up to {a_process} database connections" in text
